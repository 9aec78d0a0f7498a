"""Anchor evidence: it covers only the session's own anchors in provably final blocks, and tampering is detected."""

from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import rlp
from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.block import Block, BlockBody, sign_header
from consensus.blocks.state import State
from consensus.blocks.transition import extend
from consensus.encoding import MalformedError
from consensus.history.ancestry import key_of
from consensus.history.proof import ChainProof, InvalidProofError, TrustPoint, genesis_trust, read_proof
from consensus.history.prover import prove
from consensus.history.snapshot import PROOF
from consensus.history.succession import NEWEST
from consensus.ids import Address, Digest, Millis, session_id
from consensus.params import RULES_2
from consensus.records import pack, unpack
from consensus.signing import KeyPair, verify_as_is
from node.backup.storage.contents import TABLES
from node.chain.contract_calls import anchor_head, close_session, open_session
from node.chain.evidence import Anchor, AnchorEvidence, begun_at, judge, read_evidence
from node.chain.execution.evm import Attributes, Evm, Grant
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.receipts import encode_receipts, kinds_of, proof
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.chain.outbox_rows import OUTBOX, WantedCall
from node.daemon.chain_retention import AnchorSaver, ChainRetention, CopiedRows
from node.ethereum.secp256k1 import address_of
from node.files.failures import FailureStreak
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.sessions.local import LocalSessions
from node.sessions.onchain import anchor_evidence
from node.sessions.onchain.verdict import anchors_of
from node.store import Put
from node.testbed.doubles.memory_store import MemoryStore
from pipeline.proofs.manifest import Closer, Head, Manifest, Opening, Signed, identity
from pipeline.proofs.manifest import sign as signed_record
from pipeline.stream import Stream
from tests.consensus.long_history import LongHistory
from tests.consensus.worlds import NETWORK, ChainBuilder, key, named

pytestmark = pytest.mark.component

SECRET = b"\1" * 32
OWNER = address_of(SECRET)
SPEC = ChainSpec(1_280, 1_800_000_000, (), 5)
EPHEMERAL = KeyPair.from_seed(b"\5" * 32)
SESSION = session_id(OWNER, b"u" * 16, EPHEMERAL.public)

OPENING = Opening(
    session=SESSION,
    network=NETWORK,
    owner=OWNER,
    uuid=b"u" * 16,
    ephemeral=EPHEMERAL.public,
    identity=key(9).public,  # type: ignore[arg-type]
    started=Millis(1_800_000_004_000),
    policy=bytes(32),
    streams=(Stream.VIDEO,),
    codec="",
    recorder="",
    device=bytes(32),
    chunk_low=1,
    chunk_high=2,
    chunk_age_ms=3,
    key_generation=0,
)


def heads() -> Iterator[Signed]:
    previous = identity(OPENING, NETWORK)
    for number in range(3):
        head = Head(SESSION, number, Millis(OPENING.started + number), previous, (named(number),), ())
        previous = identity(head, NETWORK)
        yield signed_record(head, EPHEMERAL, NETWORK)


HEADS = tuple(heads())
MANIFEST = Manifest(
    SESSION,
    identity(OPENING, NETWORK),
    Millis(9),
    True,
    "",
    Closer.EPHEMERAL,
    3,
    named(50),
    named(51),
    3,
    named(52),
    (),
    (),
    (),
)


@dataclass(frozen=True)
class AnchoredSession:
    """A chain on which a session was opened, had heads anchored and was closed, together with its evidence."""

    trust: TrustPoint
    evidence: AnchorEvidence
    builder: ChainBuilder
    rows: dict[tuple[str, tuple[Any, ...]], bytes]
    """The rows of a node's store for this chain."""
    executed: MemoryRows

    def judged(self, evidence: AnchorEvidence | None = None, **changes: Any) -> Any:
        session = (changes.get("opening", OPENING), changes.get("heads", HEADS), changes.get("manifest", MANIFEST))
        trust = changes.get("trust", self.trust)
        return judge(evidence or self.evidence, session, trust, changes.get("spec", SPEC), verify_as_is)


def head_name(number: int) -> Digest:
    return identity(unpack(Head, HEADS[number].body), NETWORK)


CALLS = {
    3: [open_session(b"u" * 16, EPHEMERAL.public, bytes(32))],
    5: [anchor_head(SESSION, 0, head_name(0))],
    8: [anchor_head(SESSION, 2, head_name(2))],
    9: [close_session(SESSION, identity(MANIFEST, NETWORK), MANIFEST.root, 3, 3)],
}


@pytest.fixture(scope="module")
def anchored() -> AnchoredSession:
    """Slots 1 to 27 of a single-node devnet, four of which contain an anchor."""
    executed = MemoryRows()
    builder, evm = ChainBuilder(1), Evm(executed, SPEC)
    rows: dict[tuple[str, tuple[Any, ...]], bytes] = {}
    state, parent, nonce = builder.genesis, evm.genesis, 0
    chain: list[tuple[Block, State]] = []
    where: dict[int, tuple[State, Digest]] = {}
    for slot in range(1, 28):
        at = builder.at(state, slot)
        grants = (Grant(OWNER, 10**8),) if slot == 1 else ()
        says = Attributes(SPEC.began_s + 5 * slot, named(slot), Address(bytes(20)), named(slot), grants)
        sent = [
            sign(SECRET, SPEC.chain_id, nonce + number, call.to, call.data, call.gas)
            for number, call in enumerate(CALLS.get(slot, []))
        ]
        for number, (call, data) in enumerate(zip(CALLS.get(slot, []), sent, strict=False)):
            what = {3: "open", 9: "close"}.get(slot, "head")
            wanted = WantedCall(slot, OWNER, *call, Millis(0), data, (), b"", 0, False)
            rows[OUTBOX, (SESSION, what, slot + number)] = pack(wanted)
        nonce += len(sent)
        name, payload = evm.build(parent, says, sent)
        evm.execute(parent, says, payload)
        votes = builder.votes(at) if slot % 4 == 1 and slot > 4 else ()
        header = replace(builder.header(state, slot, BlockBody(votes=votes)), payload=name)
        block = Block(sign_header(header, builder.keys[header.entity], NETWORK), BlockBody(votes=votes))
        state, parent = extend(builder.rules, state, block), name
        chain.append((block, state))
        evm.follow(name)
        rows["chain", (key_of(slot),)], rows["heights", (state.id,)] = state.id, key_of(slot)
        rows["blocks", (state.id,)] = pack(block)
        where[slot] = state, name
    trust = genesis_trust(builder.spec)
    shown = prove(trust, chain, where[3][0].id)
    assert isinstance(shown, ChainProof)
    anchors = []
    for slot in CALLS:
        after, name = where[slot]
        kept = evm.payload(name)
        assert kept is not None
        receipts = encode_receipts(evm.receipts(name), kinds_of(kept))
        anchors.append(Anchor(after.id, bytes(rlp.encode(evm.header(name))), 0, proof(receipts, 0)))
    whole = prove(trust, chain, where[9][0].id)
    assert whole is not None
    assert whole.finality is not None
    first = next(at for at, (_, after) in enumerate(chain) if after.id == where[3][0].id)
    last = next(at for at, (_, after) in enumerate(chain) if after.id == whole.finality.point.block)
    headers = tuple(block.header for block, _ in chain[first : last + 1])
    newest = prove(trust, chain, state.final.block)
    assert newest is not None
    rows[PROOF, (NEWEST,)] = pack(newest)
    anchored = AnchorEvidence(replace(whole, headers=headers), tuple(anchors))
    return AnchoredSession(trust, anchored, builder, rows, executed)


def test_evidence_proves_times_of_opening_heads_and_close(anchored: AnchoredSession) -> None:
    verdict = anchored.judged(read_evidence(pack(anchored.evidence)))
    assert (verdict.trust, verdict.trust_hour) == ("server", 0)
    assert (verdict.opened.slot, verdict.opened.time_s) == (3, SPEC.began_s + 15)
    assert {number: at.slot for number, at in verdict.heads.items()} == {0: 5, 2: 8}
    assert (verdict.closed.slot, verdict.stretch_s) == (9, 15)
    assert "that the owner opened the session in slot 3, and its key existed by then" in verdict.proven
    assert "that the session was closed with this manifest in slot 9 and has not changed since" in verdict.proven
    assert "anything before the session's opening was anchored" in verdict.not_proven


@pytest.mark.parametrize(("most", "headers"), [(4_096, 17), (16, 9)])
def test_evidence_is_gathered_for_old_sessions_and_survives_pruning(
    anchored: AnchoredSession, most: int, headers: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(anchor_evidence, "HEADERS_MAX", most)
    monkeypatch.setattr(anchor_evidence, "LATER", 6)
    evidence = anchor_evidence.gather(SESSION, CopiedRows(anchored.rows), anchored.executed.get, anchored.trust)
    assert len(evidence.chain.headers) == headers
    assert anchored.judged(evidence).closed == anchored.judged().closed
    assert anchored.judged(evidence).heads == anchored.judged().heads
    left = {(anchor_evidence.EVIDENCE, (SESSION,)): anchor_evidence.encode_evidence(evidence)}
    assert anchor_evidence.gather(SESSION, CopiedRows(left), MemoryRows().get, anchored.trust) == evidence


def test_stored_evidence_without_its_handovers_is_reported_with_fix(anchored: AnchoredSession) -> None:
    history = LongHistory(1, RULES_2, 1)
    row = anchor_evidence.encode_evidence(AnchorEvidence(history.bare_proof(1), ()))
    rows = CopiedRows({(anchor_evidence.EVIDENCE, (SESSION,)): row})
    with pytest.raises(anchor_evidence.NotAnchoredError, match="lost the history of voter changes"):
        anchor_evidence.gather(SESSION, rows, anchored.executed.get, history.genesis)


@pytest.mark.parametrize(
    ("later", "remedy"),
    [
        (256, "try again in an epoch or two"),
        (6, "checkpoint load"),
    ],
)
def test_proof_lagging_behind_finality_is_reported_with_fix(
    anchored: AnchoredSession, later: int, remedy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(anchor_evidence, "LATER", later)
    shown = read_proof(anchored.rows[PROOF, (NEWEST,)]).finality.point.block
    rows = CopiedRows({**anchored.rows, ("heights", (shown,)): key_of(2)})
    with pytest.raises(anchor_evidence.NotAnchoredError, match=f"proven only up to block 2: .*{remedy}"):
        anchor_evidence.gather(SESSION, rows, anchored.executed.get, anchored.trust)


def test_missing_close_is_reported_and_missing_opening_is_rejected(anchored: AnchoredSession) -> None:
    open_only = anchored.judged(replace(anchored.evidence, anchors=anchored.evidence.anchors[:3]))
    assert open_only.closed is None
    assert "that the session ended: its close is not anchored" in open_only.not_proven
    with pytest.raises(MalformedError, match="do not include this session's opening"):
        anchored.judged(replace(anchored.evidence, anchors=anchored.evidence.anchors[1:]))


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"opening": replace(OPENING, policy=named(1))}, "a different owner, key or policy"),
        ({"heads": HEADS[:2]}, "head 2 on the chain differs"),
        ({"heads": (HEADS[1], *HEADS[1:])}, "head 0 on the chain differs"),
        ({"manifest": replace(MANIFEST, root=named(53))}, "a different manifest"),
        ({"manifest": replace(MANIFEST, complete=False)}, "a different manifest"),
        ({"manifest": None}, "its records have no manifest"),
        ({"spec": SPEC._replace(slot_s=6)}, "timestamp does not match its slot"),
    ],
)
def test_records_that_differ_from_anchors_are_rejected(
    anchored: AnchoredSession, changes: dict[str, Any], reason: str
) -> None:
    with pytest.raises(MalformedError, match=reason):
        anchored.judged(**changes)


def test_anchors_of_another_session_are_rejected(anchored: AnchoredSession) -> None:
    other = replace(OPENING, session=session_id(OWNER, b"v" * 16, EPHEMERAL.public), uuid=b"v" * 16)
    with pytest.raises(MalformedError, match="do not include this session's opening"):
        anchored.judged(opening=other)


def test_block_not_covered_by_proof_is_rejected(anchored: AnchoredSession) -> None:
    chain = anchored.evidence.chain
    with pytest.raises(MalformedError, match="does not cover"):
        anchored.judged(replace(anchored.evidence, chain=replace(chain, headers=chain.headers[1:])))
    with pytest.raises(InvalidProofError, match="does not start at the trust point"):
        anchored.judged(trust=replace(anchored.trust, block=named(1)))


def test_evidence_can_start_at_later_trust_point(anchored: AnchoredSession) -> None:
    finality = anchored.evidence.chain.finality
    assert finality is not None
    between = replace(anchored.trust, hour=finality.point.hour - 1, block=named(7))
    begun = begun_at(anchored.evidence, between)
    assert (begun.chain.trust_hour, begun.chain.trust_block) == (between.hour, named(7))
    with pytest.raises(InvalidProofError, match="older than the checkpoint"):
        begun_at(anchored.evidence, replace(anchored.trust, hour=finality.point.hour))


@given(st.data())
def test_bit_flip_is_detected_or_has_no_effect(anchored: AnchoredSession, data: st.DataObject) -> None:
    whole = bytearray(pack(anchored.evidence))
    bit = data.draw(st.integers(0, 8 * len(whole) - 1))
    whole[bit // 8] ^= 1 << bit % 8
    usual = anchored.judged()
    try:
        verdict = anchored.judged(read_evidence(bytes(whole)))
    except (MalformedError, InvalidProofError):
        return
    assert verdict == usual


def test_evidence_of_weeks_long_session_round_trips(anchored: AnchoredSession, monkeypatch: pytest.MonkeyPatch) -> None:
    """5,000 filler blocks are inserted after the opening's block; only their number matters here."""
    longer, filler = 5_000, anchored.rows["chain", (key_of(4),)]
    rows = {name: row for name, row in anchored.rows.items() if name[0] not in {"chain", "heights"}}
    for height in range(1, 28):
        name, moved = anchored.rows["chain", (key_of(height),)], height + longer * (height > 3)
        rows["chain", (key_of(moved),)], rows["heights", (name,)] = name, key_of(moved)
    rows |= {("chain", (key_of(height),)): filler for height in range(4, 4 + longer)}
    find = anchor_evidence._find_transactions
    monkeypatch.setattr(
        anchor_evidence,
        "_find_transactions",
        lambda *given: [one._replace(number=one.number + longer * (one.number > 3)) for one in find(*given)],
    )
    evidence = anchor_evidence.gather(SESSION, CopiedRows(rows), anchored.executed.get, anchored.trust)
    assert len(evidence.chain.headers) == longer + 17
    assert evidence.anchors == anchored.evidence.anchors
    many = replace(evidence, anchors=(replace(evidence.anchors[0], nodes=(bytes(7_000),)),) * longer)
    assert len(packed := pack(many)) > 32 << 20
    assert read_evidence(packed) == many


def test_session_too_long_for_proof_is_rejected_with_both_lengths(
    anchored: AnchoredSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(anchor_evidence, "HEADERS_MAX", 8)
    with pytest.raises(anchor_evidence.NotAnchoredError, match="spans 8 blocks at most, and this session needs 9"):
        anchor_evidence.gather(SESSION, CopiedRows(anchored.rows), anchored.executed.get, anchored.trust)


async def test_final_anchors_are_exported_from_the_tables_of_a_backup(
    anchored: AnchoredSession, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr("node.daemon.chain_retention.read_rows", lambda _folder: nullcontext(anchored.executed))
    for module in ("node.daemon.chain_retention", "node.sessions.onchain.verdict"):
        monkeypatch.setattr(f"{module}.law_of", lambda _terms: None)
        monkeypatch.setattr(f"{module}.genesis_trust", lambda _spec: anchored.trust)
    terms = Mock(network=NETWORK)
    monkeypatch.setattr("node.sessions.onchain.verdict.terms_in", lambda _file: terms)
    restored = LocalSessions.of(Home(tmp_path))

    async def anchors_after_backup(rows: dict[tuple[str, tuple[Any, ...]], bytes]) -> bytes | None:
        store = MemoryStore()
        await store.commit([Put("manifests", (SESSION,), b"closed"), *(Put(*name, row) for name, row in rows.items())])
        await AnchorSaver(store, tmp_path, terms).save()
        backed_up = {(table, key): row for table in TABLES async for key, row in store.scan(table)}
        return anchors_of(restored, SESSION, CopiedRows(backed_up))[0]

    anchors = await anchors_after_backup(anchored.rows)
    assert anchors is not None
    assert anchored.judged(read_evidence(anchors)).closed == anchored.judged().closed
    unclosed = {name: row for name, row in anchored.rows.items() if name[0] != OUTBOX or name[1][1] != "close"}
    assert await anchors_after_backup(unclosed) is None  # saving it now would leave out its close for ever


async def test_evidence_is_stored_in_parts_before_pruning(
    anchored: AnchoredSession, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(anchor_evidence, "PART_BYTES", 1_000)
    monkeypatch.setattr("node.daemon.chain_retention.read_rows", lambda _folder: nullcontext(anchored.executed))
    store, history = MemoryStore(), ChainRetention.__new__(ChainRetention)
    vars(history).update(_store=store, _folder=None, _trust=anchored.trust, _blocks=20, _log=EventLog("error"))
    history._unproven = FailureStreak(tmp_path, "evidence")
    calls = {key: unpack(WantedCall, row) for (table, key), row in anchored.rows.items() if table == OUTBOX}
    final = {(OUTBOX, key): pack(replace(call, name=named(0), block=call.number)) for key, call in calls.items()}
    later = {(OUTBOX, (name, "open", 0)): final[OUTBOX, (SESSION, "close", 9)] for name in (bytes(32), b"\xff" * 32)}
    await store.commit([Put(*name, row) for name, row in (anchored.rows | final | later).items()])
    assert await history._store_evidence(5)
    left = {(anchor_evidence.EVIDENCE, key): row async for key, row in store.scan(anchor_evidence.EVIDENCE)}
    assert (len(left) > 3, {key[0] for _, key in left}) == (True, {SESSION})
    evidence = anchor_evidence.gather(SESSION, CopiedRows(left), MemoryRows().get, anchored.trust)
    assert anchored.judged(evidence).closed == anchored.judged().closed
