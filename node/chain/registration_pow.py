"""The background search for a registration's proof of work: Argon2id, about 60 ms and 64 MiB per attempt.

One search runs at a time, in a thread with the lowest priority. A new request cancels the previous one, whose
checkpoint is then too old.

Source: docs/internals/protocol.md §3.
"""

import os
import threading
from contextlib import suppress
from typing import Final

import trio

from consensus.blocks.actions import Prove
from consensus.ids import Network, NodeId
from consensus.members.admission import is_proof
from node.net.host import Host
from node.overlay.consensus.agreement import ProofFound
from node.runtime.log import EventLog

NONCE_BYTES: Final = 16
LOWEST: Final = 19
"""The nice value for the lowest scheduling priority."""


class RegistrationProver:
    """Finds the proof of work that the consensus needs to register this node."""

    def __init__(self, host: Host, network: Network, me: NodeId, log: EventLog) -> None:
        self._host = host
        self._network = network
        self._me = me
        self._log = log
        self._wanted: Prove | None = None
        self._asked = trio.Event()
        host.on_fact(Prove, self._ask)

    def _ask(self, wanted: Prove) -> None:
        self._wanted = wanted
        self._asked.set()

    async def run(self) -> None:
        """Process requests until cancelled."""
        try:
            while True:
                await self._asked.wait()
                self._asked = trio.Event()
                wanted = self._wanted
                if wanted is None:
                    continue
                self._log.info("chain.registering", difficulty=wanted.difficulty)
                start = trio.current_time()
                nonce = await self._search(wanted)
                if nonce is not None:
                    self._log.info("chain.proof", seconds=round(trio.current_time() - start, 1))
                    self._host.submit(ProofFound(wanted.call, nonce))
        finally:
            self._wanted = None  # the thread stops after its current attempt

    async def _search(self, wanted: Prove) -> bytes | None:
        """Find a nonce with enough work. Return None if the request is superseded.

        This uses a dedicated thread, because restoring a pool thread's priority would require root.
        """
        token = trio.lowlevel.current_trio_token()
        over = trio.Event()
        nonces: list[bytes] = []

        def search() -> None:
            try:
                with suppress(PermissionError):  # the service's unit forbids any change of priority
                    os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), LOWEST)
                while self._wanted is wanted and not nonces:
                    nonce = os.urandom(NONCE_BYTES)
                    if is_proof(self._network, self._me, wanted.checkpoint, nonce, wanted.difficulty):
                        nonces.append(nonce)
            finally:
                with suppress(trio.RunFinishedError):
                    token.run_sync_soon(over.set)

        threading.Thread(target=search, name="admission", daemon=True).start()
        await over.wait()
        return nonces[0] if nonces else None
