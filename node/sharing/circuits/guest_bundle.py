"""The guest's side of a connection over several circuits. It sends everything on all of them: input is small."""

import re
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from dataclasses import dataclass, field
from math import inf
from typing import Final

import trio

from node.exits import CommandError, UnavailableError
from node.sharing.circuits.addresses import PUBLISH_S
from node.sharing.circuits.bundle import Circuit, CircuitBundle
from node.sharing.circuits.choice import TICK_MS, CircuitChoice
from node.sharing.circuits.messages import CircuitMessage, CircuitMessageType
from node.sharing.protocol import BadMessageError, SharingMessageReader
from pipeline.video.fmp4 import PIECE_BYTES_MAX

REUSE_S: Final = 60.0
"""How long a temporary address is dialled again. Each dial gets its own circuit, so one serves all candidates."""
_HOST: Final = re.compile(rb"[a-z2-7]{56}\.onion")

OpenCircuit = Callable[[Callable[[], Awaitable[str]]], AbstractAsyncContextManager[trio.abc.Stream]]
"""Opens a stream to the desktop's gateway on a new circuit, or raises CommandError.

Its argument returns a temporary address, for a guest who knows no other.
"""


@dataclass(slots=True)
class _Address:
    number: int = 0
    host: str = ""
    has_arrived: trio.Event = field(default_factory=trio.Event)
    until: float = -inf


class GuestBundle(CircuitBundle):
    """A connection to a desktop, which stays on `first` until `spread` is called."""

    def __init__(self, first: trio.abc.Stream, nursery: trio.Nursery) -> None:
        super().__init__(_circuit(first), nursery, PIECE_BYTES_MAX)
        self._began = trio.current_time()
        self._choice = CircuitChoice(self._first, 0)
        self._secret = b""
        self._address = _Address()
        self._pause = trio.CancelScope()

    @property
    def chosen(self) -> Circuit:
        """The circuit that carries the picture."""
        return self._choice.chosen

    def spread(self, open_circuit: OpenCircuit) -> None:
        """Start to use several circuits. Call this from the task that reads the messages, if WELCOME offers it."""
        if not self._is_started:
            self._start()
            self._nursery.start_soon(self._steer, open_circuit)

    def _now(self) -> int:
        return round(1000 * (trio.current_time() - self._began))

    def _carries(self, _circuit: Circuit) -> bool:
        return True

    def _on_heard(self, circuit: Circuit) -> None:
        self._choice.on_heard(self._now(), circuit)

    def _drop(self, circuit: Circuit) -> None:
        super()._drop(circuit)
        self._choice.on_closed(self._now(), circuit)
        self._pause.cancel()

    def _handle(self, circuit: Circuit, message: CircuitMessage) -> None:
        match message.type, message.numbers:
            case CircuitMessageType.START, () if not self._has_peer_started:
                self._has_peer_started, self._secret = True, message.data
            case CircuitMessageType.PONG, (received, time):
                self._acknowledge(received)
                self._choice.on_pong(self._now(), circuit, time)
            case CircuitMessageType.ADDRESS, (number,) if _HOST.fullmatch(message.data):
                if number == self._address.number:
                    self._address.host, self._address.until = message.data.decode(), trio.current_time() + REUSE_S
                    self._address.has_arrived.set()
            case _:
                raise BadMessageError("unexpected message about circuits")

    async def _steer(self, open_circuit: OpenCircuit) -> None:
        choice = self._choice
        while self.circuits:
            if self._has_peer_started:
                step = choice.tick(now := self._now())
                for circuit in step.closes:
                    self._drop(circuit)
                for circuit in self.circuits if step.pings else ():
                    numbers = self._received, now, choice.number if circuit is choice.chosen else 0
                    circuit.note(CircuitMessage(CircuitMessageType.PING, numbers))
                if step.dials:
                    self._nursery.start_soon(self._dial, open_circuit, now)
            with trio.CancelScope() as self._pause:
                await trio.sleep(TICK_MS / 1000)

    async def _dial(self, open_circuit: OpenCircuit, began: int) -> None:
        async with AsyncExitStack() as stack:
            circuit = None
            with suppress(CommandError):
                circuit = _circuit(await stack.enter_async_context(open_circuit(self._temporary_address)))
            if not self.circuits:
                return
            self._choice.on_dialled(self._now(), began, circuit)
            if circuit is not None:
                circuit.note(CircuitMessage(CircuitMessageType.JOIN, data=self._secret))
                self.circuits.append(circuit)
                await self._carry(circuit)

    async def _temporary_address(self) -> str:
        if trio.current_time() >= self._address.until:
            if self._address.host:
                self.chosen.note(CircuitMessage(CircuitMessageType.WITHDRAW, (self._address.number,)))
            self._address = _Address(self._address.number + 1, until=trio.current_time() + PUBLISH_S)
            self.chosen.note(CircuitMessage(CircuitMessageType.ADDRESS, (self._address.number,)))
        address = self._address
        with trio.move_on_at(address.until):
            await address.has_arrived.wait()
            return address.host
        raise UnavailableError("the desktop has published no further address")


def _circuit(stream: trio.abc.Stream) -> Circuit:
    return Circuit(stream, SharingMessageReader(stream.receive_some, PIECE_BYTES_MAX))
