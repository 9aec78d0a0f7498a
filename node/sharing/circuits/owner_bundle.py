"""The owner's side of a connection over several circuits. It sends on the circuit that the guest has chosen."""

import secrets
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import trio

from consensus.ids import NodeId
from node.sharing.circuits.addresses import TemporaryAddresses
from node.sharing.circuits.bundle import Circuit, CircuitBundle
from node.sharing.circuits.choice import OPEN_MAX
from node.sharing.circuits.messages import SECRET_BYTES, CircuitMessage, CircuitMessageType
from node.sharing.protocol import GUEST_BYTES_MAX, BadMessageError

CIRCUITS_MAX: Final = OPEN_MAX + 1
"""One more than a guest uses, because a frozen circuit does not deliver its own end."""


@dataclass(slots=True)
class _Publication:
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_asked_again: trio.Event = field(default_factory=trio.Event)

    async def wait_for_request(self) -> None:
        self.is_asked_again = trio.Event()
        await self.is_asked_again.wait()


class OwnerBundle(CircuitBundle):
    """One guest's connection. Without `addresses` it stays on its first circuit.

    `is_admitted` returns whether the guest may see the desktop through this connection now.
    """

    def __init__(
        self,
        first: Circuit,
        nursery: trio.Nursery,
        guest: NodeId,
        addresses: TemporaryAddresses | None,
        is_admitted: Callable[[], bool],
    ) -> None:
        super().__init__(first, nursery, GUEST_BYTES_MAX)
        self.guest = guest
        self.secret = secrets.token_bytes(SECRET_BYTES)
        """Authenticates additional circuits. The guest gets it on the authenticated first one."""
        self.is_admitted = is_admitted
        self._addresses = addresses
        self._chosen, self._choice = first, 0
        self._published = dict[int, _Publication]()

    async def join(self, circuit: Circuit) -> None:
        """Use an additional circuit until it ends."""
        if not self._is_started or not self.circuits:
            return
        if len(self.circuits) >= CIRCUITS_MAX:
            self._drop(min(self.circuits, key=lambda other: other.pinged_at))
        circuit.pinged_at = max(other.pinged_at for other in self.circuits)
        self.circuits.append(circuit)
        await self._carry(circuit)

    def _carries(self, circuit: Circuit) -> bool:
        return circuit is self._chosen

    def _on_early(self, message: CircuitMessage) -> None:
        if message.type is not CircuitMessageType.START or self._addresses is None:
            super()._on_early(message)
        self._has_peer_started = True
        self._start(self.secret)

    def _handle(self, circuit: Circuit, message: CircuitMessage) -> None:
        match message.type, message.numbers:
            case CircuitMessageType.PING, (received, time, choice):
                self._acknowledge(received)
                if choice > self._choice:
                    self._chosen, self._choice = circuit, choice
                circuit.pinged_at = time
                circuit.note(CircuitMessage(CircuitMessageType.PONG, (self._received, time)))
            case CircuitMessageType.ADDRESS, (number,):
                if number in self._published:
                    self._published[number].is_asked_again.set()
                elif len(self._published) < OPEN_MAX and self.is_admitted():
                    self._published[number] = _Publication()
                    self._nursery.start_soon(self._publish, number, self._published[number])
            case CircuitMessageType.WITHDRAW, (number,):
                if publication := self._published.pop(number, None):
                    publication.scope.cancel()
            case _:
                raise BadMessageError("unexpected message about circuits")

    async def _publish(self, number: int, publication: _Publication) -> None:
        def announce(host: str) -> None:
            if self.is_admitted():
                self._chosen.note(CircuitMessage(CircuitMessageType.ADDRESS, (number,), host.encode()), host)

        assert self._addresses is not None
        with publication.scope:
            await self._addresses.publish(self.guest, announce, publication.wait_for_request)
            self._published.pop(number, None)
