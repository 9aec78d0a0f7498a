"""Fetching a network's file from the members that an invitation names, without a daemon."""

import os
import re
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.time_units import HOUR_MS
from node.exits import UnavailableError, UsageError
from node.files.input_files import read_input
from node.home.data_directory import Home
from node.joining.enrolment import FetchedNetwork
from node.joining.link import JoinLink, has_link, is_usable, pasted_network, read_link
from node.joining.welcome import EXCHANGE_S, Welcome, request_welcome
from node.net.contacts import MemberContact, with_invited
from node.net.loopback import Loopback
from node.net.swarm import PeerRejectedError, PeerUnreachableError
from node.network_spec.membership import joined_network, parse_network_file
from node.network_spec.network_file import FILE_BYTES_MAX, QR_PREFIX, Carrier, combine, open_terms
from node.runtime.nursery import bare_nursery
from node.text.pasted_text import has_prefix
from node.text.value_parsers import decode_message
from node.tor.dials import OnionDialer
from node.tor.socks import DialFailedError
from node.tor.transport import parse_multiaddr
from node.transport.command_tor import open_command_tor
from pipeline.clock import wall_ms

TOR_ATTEMPTS: Final = 10
"""Dials per member. The onion service of a node that has just started takes a minute or two to become reachable."""
RETRY_S: Final = 15
RETRYING_S: Final = 180
"""A failure after this long is final. It leaves a second attempt after the slowest dial and a silent exchange."""
GRACE_S: Final = 10
"""How long the other members get after the first response, since they may have a newer revision."""
_DAMAGED_LINK: Final = re.compile(r"[^/.]{0,16}:[a-z2-7]{40}[^/.]*", re.IGNORECASE)

Dial = Callable[[bytes], Awaitable[trio.abc.Stream]]
Report = Callable[[str], None]


def find_network(source: str, home: Home, report: Report) -> FetchedNetwork:
    """Return the network that a command's argument names: a link, QR text, a file with either, or a network file.

    Raises UsageError or UnavailableError.
    """
    if not os.path.lexists(source) and has_prefix(QR_PREFIX, source):
        return network_from(pasted_network(source), "this", home, report)
    if not os.path.lexists(source) and (has_link(source) or _DAMAGED_LINK.fullmatch(source)):
        return fetch_network(read_link(source), home, report)
    return network_from(read_input(Path(source), FILE_BYTES_MAX, "network file"), source, home, report)


def network_from(data: bytes, name: str, home: Home, report: Report) -> FetchedNetwork:
    """Return the network of a file that is a network file or contains a link. Raises as `find_network` does."""
    try:
        return FetchedNetwork(*parse_network_file(data, name))
    except UsageError:
        text = decode_message(data)
        if has_prefix(QR_PREFIX, text):
            return FetchedNetwork(*parse_network_file(pasted_network(text), name))
        if not has_link(text):
            raise
    return fetch_network(read_link(text), home, report)


def fetch_network(link: JoinLink, home: Home, report: Report) -> FetchedNetwork:
    """Return the newest revision that the link's members have. Blocks; raises UsageError or UnavailableError."""
    if link.carrier is Carrier.LOOPBACK and not _uses_loopback(home):
        raise UsageError(
            "the invitation is for a test network on this machine, which does not use Tor: if you expect that, "
            f'set transport = "loopback" under [network] in {home.settings}'
        )
    return trio.run(_fetch, link, home, report)


def _uses_loopback(home: Home) -> bool:
    """Return whether the owner has chosen loopback. A link alone must never cause a connection outside Tor."""
    joined = joined_network(home)
    return home.config().transport == "loopback" if joined is None else joined.genesis.carrier is Carrier.LOOPBACK


async def _fetch(link: JoinLink, home: Home, report: Report) -> FetchedNetwork:
    if link.carrier is Carrier.LOOPBACK:
        return await ask_members(link, partial(Loopback().dial, isolation=b""), attempts=1)
    async with open_command_tor(home, home.config()) as tor:
        dialer = await tor.onion_dialer(report)
        report("Asking the members that the invitation names …")
        return await ask_members(link, partial(_dial_onion, dialer), TOR_ATTEMPTS)


async def _dial_onion(dialer: OnionDialer, address: bytes) -> trio.abc.Stream:
    service = parse_multiaddr(address)
    assert service is not None, "read_link has validated the address"
    try:
        return await dialer.dial(*service, "invitation")
    except DialFailedError as error:
        raise PeerUnreachableError(str(error)) from error


async def ask_members(link: JoinLink, dial: Dial, attempts: int) -> FetchedNetwork:
    """Query all of a link's members at once, and combine their responses. Raises UnavailableError if there is none."""
    networks: list[FetchedNetwork] = []
    failures: dict[bytes, str] = {}
    began = trio.current_time()

    async def ask(address: bytes) -> None:
        for attempt in range(attempts):
            await trio.sleep(RETRY_S if attempt else 0)
            try:
                networks.append(_verify(await _request(dial, address, link), link))
            except PeerUnreachableError as error:
                failures[address] = str(error)
                if not networks and trio.current_time() - began < RETRYING_S:
                    continue
            except PeerRejectedError as error:
                failures[address] = str(error)
            else:
                nursery.cancel_scope.deadline = min(nursery.cancel_scope.deadline, trio.current_time() + GRACE_S)
            return

    async with bare_nursery() as nursery:
        for address in link.addresses:
            nursery.start_soon(ask, address)
    if not networks:
        causes = "; ".join(dict.fromkeys(failures[address] for address in link.addresses))
        raise UnavailableError(
            f"no member that the invitation names has supplied the network file ({causes}): "
            "try again while one of their nodes is running, or ask any member for a new invitation"
        )
    newest = combine([response.signed for response in networks])
    members = with_invited((), [member for response in networks for member in response.members])
    return FetchedNetwork(*newest, members, link.final)


async def _request(dial: Dial, address: bytes, link: JoinLink) -> Welcome:
    async with await dial(address) as stream:
        with trio.move_on_after(EXCHANGE_S):
            return await request_welcome(stream, link.network)
    raise PeerUnreachableError("it did not respond in time")


def _verify(welcome: Welcome, link: JoinLink) -> FetchedNetwork:
    """Check a response against the link, and drop the addresses of other transports. Raises PeerRejectedError."""
    try:
        terms = open_terms(welcome.file)
    except MalformedError as error:
        raise PeerRejectedError(f"its network file is invalid ({error})") from error
    if not terms.network.startswith(link.network) or terms.genesis.carrier is not link.carrier:
        raise PeerRejectedError("it sent the file of another network")
    now = wall_ms()
    members = [
        MemberContact(member.node, invited=usable, met=min(member.met, now - now % HOUR_MS))
        for member in welcome.members
        if (usable := tuple(address for address in member.addresses if is_usable(address, link.carrier)))
    ]
    return FetchedNetwork(welcome.file, terms, tuple(members))
