"""The events and actions of the peer state machines.

    host or simulator ── Event ──→ machine.handle(now, event) ── Action, … ──→ host or simulator

A state machine has no clock, sockets, tasks or randomness of its own. `now` is in Unix milliseconds and never goes
backwards, and the RNG, keys, parameters and limits are constructor arguments. All its state is bounded. Both sides rely
on these rules:

* Timers have names, and setting a name again replaces the timer. A cancelled or replaced timer never fires.
* The host never waits for a send. It dials the peer if necessary, and drops frames that wait too long.
* Within a step, the host makes every `Persist` durable before it releases any `Send`.
* Invalid input changes no state and yields one `Noted(Rejected(…))`.

An *exchange* is one request and its response on their own stream, as in libp2p's DHT. The requester picks a unique
positive number, and the response arrives with that number. The responder sees a negative number and responds with it.
Frames outside an exchange (number 0) travel in order on their protocol's long-lived stream.

Source: docs/internals/architecture.md.
"""

from collections.abc import Sequence
from enum import StrEnum
from typing import Final, NamedTuple, Protocol, TypeAlias

from consensus.ids import Millis, NodeId

JUMP_MS: Final = 5_000
"""A larger `ClockStepped` would take too long to slew, so the host restarts its machines with a new clock."""

TimerKey: TypeAlias = tuple[str | int | bytes, ...]
"""A timer's name. Its first element identifies the component that set it."""


class Channel(StrEnum):
    """The peer protocols, by their libp2p names."""

    GOSSIP = "/meshsub/1.1.0"
    DHT = "/lucid/kad/1.0.0"
    LOGS = "/lucid/logs/1"
    REPLICAS = "/lucid/replicas/1"
    BLOCKS = "/lucid/blocks/1"
    WITNESS = "/lucid/witness/1"
    CLOCK = "/lucid/clock/1"
    POOL = "/lucid/pool/1"


class Received(NamedTuple):
    """A complete frame from an authenticated peer."""

    peer: NodeId
    channel: Channel
    frame: bytes
    exchange: int = 0


class Failed(NamedTuple):
    """One of our requests has failed: the peer disconnected, rejected the protocol or reset the stream."""

    peer: NodeId
    channel: Channel
    exchange: int


class TimerFired(NamedTuple):
    """A timer has expired."""

    key: TimerKey


class PeerUp(NamedTuple):
    """A peer has connected. `dialled` is true if we initiated the connection."""

    peer: NodeId
    dialled: bool


class PeerLost(NamedTuple):
    """A peer has disconnected."""

    peer: NodeId


class StreamRenewed(NamedTuple):
    """A gossip stream with a connected peer is new, so the peer may lack the state that we sent on an earlier one."""

    peer: NodeId


class ClockStepped(NamedTuple):
    """The wall clock was stepped by `delta` ms. `now` is slewed instead of jumping, so wall-time deadlines shift."""

    delta: int


class Command(NamedTuple):
    """A host's request to the state machine, answered by `Finished` with the same `call`. `order` is its body."""

    call: int
    order: object


Event: TypeAlias = Received | Failed | TimerFired | PeerUp | PeerLost | StreamRenewed | ClockStepped | Command


class Send(NamedTuple):
    """Send a message to a peer. If the peer is unreachable, a request yields `Failed` and anything else is lost."""

    peer: NodeId
    channel: Channel
    frame: bytes
    exchange: int = 0


class SetTimer(NamedTuple):
    """Deliver `TimerFired(key)` at a time in Unix milliseconds."""

    key: TimerKey
    at: Millis


class CancelTimer(NamedTuple):
    """Cancel a timer, if it is set."""

    key: TimerKey


class Drop(NamedTuple):
    """Close the connection to a peer."""

    peer: NodeId
    reason: str


class Finished(NamedTuple):
    """The result of a command."""

    call: int
    result: object


class Persist(NamedTuple):
    """Store a record durably, or delete it if `value` is None. The constructor receives it at the next start."""

    table: str
    key: tuple[int | str | bytes, ...]
    value: bytes | None


class Rejected(NamedTuple):
    """A peer sent invalid input, which changed nothing."""

    peer: NodeId
    reason: str


class Unreadable(NamedTuple):
    """Event: this many stored records could not be decoded, and must be fetched from peers again."""

    records: int


class Noted(NamedTuple):
    """An event for logs, counters and the simulator's checks: `Rejected`, `Unreadable` or a component's own type."""

    fact: object


Action: TypeAlias = Send | SetTimer | CancelTimer | Drop | Finished | Persist | Noted


class Machine(Protocol):
    """A state machine that node/net/host and netsim/engine/world can run."""

    def start(self, now: Millis) -> Sequence[Action]:
        """Return the initial actions. Called once, before any event."""

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Handle an event and return the resulting actions. This is the only entry point after `start`."""


class Verify(Protocol):
    """Verifies an Ed25519 signature over bytes that already include their domain. The simulator caches results."""

    def __call__(self, public: bytes, signature: bytes, message: bytes) -> bool:
        """Return whether the signature is valid for this key and message."""
