"""Epoch reports: witness selection, signed statements and tamper detection."""

from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Digest, NodeId
from consensus.members.report import (
    MB_MAX,
    REPORT_BYTES_MAX,
    HourReport,
    SignedReport,
    assemble,
    encode_work,
    read_report,
    report_signable,
    sign_statement,
    statement_signable,
    verify_report,
    witnesses,
)
from consensus.members.tally import Work, median
from consensus.params import WITNESSES
from consensus.reasons import Reason
from consensus.records import pack, unpack
from consensus.signing import KeyPair, verify, verify_as_is
from tests.consensus.worlds import FULL, NETWORK, key, named

ME, EPOCH, ROOT = NodeId(named(7)), 1 << 40, named(8)
WITNESS_KEYS = [key(number) for number in range(WITNESSES)]
PUBLIC = [one.public for one in WITNESS_KEYS]
LARGEST = Work(MB_MAX, MB_MAX, 1_000)

works = st.builds(Work, st.integers(0, MB_MAX), st.integers(0, MB_MAX), st.integers(0, 1_000))


def report_with(*works_by_index: Work | None) -> HourReport:
    """Return a report with a statement from each witness whose work is not None."""
    stated = {
        index: sign_statement(WITNESS_KEYS[index], NETWORK, ME, EPOCH, ROOT, work)
        for index, work in enumerate(works_by_index)
        if work is not None
    }
    return assemble(ME, EPOCH, ROOT, stated)


def verified_work(report: HourReport, keys: list[bytes] = PUBLIC) -> Work | Reason:
    return verify_report(report, NETWORK, keys, verify_as_is)


# ------------------------------------------------------------------ witness selection


def make_nodes(count: int, entities: int) -> tuple[dict[NodeId, bytes], list[NodeId]]:
    """Return the entity map and list of `count` nodes, assigned round-robin to `entities` entities."""
    nodes = [NodeId(named(number)) for number in range(count)]
    return {node: named(1_000 + number % entities) for number, node in enumerate(nodes)}, nodes


@given(st.integers(1, 60), st.integers(1, 60), st.binary(min_size=32, max_size=32), st.integers(0, 1 << 40))
def test_at_most_nine_witnesses_and_none_from_own_entity(count: int, entities: int, seed: bytes, epoch: int) -> None:
    entity_of, nodes = make_nodes(count, entities)
    drawn = witnesses(NETWORK, Digest(seed), epoch, nodes[0], entity_of, nodes)
    others = [node for node in nodes if entity_of[node] != entity_of[nodes[0]]]
    assert len({*drawn}) == len(drawn)
    assert {*drawn} <= {*others}
    assert len(drawn) <= WITNESSES
    if count <= 36:  # the selection can reach every node
        assert len(drawn) == min(WITNESSES, len(others))
    assert drawn == witnesses(NETWORK, Digest(seed), epoch, nodes[0], entity_of, nodes)


def test_witness_selection_is_uniform_and_depends_on_node_epoch_and_seed() -> None:
    entity_of, nodes = make_nodes(60, 60)
    counts = Counter(
        node for epoch in range(1_180) for node in witnesses(NETWORK, named(0), epoch, nodes[5], entity_of, nodes)
    )
    assert counts.keys() == {*nodes} - {nodes[5]}
    assert all(125 <= count <= 240 for count in counts.values())  # 180 ± 4.5 σ
    by_index = Counter(witnesses(NETWORK, named(0), epoch, nodes[5], entity_of, nodes)[0] for epoch in range(1_180))
    assert max(by_index.values()) <= 42  # 20 ± 5 σ
    drawn = {
        witnesses(NETWORK, seed, epoch, node, entity_of, nodes)
        for seed in (named(0), named(1))
        for epoch in (0, 1)
        for node in nodes[:2]
    }
    assert len(drawn) == 8


def test_witness_order_is_uniform_over_all_permutations() -> None:
    entity_of, nodes = make_nodes(4, 4)
    stranger = NodeId(named(99))
    drawn = Counter(witnesses(NETWORK, named(3), epoch, stranger, entity_of, nodes) for epoch in range(2_400))
    assert len(drawn) == 24
    assert all(60 <= count <= 145 for count in drawn.values())


def test_nine_witnesses_are_found_when_own_entity_has_half_the_nodes() -> None:
    entity_of, nodes = make_nodes(60, 2)
    assert all(
        len(witnesses(NETWORK, named(0), epoch, nodes[0], entity_of, nodes)) == WITNESSES for epoch in range(500)
    )


def test_witness_selection_terminates_with_single_entity() -> None:
    entity_of, nodes = make_nodes(1_000, 1)
    assert witnesses(NETWORK, named(0), 0, nodes[0], entity_of, nodes) == ()
    assert witnesses(NETWORK, named(0), 0, nodes[0], {}, []) == ()


# ------------------------------------------------------------------ statements


@given(works)
def test_work_encoding_matches_specified_layout(work: Work) -> None:
    packed = encode_work(work)
    assert len(packed) == 8
    as_read = [int.from_bytes(part, "big") for part in (packed[:3], packed[3:6], packed[6:])]
    assert as_read == [*work]


@pytest.mark.parametrize(
    "work", [Work(MB_MAX + 1, 0, 0), Work(0, MB_MAX + 1, 0), Work(0, 0, 1_001), Work(-1, 0, 0), Work(0, 0, -1)]
)
def test_out_of_range_work_is_rejected(work: Work) -> None:
    with pytest.raises(ValueError, match="is out of range"):
        encode_work(work)


def test_statement_signs_node_epoch_root_and_work() -> None:
    stated = sign_statement(WITNESS_KEYS[0], NETWORK, ME, EPOCH, ROOT, Work(1, 2, 3))
    assert stated[:8] == bytes.fromhex("0000010000020003")
    message = ME + EPOCH.to_bytes(8, "big") + ROOT + stated[:8]
    assert verify(PUBLIC[0], stated[8:], "statement", NETWORK, message)
    assert statement_signable(NETWORK, ME, EPOCH, ROOT, stated[:8]) == b"lucid/statement/v1" + NETWORK + message


@given(st.lists(st.one_of(st.none(), works), min_size=9, max_size=9))
def test_report_yields_median_or_too_few_witnesses(spoke: list[Work | None]) -> None:
    report = report_with(*spoke)
    assert report.mask == sum(1 << index for index, work in enumerate(spoke) if work is not None)
    middle = median([work for work in spoke if work is not None], WITNESSES)
    assert verified_work(report) == (Reason.FEW_WITNESSES if middle is None else middle)


def test_report_requires_majority_of_witnesses() -> None:
    assert verified_work(report_with(*[FULL] * 5)) == FULL
    assert verified_work(report_with(*[FULL] * 4)) is Reason.FEW_WITNESSES
    assert verified_work(report_with(FULL, FULL), PUBLIC[:3]) == FULL
    assert verified_work(report_with(FULL), PUBLIC[:2]) is Reason.FEW_WITNESSES
    assert verified_work(report_with(), []) is Reason.FEW_WITNESSES


def test_statement_without_witness_or_with_wrong_signature_is_rejected() -> None:
    assert verified_work(report_with(*[FULL] * 9), PUBLIC[:8]) is Reason.STATEMENT_OF_NOBODY
    assert verified_work(report_with(*[FULL] * 9), [*PUBLIC[:8], PUBLIC[0]]) is Reason.STATEMENT_UNSIGNED
    for other in (
        replace(report_with(*[FULL] * 9), node=NodeId(named(9))),
        replace(report_with(*[FULL] * 9), hour=EPOCH + 1),
        replace(report_with(*[FULL] * 9), next=named(9)),
        replace(report_with(*[FULL] * 5), mask=0b111110),
    ):
        assert verified_work(other) is Reason.STATEMENT_UNSIGNED


def test_every_statement_bit_is_signed() -> None:
    report = report_with(*[FULL] * 5)
    for bit in range(8 * 72):
        changed = bytearray(report.said)
        changed[72 + bit // 8] ^= 1 << bit % 8
        assert verified_work(replace(report, said=bytes(changed))) is Reason.STATEMENT_UNSIGNED, bit


# ------------------------------------------------------------------ report encoding


def signed(report: HourReport, by: KeyPair = WITNESS_KEYS[0]) -> SignedReport:
    return SignedReport(report, by.sign_as_is(report_signable(report, NETWORK)))


def test_full_report_round_trips_within_size_limit() -> None:
    full = signed(assemble(ME, (1 << 64) - 1, ROOT, dict.fromkeys(range(9), encode_work(LARGEST) + bytes(64))))
    data = pack(full)
    assert len(data) == 847 <= REPORT_BYTES_MAX
    assert read_report(data) == unpack(SignedReport, data) == full
    assert verify(PUBLIC[0], full.signature, "report", NETWORK, pack(full.report))


@pytest.mark.parametrize(
    ("report", "why"),
    [
        (replace(report_with(FULL, FULL), mask=0b1), "statements do not match its mask"),
        (replace(report_with(FULL, FULL), mask=0b111), "statements do not match its mask"),
        (replace(report_with(FULL, FULL), said=report_with(FULL, FULL).said[:-1]), "statements do not match its mask"),
        (replace(report_with(FULL), said=bytes(6) + b"\x03\xe9" + bytes(64)), "more than 100 % uptime"),
        (replace(report_with(FULL, FULL), said=report_with(FULL).said + b"\xff" * 72), "more than 100 % uptime"),
    ],
)
def test_report_with_wrong_mask_or_uptime_is_malformed(report: HourReport, why: str) -> None:
    with pytest.raises(MalformedError, match=why):
        read_report(pack(SignedReport(report, bytes(64))))


def test_oversized_or_invalid_report_is_malformed() -> None:
    with pytest.raises(MalformedError, match="too long"):
        read_report(bytes(REPORT_BYTES_MAX + 1))
    for data in (b"", bytes(9), pack(report_with(FULL)), pack(signed(report_with(FULL))) + b"\0"):
        with pytest.raises(MalformedError):
            read_report(data)
    for broken in (
        replace(report_with(), mask=1 << WITNESSES),
        replace(report_with(), said=bytes(9 * 72 + 1)),
        replace(report_with(), node=NodeId(bytes(31))),
    ):
        with pytest.raises(MalformedError):
            pack(broken)


@given(st.integers(0, 2_000), st.integers(1, 255))
def test_report_with_changed_byte_is_malformed_or_fails_signature(index: int, change: int) -> None:
    report = signed(report_with(*[FULL] * 5))
    data = bytearray(pack(report))
    data[index % len(data)] ^= change
    try:
        read = read_report(bytes(data))
    except MalformedError:
        return
    assert pack(read) == bytes(data)
    signable = report_signable(read.report, NETWORK)
    assert not verify_as_is(PUBLIC[0], read.signature, signable)
