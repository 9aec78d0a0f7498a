"""An operator who is signed in to the web UI of a machine with a recording to back up."""

from collections.abc import AsyncIterator

import pytest

from node.web.auth import RequestRateLimiter
from tests.node.backup.machines import Machine
from tests.node.web.clients import PHRASE, Operator, new_code, served


@pytest.fixture
def recorded_machine(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> Machine:
    monkeypatch.setattr("node.home.disks.is_same_disk", lambda *_: False)
    machine.record()
    return machine


@pytest.fixture
async def backup_operator(recorded_machine: Machine) -> AsyncIterator[Operator]:
    async with served(recorded_machine.path) as (client, accounts, node):
        client.app.state.attempts = RequestRateLimiter(1_000, 1_000)
        operator = Operator(
            recorded_machine.home, client, accounts, node, accounts.add("ann", "operator", PHRASE.encode())
        )
        await operator.sign_in(new_code(recorded_machine.home, operator.secret))
        yield operator


async def page_of(ann: Operator) -> str:
    return (await ann.client.get("/backups")).raise_for_status().text
