"""The proof-of-work search: its result is valid, a newer request cancels it, and it stops with the daemon."""

import threading
from collections.abc import Callable
from io import StringIO
from typing import Any
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from consensus.blocks.actions import Prove
from consensus.ids import Digest, Network, NodeId
from consensus.members.admission import DIFFICULTY_MAX, is_proof
from node.chain.registration_pow import RegistrationProver
from node.overlay.consensus.agreement import ProofFound
from node.runtime.log import EventLog
from tests.system.waiting import PATIENCE_S

NETWORK, ME = Network(b"n" * 32), NodeId(b"m" * 32)
AT, LATER = Digest(b"a" * 32), Digest(b"b" * 32)

pytestmark = pytest.mark.component


class FakeHost:
    """A fake host that records the inputs submitted to its state machine."""

    def __init__(self) -> None:
        self.send_proof, self.proofs = trio.open_memory_channel[ProofFound](9)
        self.request: Callable[[Prove], None] = lambda _: None

    def on_fact(self, kind: type, call: Callable[[Any], None]) -> None:
        assert kind is Prove
        self.request = call

    def submit(self, order: ProofFound) -> None:
        self.send_proof.send_nowait(order)


def searching() -> bool:
    return any(thread.name == "admission" for thread in threading.enumerate())


@pytest.mark.parametrize("is_priority_fixed", [False, True])
async def test_prover_solves_the_most_recent_request(is_priority_fixed: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if is_priority_fixed:  # as in the service
        monkeypatch.setattr("os.setpriority", Mock(side_effect=PermissionError))
    host: Any = FakeHost()
    admitting = RegistrationProver(host, NETWORK, ME, EventLog(out=StringIO()))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(admitting.run)
        host.request(Prove(1, AT, DIFFICULTY_MAX))
        await trio.testing.wait_all_tasks_blocked()
        assert searching()
        host.request(Prove(2, LATER, 4))
        with trio.fail_after(180):
            proof = await host.proofs.receive()
        assert proof.call == 2
        assert is_proof(NETWORK, ME, LATER, proof.nonce, 4)
        host.request(Prove(3, AT, DIFFICULTY_MAX))
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    with trio.fail_after(PATIENCE_S):
        while searching():
            await trio.sleep(0.01)
