"""An owner's lease in the protection status, `doctor` and the web UI."""

from unittest.mock import Mock

import pytest
from trio.to_thread import run_sync

from consensus.encoding import encode
from node.control.client import NoDaemonError
from node.health.check_home import check_backup
from node.health.status import protection_status
from node.overlay.replicas.leases import LATE_RETURN, OWN_RENEWAL
from node.sessions.open_home import open_store
from node.sessions.storage import own_lease
from node.store import Put
from tests.node.backup.machines import Machine
from tests.node.web.backups_page import page_of
from tests.node.web.clients import Operator

pytestmark = pytest.mark.component


async def test_term_is_shown_and_a_missed_renewal_is_reported(
    backup_operator: Operator, machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    def warnings(code: str = "lease.overdue") -> list[str]:
        return [finding.message for finding in check_backup(machine.home) if finding.code == code]

    assert "Lease:" not in await page_of(backup_operator)
    file = machine.path.with_name("club.network")
    created = await run_sync(machine.run, "network", "create", "club", "--mode", "sandbox", "--out", file)
    assert created.code == 0, created
    machine.home.network.write_bytes(file.read_bytes())
    async with open_store(machine.home) as store:
        await store.commit([Put("replicas", OWN_RENEWAL, encode([0]))])
    lease = (await run_sync(protection_status, machine.home))["lease"]
    assert (lease["term"], lease["until"] - lease["renewed"]) == ("2 years", 730 * 86_400_000)
    for module in ("node.web.pages.overview", "node.health.status", "node.health.doctor"):
        monkeypatch.setattr(f"{module}.ask", Mock(side_effect=NoDaemonError("stopped")))  # the fake has no full status
    for path in ("/", "/backups"):
        page = (await backup_operator.client.get(path)).text
        assert "Lease: 2 years." in page, page.partition("<main")[2]
        assert "Last renewed on" in page
    assert await run_sync(warnings) == []
    monkeypatch.setattr(own_lease, "OVERDUE_MS", 0)
    (warning,) = await run_sync(warnings)
    assert warning.startswith("no storage node has confirmed your lease of 2 years since")
    async with open_store(machine.home) as store:
        await store.commit([Put("replicas", LATE_RETURN, encode([0]))])
    (warning,) = await run_sync(warnings, "lease.lapsed")
    assert warning.startswith("your lease of 2 years had run out when this node returned")
    assert "It had run out when this node returned" in (await backup_operator.client.get("/")).text
    monkeypatch.setattr(own_lease, "_CHECKING_MS", 0)
    assert await run_sync(warnings, "lease.lapsed") == []
