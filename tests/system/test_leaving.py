"""A node leaves the network permanently without reducing any owner's replica count."""

import os
from pathlib import Path

import pytest

from tests.system.crash import answer, lucid
from tests.system.homes import Homes, typed

pytestmark = pytest.mark.system


async def test_storage_node_leaves_after_transferring_replicas(tmp_path: Path) -> None:
    homes, source = Homes(tmp_path), tmp_path / "source"
    source.write_bytes(os.urandom(500_000))
    homes.make(range(5))
    async with homes.daemon(0), homes.daemon(1), homes.daemon(2), homes.daemon(3), homes.daemon(4):
        await homes.until(1, lambda status: status["holders"] == 5)
        made = await typed(homes.path(1), "record", "--input", str(source), "--chunk-bytes", "131072:262144")
        await homes.until(1, lambda status: status["sessions_replicated"] == 1)
        leaver = [one for one in (0, 2, 3, 4) if (await homes.until(one, lambda status: True))[-1]["replicas_held"]][-1]
        begun = await typed(homes.path(leaver), "leave", "--no-wait", expected=1)
        assert begun["replicas"] > 0
        assert begun["not_before"] > 0
        ended = await typed(homes.path(leaver), "leave")
        assert (ended["done"], ended["replicas"], ended["not_before"]) == (True, 0, None)
        assert not [*(homes.path(leaver) / "replicas").glob("*/*.replica")]
        assert (await homes.until(leaver, lambda status: status["leaving"]))[-1]["replicas_held"] == 0
        held = await homes.until(1, lambda status: status["newest"][0]["copies"] == 3 and not status["replicas_owed"])
        assert held
        assert not (await typed(homes.path(leaver), "leave", "--stay"))["leaving"]
        await homes.until(leaver, lambda status: not status["leaving"])
    assert answer(lucid(homes.path(1), "verify", made["session"]))["valid"]
    assert lucid(homes.path(leaver), "leave").returncode == 3, "it takes a running node"
