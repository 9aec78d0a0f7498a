"""Opening the transport that a network requires: Tor, or loopback for devnets.

Files in the data directory:

    HOME/onion          the 32-byte seed of our onion service, separate from the identity so that it can be rotated;
                        once a rotation has started, the complete state of node/tor/rotation
    HOME/rpc.onion      the 32-byte seed of the JSON-RPC onion service
    HOME/onion.socket   the socket that tor forwards inbound connections to
    HOME/torrc          extra lines for the managed tor; listing authorities selects a private network, as in devnets
    HOME/tor/           the state of the managed tor

Source: docs/internals/architecture.md.
"""

import os
import re
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Final, NamedTuple, TypedDict

import trio

from consensus.ids import Millis
from consensus.records import pack, unpack
from node.control.client import ask
from node.exits import UnavailableError, UsageError
from node.files.state_file import PermanentFile
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import BadEndpointError, Endpoint, is_listening, parse_endpoint, plain_path
from node.net.loopback import Loopback
from node.net.multiaddrs import format_multiaddr
from node.net.swarm import Transport
from node.network_spec.calls import ONION_ROTATE, OnionRotateArguments
from node.network_spec.membership import carrier_of, joined_network
from node.network_spec.network_file import Carrier, NetworkTerms, payouts_of
from node.runtime.log import EventLog
from node.tor.blocking import run_tor_in_thread
from node.tor.interface import (
    SYSTEM_SOCKS,
    ExternalOnion,
    ManagedTor,
    SystemTor,
    Tor,
    TorLimits,
    TorOutdatedError,
    is_nearby,
    is_private,
)
from node.tor.onion import SUFFIX, BadOnionError, onion_of, parse_onion
from node.tor.process import NoTorProcessError
from node.tor.rotation import OnionKeys, RotatingOnion
from node.tor.supervisor import open_tor
from node.tor.transport import OnionTransport, multiaddr
from pipeline.clock import wall_ms

if TYPE_CHECKING:
    from node.tron.worker_client import Tron
from contextlib import suppress

from node.exits import explain_os_errors
from node.files.state_file import Content_co, DamagedConfigurationError, OnDamage, StateFile
from pipeline import durable

SEED_BYTES = 32
_ELSEWHERE: Final = re.compile(r"(?i)https?://(?!(?:127\.0\.0\.1|localhost|\[::1\])(?:[:/]|$))")
"""A URL of another machine, which is reached through tor."""
PRIVATE: Final = TorLimits(answer_s=5, quiet_s=5, dial_s=45, publish_s=45, slow_s=5, circuits_per_s=20)
"""Limits for a private network, whose machines are lightly loaded. A frozen tor is killed within 25 s instead of 45."""


class OpenTransport(NamedTuple):
    """An open transport and the tor behind it, if any."""

    transport: Transport
    tor: Tor | None
    onion: RotatingOnion | None = None
    """Our onion service, if we hold its key."""

    def is_reachable(self) -> bool:
        """Return whether a connection has arrived through tor, and no outage is known."""
        return isinstance(self.transport, OnionTransport) and self.transport.is_reachable


@asynccontextmanager
async def open_transport(
    home: Home, config: Config, terms: NetworkTerms, log: EventLog
) -> AsyncIterator[OpenTransport]:
    """Open the network's transport for the duration of the context. Raises UnavailableError or UsageError."""
    if carrier_of(home, terms) is Carrier.LOOPBACK:
        yield OpenTransport(Loopback(int(config.listen.rpartition(":")[2])), None)
        return
    async with _open_node_tor(home, config, log) as (tor, mode):
        if isinstance(mode, ExternalOnion):
            there = OnionTransport(tor, bytes(SEED_BYTES), mode.backend, port=mode.port, onion=mode.onion)
            yield OpenTransport(there, tor)
            return
        ours = RotatingOnion(tor, onion_keys(home), partial(save_onion_keys, home))
        yield OpenTransport(OnionTransport(tor, ours, plain_path(home.onion_socket)), tor, ours)


def settings_needing_tor(config: Config) -> list[str]:
    """Return the field names of the settings for which a standalone node runs tor."""
    remote = [
        key for key in ("alerts_webhook", "backup_to", "store_chunks_to") if _ELSEWHERE.match(getattr(config, key))
    ]
    return [*remote, "web_reader"] if config.web_reader else remote


@asynccontextmanager
async def open_standalone_tor(
    home: Home, config: Config, log: EventLog, locations: Iterable[str] = ()
) -> AsyncIterator[Tor | None]:
    """Provide a standalone node with tor, but only if a setting or one of the `locations` that it uses needs it.

    Raises UnavailableError, UsageError.
    """
    if not (settings_needing_tor(config) or any(map(_ELSEWHERE.match, locations))):
        yield None
        return
    async with _open_node_tor(home, config, log) as (tor, _mode):
        yield tor


@asynccontextmanager
async def _open_node_tor(
    home: Home, config: Config, log: EventLog
) -> AsyncIterator[tuple[Tor, ManagedTor | SystemTor | ExternalOnion]]:
    torrc = read_extra_torrc(home)
    mode = tor_mode(home, config, torrc)
    try:
        async with open_tor(mode, tor_limits(config, torrc)) as tor:
            log.info("tor.opened", mode=config.tor_mode)
            yield tor, mode
    except (TorOutdatedError, NoTorProcessError, BadEndpointError) as error:
        raise UnavailableError(str(error)) from error


def tor_limits(config: Config, torrc: str) -> TorLimits:
    """Return the timeouts and limits for the network that these torrc lines select."""
    return replace(PRIVATE if is_nearby(torrc) else TorLimits(), allow_outdated=config.tor_allow_outdated)


def tor_mode(home: Home, config: Config, torrc: str) -> ManagedTor | SystemTor | ExternalOnion:
    """Return the kind of tor that the settings select. Raises UsageError."""
    if config.tor_mode == "system":
        socks = _endpoint("tor.socks", config.tor_socks) if config.tor_socks else SYSTEM_SOCKS
        return SystemTor(_endpoint("tor.control", config.tor_control), socks, private=is_private(torrc))
    if config.tor_mode == "external":
        name, _, port = config.tor_onion.rpartition(":")
        try:
            onion = parse_onion(name)
        except BadOnionError as error:
            raise UsageError(f"tor.onion: {error}") from error
        is_socket = config.listen.endswith(":0")
        backend = plain_path(home.onion_socket) if is_socket else _endpoint("network.listen", config.listen)
        return ExternalOnion(onion, backend, int(port), _endpoint("tor.socks", config.tor_socks))
    return ManagedTor(home.tor, torrc, config.tor_bridges, config.tor_proxy)


def _parse_torrc(data: bytes) -> str:
    text = data.decode(errors="replace").replace("\r\n", "\n")
    if any(letter < " " and not letter.isspace() for letter in text):
        raise ValueError("the file is not text")
    return text


EXTRA_TORRC: Final = StateFile(
    "torrc", _parse_torrc, OnDamage.REFUSE, "tor cannot start", "run `rm {file}`, and write your options to it again"
)


def read_extra_torrc(home: Home) -> str:
    """Return the contents of HOME/torrc, or "" if it does not exist. Raises UnavailableError."""
    return EXTRA_TORRC.read(home.torrc) or ""


def _endpoint(setting: str, text: str) -> Endpoint:
    try:
        return parse_endpoint(text)
    except BadEndpointError as error:
        raise UsageError(f"{setting}: {error}") from error


def own_address(home: Home, carrier: Carrier) -> str:
    """Return the daemon's multiaddr, even if it is not running. Raises UsageError or UnavailableError."""
    config = home.config()
    if carrier is Carrier.LOOPBACK:
        host, _, port = config.listen.rpartition(":")
        if port == "0":
            raise UsageError(
                "new nodes need a fixed port to join over loopback: set network.listen in config.toml, "
                "or pass --bootstrap"
            )
        return f"/ip4/{host}/tcp/{port}"
    if config.tor_mode == "external":
        onion, _, port = config.tor_onion.rpartition(":")
        return f"/onion3/{onion.removesuffix('.onion')}:{port}"
    return format_multiaddr(multiaddr(onion_of(onion_keys(home).current)))


def _parse_seed(data: bytes) -> bytes:
    if len(data) != SEED_BYTES:
        raise ValueError(f"a seed has {SEED_BYTES} bytes")
    return data


def _parse_onion_keys(data: bytes) -> OnionKeys:
    return OnionKeys(data) if len(data) == SEED_BYTES else unpack(OnionKeys, data)


def _seed_if_present(file: Path) -> bytes | None:
    return file.read_bytes() if file.exists() else None


_NEW_ADDRESS: Final = "copy it from a restored backup, or run `rm {file}` to generate a new onion address"
_IF_ROTATED: Final = "; a backup from before a rotation brings back the address that you gave up"
ONION_KEYS: Final = StateFile(
    "onion",
    _parse_onion_keys,
    OnDamage.REFUSE,
    "this node has no address",
    _NEW_ADDRESS + _IF_ROTATED,
    DamagedConfigurationError,
)
ONION_SEED: Final = StateFile(
    "*.onion", _parse_seed, OnDamage.REFUSE, "its onion service cannot start", _NEW_ADDRESS, DamagedConfigurationError
)
PERMANENT_ONIONS: Final = (
    PermanentFile("onion", "this node gets a new address", caution=_IF_ROTATED),  # its keys rotate
    PermanentFile("rpc.onion", "the JSON-RPC server loses its onion address", _seed_if_present),
    PermanentFile("web.onion", "the web UI loses its onion address", _seed_if_present),
)


def onion_keys(home: Home) -> OnionKeys:
    """Load the node's onion keys, creating them on first use. Raises UsageError or UnavailableError."""
    return _read_or_create_key(ONION_KEYS, home.onion)


def onion_since(home: Home, keys: OnionKeys) -> Millis:
    """Return when the current address came into use, in Unix ms: the last rotation, or the file's creation."""
    return keys.since or Millis(home.onion.stat().st_mtime_ns // 1_000_000)


class FormerOnion(TypedDict):
    """An address that still works after a rotation."""

    onion: str
    until: int


class OnionStatus(TypedDict):
    """The node's onion address and its age."""

    onion: str
    since: int
    days: int
    old: FormerOnion | None


def onion_status(home: Home) -> OnionStatus:
    """Read the node's onion address from the disk. Raises CommandError unless it manages its own onion service."""
    home.check()
    if (terms := joined_network(home)) is not None and carrier_of(home, terms) is Carrier.LOOPBACK:
        raise UsageError("this node uses the loopback transport for devnets, and has no onion address")
    if home.config().tor_mode == "external":
        raise UsageError(
            'tor.mode is "external": your own tor runs the onion service, and its address is in config.toml'
        )
    keys, now = onion_keys(home), wall_ms()
    since = onion_since(home, keys)
    old = None
    if keys.old is not None and now < keys.old_until:
        old = FormerOnion(onion=onion_of(keys.old) + SUFFIX, until=keys.old_until)
    days = timedelta(milliseconds=max(0, now - since)).days
    return OnionStatus(onion=onion_of(keys.current) + SUFFIX, since=since, days=days, old=old)


def rotate_onion(home: Home, *, emergency: bool) -> tuple[OnionStatus, bool]:
    """Move the running node to a new address. Also return whether the network file lists the old one."""
    onion_status(home)  # refuses a node that has no address of its own
    rotation = ask(home.path, ONION_ROTATE, OnionRotateArguments(emergency=emergency))
    return onion_status(home), rotation["named"]


def save_onion_keys(home: Home, keys: OnionKeys) -> None:
    """Save the onion keys atomically and durably. Raises OSError."""
    made = home.onion.stat()
    durable.replace(home.onion, pack(keys))
    if keys.since is None:
        os.utime(home.onion, ns=(made.st_atime_ns, made.st_mtime_ns))


def onion_seed(file: Path) -> bytes:
    """Load a non-rotating onion service's seed, creating it on first use. Raises UsageError or UnavailableError."""
    return _read_or_create_key(ONION_SEED, file)


def _read_or_create_key(kind: StateFile[Content_co], file: Path) -> Content_co:
    """Read a key file, first creating it with a new seed if it does not exist."""
    if not os.path.lexists(file):
        with explain_os_errors(f"{file} cannot be written"), suppress(FileExistsError):
            durable.create(file, os.urandom(SEED_BYTES), 0o600)
    if (key := kind.read(file)) is None:
        raise UnavailableError(f"{file} links to a file that does not exist: restore that file")
    return key


def onion_socks_endpoint(home: Home, config: Config) -> Endpoint:
    """Return the SOCKS port for reaching onion services. Raises UsageError."""
    mode = tor_mode(home, config, "")
    return mode.socket("socks") if isinstance(mode, ManagedTor) else mode.socks


def exit_socks_endpoint(home: Home, config: Config) -> Endpoint:
    """Return the SOCKS port that can also reach hosts outside the Tor network. Raises UsageError."""
    mode = tor_mode(home, config, "")
    return mode.socket("outside") if isinstance(mode, ManagedTor) else mode.socks


@contextmanager
def open_exit_socks(home: Home, config: Config, report: Callable[[str], None]) -> Iterator[Endpoint]:
    """Provide a command with a SOCKS port that can reach hosts outside the Tor network.

    In managed mode a temporary tor is started if neither a node nor the access service has one, for example on a
    machine that has no data directory yet. Raises UsageError or UnavailableError.
    """
    ours = exit_socks_endpoint(home, config)
    torrc = read_extra_torrc(home)
    if config.tor_mode != "managed" or trio.run(is_listening, ours):
        yield ours
        return
    if trio.run(is_listening, listeners := ManagedTor(home.access_tor.absolute()).socket("outside")):
        yield listeners
        return
    with TemporaryDirectory(prefix="lucid-") as folder:
        mode = ManagedTor(Path(folder, "tor"), torrc, config.tor_bridges, config.tor_proxy)
        with run_tor_in_thread(mode, tor_limits(config, torrc), report):
            yield mode.socket("outside")


def tron_of(home: Home, config: Config, terms: NetworkTerms, suggested: Sequence[str] = ()) -> "Tron | None":
    """Return a client of the configured TRON nodes, or else of the `suggested` ones, or None if there are neither.

    Raises UsageError if a URL would bypass tor, or must not be suggested.
    """
    own = config.tron_nodes.split()
    nodes = own or suggested
    payouts = payouts_of(terms)
    genesis = None if payouts is None else payouts.tron
    if not nodes:
        return None
    # Imported here because most users of this module need no TRON.
    from node.network_spec.stage_revisions import check_suggestion
    from node.tron.worker_client import create_client

    if not own:
        check_suggestion(terms, suggested)
    socks = None if carrier_of(home, terms) is Carrier.LOOPBACK else exit_socks_endpoint(home, config)
    # A request to loopback does not leave this machine, so it is allowed on every network.
    return create_client(nodes, socks, may_be_plain=True, directory=home.path, scans=home.scans, genesis=genesis)
