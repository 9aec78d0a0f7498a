"""Standing access: the agreement that both nodes sign, and the admission checks on reconnect."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import Any

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import memory_stream_pair

from consensus.ids import Millis, NodeId, SessionId
from consensus.records import pack
from consensus.signing import KeyPair
from consensus.time_units import DAY_MS
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.sharing.invitation import Invitation
from node.sharing.protocol import SharingMessage, SharingMessageKind, SharingMessageReader
from node.sharing.reconnecting.agreements import (
    DOMAIN,
    JOINED_MAX,
    Agreements,
    GuestAgreement,
    JoinedSession,
    SignedAgreement,
    count_join,
)
from node.sharing.reconnecting.exchanges import ReconnectEndpoint, agree, redeem_agreement
from node.wallet import reconnect_phrase
from pipeline.proofs.manifest import Role
from tests.node.sharing.desktop_harness import KEYS, OPENING
from tests.system.waiting import PATIENCE_S

HOST, GUEST, STRANGER = KEYS[:3]
EARLIER = replace(OPENING, identity=NodeId(HOST.public), session=SessionId(b"1" * 32), policy=b"p" * 32)
LATER = replace(EARLIER, session=SessionId(b"2" * 32))
KEY, PHRASE = b"k" * 32, "lusab babad gutih tugad natag"
INVITATION = Invitation(NodeId(HOST.public), (), LATER.session, b"0123456789abcdef", Millis(9))


@cache
def entry(key: bytes = KEY, words: str = PHRASE) -> KeyPair:
    return reconnect_phrase.pair(key, words)


async def signed(keys: KeyPair, agreement: GuestAgreement) -> bytes:
    return keys.sign(DOMAIN, agreement.network, pack(agreement))


class ReconnectHarness:
    """A session's reconnect endpoint, with a fake clock and an audit trail."""

    def __init__(self, folder: Path, opening: Any = EARLIER) -> None:
        self.now, self.trail, self.roles = 1_000, list[tuple[str, Any]](), list[Role]()
        self.invited = list[NodeId]()
        self.agreements = Agreements(folder / "agreements")
        self.endpoint = ReconnectEndpoint(
            opening,
            self.agreements,
            partial(signed, HOST),
            self.invite,
            lambda: Millis(self.now),
            lambda kind, **fields: self.trail.append((kind, fields)),
        )

    def invite(self, role: Role, node: NodeId) -> Invitation:
        self.invited.append(node)
        self.roles.append(role)
        return INVITATION

    @asynccontextmanager
    async def visited(self, by: KeyPair = GUEST) -> AsyncIterator[trio.abc.Stream]:
        ours, theirs = memory_stream_pair()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.endpoint.serve, NodeId(by.public), theirs)
            with trio.fail_after(PATIENCE_S):
                yield ours
            await ours.aclose()

    async def make_agreement(self, role: Role = Role.CLIENT, days: int = 30) -> SignedAgreement:
        self.endpoint.offer(NodeId(GUEST.public), role, days)
        async with self.visited() as stream:
            return await agree(stream, NodeId(HOST.public), entry().public, KEY, partial(signed, GUEST))

    async def redeem(self, of: GuestAgreement, by: KeyPair = GUEST, both: KeyPair | None = None) -> Invitation:
        async with self.visited(by) as stream:
            return await redeem_agreement(stream, of, both or entry())


async def refused(act: Callable[[], Any], why: type[CommandError] = CheckFailedError) -> str:
    with pytest.raises(ExceptionGroup) as caught:
        await act()
    (error,) = caught.value.exceptions
    assert isinstance(error, why)
    return str(error)


async def test_agreement_signed_by_both_admits_guest_to_later_session(tmp_path: Path) -> None:
    first = ReconnectHarness(tmp_path)
    guests = await first.make_agreement(Role.OBSERVER)
    of = guests.agreement
    assert (of.session, of.policy, of.until) == (EARLIER.session, EARLIER.policy, 1_000 + 30 * DAY_MS)
    assert of.is_signed(of.host, guests.host)
    assert of.is_signed(of.guest, guests.guest)
    assert first.agreements.list_valid(Millis(0)) == [replace(guests, key=b"")]
    later = ReconnectHarness(tmp_path, LATER)
    assert await later.redeem(of) == INVITATION
    assert later.roles == [Role.OBSERVER]
    assert [kind for kind, _ in first.trail + later.trail] == ["agreement", "again"]


async def test_invalid_reconnect_is_refused_with_reason(tmp_path: Path) -> None:
    of = (await ReconnectHarness(tmp_path).make_agreement()).agreement
    later = ReconnectHarness(tmp_path, LATER)
    assert "phrase or your node's key" in await refused(
        lambda: later.redeem(of, both=entry(words="natag babad gutih tugad lusab"))
    )
    assert "phrase or your node's key" in await refused(lambda: later.redeem(of, both=entry(key=b"x" * 32)))
    assert "has revoked this grant" in await refused(lambda: later.redeem(of, by=STRANGER))
    assert "has revoked this grant" in await refused(lambda: later.redeem(replace(of, until=Millis(1 << 50))))
    stricter = ReconnectHarness(tmp_path, replace(LATER, policy=b"q" * 32))
    assert "policy has changed" in await refused(lambda: stricter.redeem(of))
    later.now = of.until + 1
    assert "expired on 1970-01-31" in await refused(lambda: later.redeem(of))
    later.now = 1_000
    (kept,) = later.agreements.list_valid(Millis(0))
    later.agreements.end(kept)
    assert "has revoked this grant" in await refused(lambda: later.redeem(of))
    assert (later.trail, later.roles) == ([], [])


async def test_replayed_handshake_is_refused(tmp_path: Path) -> None:
    of = (await ReconnectHarness(tmp_path).make_agreement()).agreement
    later, answers = ReconnectHarness(tmp_path, LATER), list[bytes]()
    for number in range(2):
        async with later.visited() as stream:
            reader = SharingMessageReader(stream.receive_some, 1 << 16)
            await stream.send_all(SharingMessage(SharingMessageKind.HELLO, of.name).pack())
            question = await reader.expect(SharingMessageKind.TERMS)
            answers.append(entry().sign("entry", of.network, of.name + question))
            await stream.send_all(SharingMessage(SharingMessageKind.CONSENT, answers[0]).pack())
            assert (await anext(reader)).kind is (SharingMessageKind.NO if number else SharingMessageKind.WELCOME)


async def test_agreement_needs_an_unused_offer_signed_by_the_host(tmp_path: Path) -> None:
    hosting = ReconnectHarness(tmp_path)
    await hosting.make_agreement()

    async def unasked() -> None:
        async with hosting.visited() as stream:
            await agree(stream, NodeId(HOST.public), entry().public, KEY, partial(signed, GUEST))

    assert "has not offered you" in await refused(unasked)
    hosting.endpoint._sign = partial(signed, STRANGER)
    assert "has not signed" in await refused(hosting.make_agreement, UnavailableError)
    assert len(hosting.agreements.list_valid(Millis(0))) == 1


@pytest.mark.parametrize("content", [b"", b"{", b"[" * 1000, b"\xff" * 96])
@pytest.mark.parametrize("kind", [SharingMessageKind.NO, SharingMessageKind.TERMS, SharingMessageKind.WELCOME])
async def test_malformed_host_reply_raises_command_error(kind: SharingMessageKind, content: bytes) -> None:
    for act in (
        lambda stream: agree(stream, NodeId(HOST.public), entry().public, KEY, partial(signed, GUEST)),
        lambda stream: redeem_agreement(
            stream, GuestAgreement(*[bytes(32)] * 5, Role.CLIENT, bytes(32), Millis(0)), entry()
        ),  # type: ignore[arg-type]
    ):
        ours, theirs = memory_stream_pair()
        await theirs.send_all(SharingMessage(kind, content).pack() * 2)
        await theirs.send_eof()
        with pytest.raises(CommandError, match=" "):
            await act(ours)


async def test_only_expired_agreements_are_evicted_and_damaged_are_ignored(tmp_path: Path) -> None:
    agreements = Agreements(tmp_path / "agreements")
    one = await ReconnectHarness(tmp_path).make_agreement()
    agreements.end(one)
    *earlier, last = [replace(one, agreement=replace(one.agreement, until=Millis(until))) for until in range(1_200)]
    for other in earlier:
        (tmp_path / "agreements" / other.agreement.name.hex()).write_bytes(pack(other))
    agreements.save(last, Millis(5))
    assert [kept.agreement.until for kept in agreements.list_valid(Millis(0))] == [*range(6, 1_200)]
    for path in (tmp_path / "agreements").iterdir():
        path.write_bytes(b"damaged")
    assert agreements.list_valid(Millis(0)) == []


async def test_agreement_allows_two_sessions_a_day_and_unlimited_rejoins(
    tmp_path: Path,
) -> None:
    of = (await ReconnectHarness(tmp_path).make_agreement()).agreement
    for number in (1, 2, 1, 2, 2):
        await ReconnectHarness(tmp_path, replace(LATER, session=SessionId(bytes((number,)) * 32))).redeem(of)
    third = ReconnectHarness(tmp_path)
    assert "try again after 1970-01-02 00:00:01 UTC" in await refused(lambda: third.redeem(of))
    third.now += DAY_MS
    assert await third.redeem(of) == INVITATION


@given(st.lists(st.tuples(st.integers(0, DAY_MS), st.integers(0, 4)), max_size=30))
def test_at_most_two_new_sessions_are_joined_in_any_24_hours(
    connect: list[tuple[int, int]],
) -> None:
    now, counts, began = 1, (), list[int]()
    for later, number in connect:
        now += later
        session = SessionId(bytes((number,)) * 32)
        after = count_join(counts, session, Millis(now))
        if isinstance(after, int):
            assert len([at for at in began if at > now - DAY_MS]) == JOINED_MAX
            assert isinstance(count_join(counts, session, Millis(after - 1)), int)
            assert isinstance(count_join(counts, session, after), tuple)
        else:
            began += [now] * (JoinedSession(session, Millis(now)) in after and after != counts)
            counts = after
        assert len([at for at in began if at > now - DAY_MS]) <= JOINED_MAX


def test_phrase_encoding_matches_published_example() -> None:
    assert reconnect_phrase.words(bytes((127, 0, 0, 1, 63, 84, 220, 193))) == "lusab babad gutih tugad"


@given(st.binary(min_size=10, max_size=10), st.sampled_from(["", " ", "-", ", ", "\n", " 1. "]), st.booleans())
def test_phrase_normalisation_ignores_case_and_separators(data: bytes, between: str, large: bool) -> None:
    text = reconnect_phrase.new_phrase(lambda _count: data)
    written = between.join(text.upper().split() if large else text.split())
    assert reconnect_phrase.normalise_phrase(f"\ufeff {written}\r\n") == text.replace(" ", "")


@given(st.text(max_size=40))
def test_invalid_phrase_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="five letters"):
        reconnect_phrase.normalise_phrase(text)


@pytest.mark.parametrize("how", ["ended", "expired"])
@pytest.mark.usefixtures("autojump_clock")
async def test_guest_is_removed_once_when_agreement_is_revoked_or_expires(how: str, tmp_path: Path) -> None:
    kept = await ReconnectHarness(tmp_path).make_agreement()
    later, ended = ReconnectHarness(tmp_path, LATER), list[NodeId]()

    async def end(node: NodeId) -> None:
        ended.append(node)

    await later.redeem(kept.agreement)
    assert later.invited == [GUEST.public]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(later.endpoint.watch, end)
        await trio.sleep(10)
        assert ended == []
        if how == "ended":
            later.agreements.end(kept)
        else:
            later.now = kept.agreement.until + 1
        await trio.sleep(10)
        nursery.cancel_scope.cancel()
    assert ended == [GUEST.public]


async def test_agreement_revoked_during_handshake_stays_revoked(tmp_path: Path) -> None:
    kept = await ReconnectHarness(tmp_path).make_agreement()
    later, name = ReconnectHarness(tmp_path, LATER), kept.agreement.name
    async with later.visited() as stream:
        reader = SharingMessageReader(stream.receive_some, 1 << 16)
        await stream.send_all(SharingMessage(SharingMessageKind.HELLO, name).pack())
        answer = entry().sign("entry", LATER.network, name + await reader.expect(SharingMessageKind.TERMS))
        later.agreements.end(kept)
        await stream.send_all(SharingMessage(SharingMessageKind.CONSENT, answer).pack())
        assert (await anext(reader)).kind is SharingMessageKind.NO
    assert not later.agreements.update(kept, Millis(0))
    assert (later.agreements.get(name), later.roles) == (None, [])
