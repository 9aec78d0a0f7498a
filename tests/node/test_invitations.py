"""Invitation links: their text, and what a node accepts from the members that they name."""

import socket
import string
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from consensus.ids import NodeId
from node.cli import parser
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.joining import fetch
from node.joining.link import NETWORK_BYTES, PREFIX, JoinLink, read_link
from node.joining.welcome import Welcome
from node.net import loopback
from node.net.contacts import MemberContact
from node.net.swarm import PeerUnreachableError
from node.network_spec.network_file import Carrier, seal_terms
from node.tor.onion import onion_of
from node.tor.transport import multiaddr
from tests.node.club_terms import AUTHOR, GENESIS, ME, TERMS

ONIONS = tuple(multiaddr(onion_of(bytes([n]) * 32)) for n in range(3))
LINK = JoinLink(TERMS.network[:NETWORK_BYTES], Carrier.TOR, ONIONS)


def test_link_keeps_its_encoding_and_length() -> None:
    assert (
        replace(LINK, addresses=ONIONS[:1]).text()
        == "lucid-join:hqax6znxonmlkeewgwh46pcf7gh23skvteidw2rhxthlnjbnmkr2rubkn4gxgzjscv3r3ysduy5masfbrnm5ukipufrol56s"
    )
    assert len(LINK.text()) == 216


@pytest.mark.parametrize("count", [1, 2, 3])
def test_link_survives_mail_and_qr_codes(count: int) -> None:
    link = replace(LINK, addresses=ONIONS[:count])
    text = link.text()
    wrapped = "\r\n> > ".join(text[at : at + 7] for at in range(0, len(text), 7))
    for sent in (text, text.upper(), f'"{text}".', f"<{text}>", f"Hi Bob,\n> {wrapped}\nsee you 2night"):
        assert read_link(sent) == link


def test_link_works_without_its_prefix(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch, "fetch_network", lambda link, _home, _report: link)
    local = JoinLink(LINK.network, Carrier.LOOPBACK, (loopback.address(1),))
    for link in (LINK, local):
        network: object = fetch.find_network(link.text().removeprefix(PREFIX), Home(tmp_path), print)
        assert network == link
    with pytest.raises(UsageError, match="quotation marks"):  # a shell runs only the first line of a wrapped link
        fetch.find_network(LINK.text()[len(PREFIX) : 70], Home(tmp_path), print)
    with pytest.raises(UsageError, match="not an invitation"):
        read_link("a" * 60)


@pytest.mark.parametrize("command", ["network join", "network show", "network update", "init --network"])
def test_wrapped_link_works_without_quotes(command: str) -> None:
    text = LINK.text()
    pieces = [text[at : at + 72] for at in range(0, len(text), 72)]
    args = parser().parse_args([*command.split(), *pieces, "--json"])
    assert (args.network if command.startswith("init") else args.file) == text
    for words in ([*pieces, "20"], [*pieces[:2], "--typo"], ["club.network", "more"]):
        with pytest.raises(UsageError, match="unrecognized arguments"):
            parser().parse_args([*command.split(), *words])


def test_every_typo_and_truncation_is_named() -> None:
    text = LINK.text()
    for at in range(len(PREFIX), len(text)):
        with pytest.raises(UsageError, match="incomplete"):
            read_link(text[:at])
        if at < len(text) - 1:  # the last character has unused bits
            for letter in set(string.ascii_lowercase + string.digits) - {text[at]}:
                with pytest.raises(UsageError, match="typo" if at > len(PREFIX) + 1 else "typo|incomplete"):
                    read_link(text[:at] + letter + text[at + 1 :])


def test_link_with_too_many_members_or_an_invalid_key_is_refused() -> None:
    with pytest.raises(UsageError, match="cannot read the invitation"):
        read_link(replace(LINK, addresses=(*ONIONS, ONIONS[0])).text())
    with pytest.raises(UsageError, match="invalid address"):
        read_link(replace(LINK, addresses=(ONIONS[0][:2] + bytes(35) + ONIONS[0][-2:],)).text())


def test_damaged_prefix_is_not_taken_for_a_file_name(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=f"starting with {PREFIX}"):
        fetch.find_network(LINK.text()[1:], Home(tmp_path), print)


def test_loopback_link_is_not_dialled_unless_the_owner_chose_loopback(tmp_path: Path) -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        link = JoinLink(LINK.network, Carrier.LOOPBACK, (loopback.address(listener.getsockname()[1]),))
        with pytest.raises(UsageError, match="does not use Tor"):
            fetch.find_network(link.text(), Home(tmp_path), print)
        Home(tmp_path).write_settings({"transport": "loopback"})
        with pytest.raises(UnavailableError, match="connection refused"):
            fetch.find_network(link.text(), Home(tmp_path), print)


def _ask(monkeypatch: pytest.MonkeyPatch, *responses: Welcome | None) -> fetch.FetchedNetwork:
    """Query the link's members, which respond one second apart. None is a member that is asleep."""

    async def request(_dial: fetch.Dial, address: bytes, _link: JoinLink) -> Welcome:
        await trio.sleep(ONIONS.index(address))
        if (response := responses[ONIONS.index(address)]) is None:
            raise PeerUnreachableError("asleep")
        return response

    monkeypatch.setattr(fetch, "_request", request)
    return trio.run(fetch.ask_members, LINK, None, 3, clock=trio.testing.MockClock(autojump_threshold=0))


def test_newest_revision_wins_and_only_onion_addresses_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    members = (
        MemberContact(ME, (loopback.address(80), ONIONS[1], b"\x36\x03a.b")),
        MemberContact(NodeId(bytes(32)), (b"x",)),
    )
    old, new = (Welcome(seal_terms(replace(TERMS, sequence=n), AUTHOR), members) for n in (1, 2))
    network = _ask(monkeypatch, None, old, new)
    assert network.terms.sequence == 2
    assert network.members == (MemberContact(ME, invited=(ONIONS[1],)),)


def test_forged_and_foreign_files_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    foreign = seal_terms(replace(TERMS, genesis=replace(GENESIS, name="other")), AUTHOR)
    forged = replace(seal_terms(TERMS, AUTHOR), signature=foreign.signature)
    with pytest.raises(UnavailableError, match=r"asleep; it sent the file of another network; .* signature"):
        _ask(monkeypatch, None, Welcome(foreign, ()), Welcome(forged, ()))


async def test_member_may_take_two_minutes_to_publish_its_address(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def request(*_arguments: object) -> Welcome:
        if trio.current_time() < 120:
            raise PeerUnreachableError("no descriptor was found")
        return Welcome(seal_terms(TERMS, AUTHOR), ())

    monkeypatch.setattr(fetch, "_request", request)
    assert (await fetch.ask_members(LINK, None, fetch.TOR_ATTEMPTS)).terms == TERMS


async def test_slow_and_silent_member_is_dialled_twice(autojump_clock: trio.testing.MockClock) -> None:
    dialled = []

    async def dial(address: bytes) -> trio.abc.Stream:
        dialled.append(address)
        await trio.sleep(120)
        return trio.testing.memory_stream_pair()[0]

    with pytest.raises(UnavailableError, match="did not respond in time"):
        await fetch.ask_members(LINK, dial, fetch.TOR_ATTEMPTS)
    assert sorted(dialled) == sorted(2 * LINK.addresses)
