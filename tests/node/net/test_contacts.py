"""Remembered addresses, and the schedule on which absent peers are dialled."""

from pathlib import Path
from random import Random

from consensus.ids import Millis, NodeId
from consensus.time_units import HOUR_MS
from node.libp2p.dialling import Backoff
from node.net.contacts import CONTACTS_MAX, MemberContact, read_contacts, with_directory, with_invited, write_contacts
from node.net.limits import SwarmLimits

BOB = NodeId(bytes([255]) * 32)
NOW = Millis(5 * HOUR_MS)
DAY_S = 86_400


def test_address_outlives_its_entry_until_a_new_entry_replaces_it(tmp_path: Path) -> None:
    write_contacts(tmp_path / "contacts", with_directory((), {BOB: (b"old",)}, [BOB], NOW))
    contacts = with_directory(read_contacts(tmp_path / "contacts"), {}, [], Millis(NOW + 9_000 * HOUR_MS))
    assert contacts == (MemberContact(BOB, (b"old",), met=NOW),)
    assert with_directory(contacts, {BOB: (b"new",)}, [], NOW)[0].addresses == (b"new",)


def test_invitation_adds_addresses_that_only_a_new_entry_removes() -> None:
    contacts = with_invited(
        [MemberContact(BOB, (b"old",))], [MemberContact(BOB, invited=tuple(bytes([n]) for n in range(4)))]
    )
    assert with_directory(contacts, {BOB: (b"old",)}, [], NOW)[0].addresses == (b"\0", b"old", b"\1", b"\2")
    assert with_directory(contacts, {BOB: (b"new",)}, [], NOW)[0].addresses == (b"new",)


def test_full_list_keeps_the_members_that_were_connected() -> None:
    strangers = {NodeId(n.to_bytes(32, "big")): (b"a",) for n in range(2 * CONTACTS_MAX)}
    contacts = with_directory([MemberContact(BOB, (b"b",), met=HOUR_MS)], strangers, [], NOW)
    last = max(strangers)
    assert last not in [contact.node for contact in contacts]
    contacts = with_directory(contacts, strangers, [last], NOW)
    assert len(contacts) == CONTACTS_MAX
    assert [contact.node for contact in contacts[:2]] == [last, BOB]


def test_damaged_file_has_no_contacts(tmp_path: Path) -> None:
    (tmp_path / "contacts").write_bytes(b"\xff")
    assert read_contacts(tmp_path / "contacts") == ()


def _dial_for_two_days(backoff: Backoff, *, is_alone: bool) -> list[int]:
    """Try to dial an absent peer every 30 s, and return the times at which that was allowed."""
    dials = []
    for now in range(0, 2 * DAY_S, 30):
        if not backoff.blocks(BOB, now) and not backoff.rests(BOB, now, [b"a"], is_alone=is_alone):
            backoff.failed(BOB, now, [b"a"])
            dials.append(now)
    return dials


def test_absent_peer_is_dialled_hourly_or_every_five_minutes_by_a_lone_node() -> None:
    for is_alone, daily in ((False, range(22, 27)), (True, range(260, 300))):
        dials = _dial_for_two_days(Backoff(SwarmLimits(), Random(1)), is_alone=is_alone)
        assert len([at for at in dials if at < 600]) >= 10
        assert len([at for at in dials if at >= DAY_S]) in daily


def test_new_address_or_our_own_return_ends_the_rest() -> None:
    backoff = Backoff(SwarmLimits(), Random(1))
    later = _dial_for_two_days(backoff, is_alone=False)[-1] + 120
    assert backoff.rests(BOB, later, [b"a"], is_alone=False)
    assert not backoff.blocks(BOB, later), "replicas and shared desktops need not wait"
    assert not backoff.rests(BOB, later, [b"a", b"new"], is_alone=False)
    backoff.end_rests()
    assert not backoff.rests(BOB, later, [b"a"], is_alone=False)
