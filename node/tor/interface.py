"""The interface to Tor: dial an onion service, host one, and report status.

Users of `Tor` need not know which implementation they have: a tor that we run (`ManagedTor`), the system's tor
(`SystemTor`), an externally configured onion service (`ExternalOnion`) or local sockets
(node.testbed.doubles.loopback_tor). All pass the same tests. node.tor.supervisor supervises the first two.

    DOWN → CONNECTING → BOOTSTRAPPING → PUBLISHING → UP ⇄ DEGRADED        any state → DOWN when tor is lost

Source: docs/internals/architecture.md; Tor changelog 0.4.9.11 (a rendezvous point could impersonate the service,
#41297).
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Final, Protocol

import trio

from consensus.errors import LucidError
from node.net.endpoints import Endpoint, plain_path
from node.tor.onion import Onion
from node.tor.socks import DIAL_S

VERSION_PUBLIC: Final = (0, 4, 9, 11)
VERSION_ADVISED: Final = (0, 4, 9, 14)
"""What `install-tor` aims for: it has further security fixes for onion services. Requiring it would lock absent owners
out of their machines."""
VERSION_PRIVATE: Final = (0, 4, 8)
VERSION_SERVED: Final = (0, 4, 9)
"""The Tor Project announced that the public network would stop serving older versions in September 2026."""
SYSTEM_SOCKS: Final = Path("/run/tor/socks")
"""The SOCKS socket of Debian's tor service."""

UNREACHABLE_ADVICE: Final = (
    "check this machine's network connection and clock, and set tor.bridges or tor.proxy if Tor is blocked"
)
"""The end of a status's reason while tor cannot connect to its network."""


class TorState(Enum):
    """The stage that tor has reached."""

    DOWN = "down"
    """tor is not available, and the supervisor is retrying."""
    CONNECTING = "connecting"
    BOOTSTRAPPING = "bootstrapping"
    """tor is connecting to the network. `progress` and `reason` give details."""
    PUBLISHING = "publishing"
    """Our onion services are being published. Dialling already works."""
    UP = "up"
    DEGRADED = "degraded"
    """`reason` describes a problem. Everything else works."""


@dataclass(frozen=True, slots=True)
class TorStatus:
    """The current state of tor. `reason` is human-readable, and empty when tor is healthy."""

    state: TorState
    reason: str = ""
    progress: int = 0
    """Bootstrap progress in percent."""
    version: str = ""
    onions: tuple[Onion, ...] = ()
    """Our published onion services, sorted by address."""
    is_unreachable: bool = False
    """Whether tor is bootstrapping, and cannot connect to its network."""
    outages: Mapping[Onion, str] = field(default_factory=dict, hash=False)
    """Those of our onion services that clients cannot reach, each with the cause."""
    clock_warning: str = ""
    """Set while the clock is wrong, which may keep clients out although our own probes succeed."""
    is_unrecommended: bool = False
    """Whether the Tor network's consensus has stopped recommending this version, usually for a security fault."""


class LatestStatus:
    """The current status, with a way to wait for changes."""

    def __init__(self, now: TorStatus) -> None:
        self.now = now
        self._change = trio.Event()

    def set(self, status: TorStatus) -> None:
        """Set the status and wake all waiters if it changed."""
        if status != self.now:
            self.now = status
            self._change.set()
            self._change = trio.Event()

    async def wait_for_change(self, since: TorStatus) -> TorStatus:
        """Return the status as soon as it differs from `since`. Intermediate values may be missed."""
        while self.now == since:
            await self._change.wait()
        return self.now


@dataclass(frozen=True, slots=True)
class OnionService:
    """An onion service to host: its 32-byte seed and the local endpoint for each virtual port."""

    seed: bytes = field(repr=False)
    ports: Mapping[int, Endpoint]
    readers: tuple[str, ...] = ()
    """Client authorisation keys (`onion.reader_key`). If empty, anyone who knows the address can connect."""
    streams_max: int = 64
    """The maximum number of streams per circuit. A peer needs one connection and has its own circuit."""
    is_temporary: bool = False
    """Whether its users can do without it. It then waits for the circuit budget, and does not affect the status."""


class Tor(Protocol):
    """A way to dial and host onion services."""

    async def dial(self, onion: Onion, port: int, isolation: str) -> trio.abc.Stream:
        """Open a stream to a virtual port of an onion service, on its own circuit. Raises DialFailedError.

        `isolation` is a label of 1 to 199 bytes, usually the peer ID. Different labels never share a circuit.
        """

    async def serve(self, service: OnionService) -> Onion:
        """Publish an onion service and return its address. It stays published across tor restarts until withdrawn.

        The address is derived from the seed, unless the key is held externally (ExternalOnion). Serving the same seed
        again replaces its ports and client keys. tor connects to an endpoint only when a peer arrives, so the listener
        may start later.

        There is no timeout. If the call is cancelled, the service is still hosted. The call also returns if the service
        is withdrawn in the meantime.
        """

    async def withdraw(self, onion: Onion) -> None:
        """Stop accepting connections on an onion service, if we host it. Open streams are unaffected."""

    async def close_circuits(self, onion: Onion) -> None:
        """Close the clients' circuits to a temporary service of ours, so that their next dial builds a new one."""

    def request_probe(self, onion: Onion) -> None:
        """Have one of our services probed soon, because a client was lost. The result appears in the status."""

    async def add_reader(self, onion: Onion, secret: bytes) -> None:
        """Set the 32-byte X25519 client authorisation secret for an onion service, replacing any previous one."""

    def status(self) -> TorStatus:
        """Return the current status."""

    async def changed(self, since: TorStatus) -> TorStatus:
        """Return the status as soon as it differs from `since`. Intermediate values may be missed."""


@dataclass(frozen=True, slots=True)
class ManagedTor:
    """A tor that we start and that exits with us. `folder` is reserved for its files and sockets."""

    folder: Path
    network: str = ""
    """Additional torrc lines, such as those for a private network."""
    bridges: str = ""
    """Bridges to connect through, one per line (see node.tor.bridges). Empty for none."""
    proxy: str = ""
    """A proxy to connect through, as socks5://HOST:PORT or http://HOST:PORT. Empty for none."""

    def socket(self, name: str) -> Path:
        """Return the path of the socket `control`, `socks` (onion services only) or `outside` (any host)."""
        return plain_path(self.folder) / name


@dataclass(frozen=True, slots=True)
class SystemTor:
    """An existing tor, such as Debian's service, whose control port we may use."""

    control: Endpoint = Path("/run/tor/control")
    socks: Endpoint = SYSTEM_SOCKS
    private: bool = False
    """Whether it is part of a private network."""


@dataclass(frozen=True, slots=True)
class ExternalOnion:
    """An onion service configured in a torrc, and a SOCKS port for dialling. There is no control connection."""

    onion: Onion
    backend: Endpoint
    """The target of its HiddenServicePort, where we must listen."""
    port: int
    socks: Endpoint


@dataclass(frozen=True, slots=True)
class TorLimits:
    """Timeouts and limits. The defaults suit the public network, and a private one can use shorter timeouts."""

    allow_outdated: bool = False
    dial_s: float = DIAL_S
    slow_s: float = 10.0  # a slower dial is raced by another attempt, which is replaced at doubling intervals
    uploads: int = 4  # minimum descriptor uploads, with none outstanding; after only one, a third of first dials failed
    settle_s: float = 10.0  # how long to wait for further uploads after the first
    publish_s: float = 120.0  # timeout before publishing again
    publications: int = 10  # concurrent publications; about twenty stall tor
    circuits_per_s: float = 2.0  # the rate at which a guard accepts new circuits
    stalled_s: float = 30.0  # bootstrapping without progress, after which the user gets advice
    retry_first_s: float = 0.1
    retry_last_s: float = 5.0
    heartbeat_s: float = 5.0
    quiet_s: float = 10.0  # longer than a live relay is ever silent; the relays are then probed
    relay_s: float = 5.0  # timeout for a one-hop probe of a relay
    reconnect_s: float = 30.0  # time for tor to connect to a relay before it is made to start over
    answer_s: float = 10.0  # heartbeat timeout; tor normally replies within milliseconds
    silences: int = 4  # missed heartbeats before a managed tor is killed
    probe_s: float = 600.0
    reprobe_s: float = 60.0  # probe interval after a failure, and the least time before a requested probe repeats
    overdue_s: float = 45.0  # a requested probe that takes longer counts as an outage until it succeeds
    probes_failed: int = 3  # consecutive failures before republishing, and as many again before restarting tor
    fetch_s: float = 5.0  # timeout for a descriptor refresh, which delays the dial
    dialled_most: int = 4_096  # how many dialled peers are remembered


class TorOutdatedError(LucidError):
    """The installed tor is too old. The message gives its version, the required version and how to upgrade."""


def is_private(torrc: str) -> bool:
    """Return whether these torrc lines select a private network. Bridges still lead to the public one."""
    return re.search(r"(?im)^[ \t]*[+/]?(?:Alternate)?DirAuthority[ \t]+\S", torrc) is not None


def is_nearby(torrc: str) -> bool:
    """Return whether these torrc lines select a private network that is fast enough for short timeouts.

    One with distant relays says so with an explicit `LearnCircuitBuildTimeout 1`.
    """
    return is_private(torrc) and re.search(r"(?im)^[ \t]*LearnCircuitBuildTimeout[ \t]+1\b", torrc) is None


def version_number(version: str) -> tuple[int, ...]:
    """Return a version such as "0.4.8.10" in a form that can be compared. An unknown one is the oldest."""
    match = re.match(r"(\d+)\.(\d+)\.(\d+)(?:\.(\d+))?", version)
    return tuple(int(part or 0) for part in match.groups()) if match else (0,)


def ensure_version(version: str, *, private: bool, allow_outdated: bool) -> None:
    """Raise TorOutdatedError if `version` (such as "0.4.8.10") is too old for the network.

    A private network has no untrusted relays, so the version in Ubuntu 24.04 is accepted there. On the public network
    it is accepted only with `allow_outdated`, which the error suggests only for versions that the relays still serve.
    """
    number = version_number(version)
    least = VERSION_PRIVATE if private or allow_outdated else VERSION_PUBLIC
    if number < least:
        wanted = ".".join(map(str, least))
        raise TorOutdatedError(
            (
                f"tor {version} is too old; this network needs {wanted} or newer, which prevents impersonation of "
                "onion services: upgrade tor with `lucid-node install-tor`"
            )
            + ("" if number < VERSION_SERVED else ", or set tor.allow_outdated to accept the risk")
        )
