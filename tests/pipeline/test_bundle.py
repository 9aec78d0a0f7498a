"""The verifier against forgeries: any difference from what was sealed is a fault, and chunk faults name the chunk."""

import json
import random
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.encoding import MalformedError, decode, encode
from consensus.ids import Address, Digest, Millis, NodeId
from consensus.records import pack, unpack
from consensus.signing import KeyPair
from pipeline.proofs.archive import ANCHORS, HANDOVER, RECORDS, VERSION_NAME, chunk_name, entries, header, layout
from pipeline.proofs.bundle import Fault, Verdict, verify, verify_bundle
from pipeline.proofs.handover_record import Handover, Recipient, sign_handover
from pipeline.proofs.manifest import (
    Chunk,
    Closer,
    Head,
    Incident,
    Participant,
    Role,
    Signed,
    Tail,
    consent,
    identity,
    pack_heads,
    sign,
)
from pipeline.sealing.restore import stream_bytes
from pipeline.sealing.sealed_file import HEADER_BYTES, Flags
from pipeline.stream import Stream
from tests.examples import examples
from tests.pipeline.sessions import STARTED, Made, archived, replaced, retold, seal, seed, small, terms, told
from tests.vectors import make_session
from tests.vectors.handover import handed_on
from tests.vectors.stored import vector

INTACT = small()
OTHER = small("two")
BUNDLE = archived(INTACT.parts())


def verify_bytes(data: bytes | bytearray) -> Verdict:
    return verify_bundle(memoryview(data))


def chunk_of(made: Made, name: str) -> Any:
    return next(chunk for chunk in made.chunks if chunk.name == name)


def test_intact_bundle_is_valid_and_lists_what_is_proven() -> None:
    with_chunks, without = verify_bytes(BUNDLE), verify_bytes(archived(INTACT.records()))
    assert with_chunks.faults == without.faults == ()
    assert verify(INTACT.evidence()).faults == verify(INTACT.evidence(read=None)).faults == ()
    assert with_chunks.manifest == INTACT.manifest
    assert with_chunks.bytes_checked == sum(len(data) for data in INTACT.files.values())
    assert any("has all its signed parts" in sentence for sentence in with_chunks.proven)
    assert not any("has all its signed parts" in sentence for sentence in without.proven)
    assert any("still exist" in sentence for sentence in without.not_proven)
    assert not any("still exist" in sentence for sentence in with_chunks.not_proven)


@pytest.mark.component
def test_every_flipped_byte_is_a_fault_and_names_its_chunk() -> None:
    made = seal(terms(), {Stream.VIDEO: [b"frames"], Stream.AUDIT: [b"keys"]})
    parts, changed, rng = made.parts(), bytearray(archived(made.parts())), random.Random(1)
    names = {chunk_name(chunk): chunk.name for chunk in made.chunks}
    where = {entry.name: len(entry.data) for entry in entries(memoryview(changed))}
    assert where == {name: len(data) for name, data in parts.items()}
    contents, at = dict[int, str](), 0
    for name, data in parts.items():
        contents |= dict.fromkeys(range(at + 512, at + 512 + len(data)), name)
        at += 512 + len(data) + -len(data) % 512
    for at in range(len(changed)):
        if contents.get(at) == "manifest.json" and at % 8:
            continue  # it is compared as a whole, and would take half of the test's time
        bit = 1 << rng.randrange(8)
        changed[at] ^= bit
        if at in contents:
            faults = verify_bytes(changed).faults
            assert faults, at
            if contents[at] in names:
                assert [fault.chunk for fault in faults] == [names[contents[at]]], at
        else:  # a container byte; the tests below show that `verify_bundle` reports this as a fault
            with pytest.raises(MalformedError):
                list(entries(memoryview(changed)))
        changed[at] ^= bit
    assert verify_bytes(changed).valid


@pytest.mark.component
def test_flips_in_multi_segment_chunk_name_the_chunk() -> None:
    rng = random.Random(2)
    made = seal(terms(streams=(Stream.VIDEO,)), {Stream.VIDEO: [rng.randbytes(100_000), rng.randbytes(70_000)]})
    second = made.chunks[1]
    sealed = bytearray(made.files[second.file])

    def read(chunk: Any) -> bytes | bytearray:
        return sealed if chunk == second else made.files[chunk.file]

    evidence = made.evidence(read=read)
    whole = verify(evidence)
    assert whole.valid
    for at in [*range(HEADER_BYTES), *(rng.randrange(len(sealed)) for _ in range(1000)), len(sealed) - 1]:
        sealed[at] ^= 1 << rng.randrange(8)
        (fault,) = verify(evidence).faults
        assert (fault.part, fault.chunk) == ("chunk", "video/1")
        sealed[at] = made.files[second.file][at]
    assert verify(evidence) == whole


def test_truncated_or_extended_bundle_is_invalid() -> None:
    for at in range(0, len(BUNDLE), 512):
        assert not verify_bytes(BUNDLE[:at]).valid, at
    for at in (1, 511, len(BUNDLE) - 1, len(BUNDLE) - 1025):
        assert not verify_bytes(BUNDLE[:at]).valid
    for more in (b"\0", bytes(512), bytes(1024), BUNDLE, b"garbage"):
        assert not verify_bytes(BUNDLE + more).valid
    assert not verify_bytes(BUNDLE[:-1024] + archived({"more": b"!"})).valid


@pytest.mark.parametrize("name", list(INTACT.parts()))
def test_missing_moved_duplicated_or_replaced_file_is_a_fault(name: str) -> None:
    parts = list(INTACT.parts().items())
    at = [key for key, _ in parts].index(name)
    entry = parts[at]
    without = parts[:at] + parts[at + 1 :]
    chunk = next((chunk.name for chunk in INTACT.chunks if chunk_name(chunk) == name), None)
    missing = verify_bytes(archived(without))
    assert not missing.valid
    if chunk:
        assert Fault("chunk", "missing", chunk) in missing.faults
    for index in range(len(parts)):
        assert verify_bytes(archived([*without[:index], entry, *without[index:]])).valid == (index == at)
        twice = verify_bytes(archived([*parts[:index], entry, *parts[index:]]))
        assert any(fault.reason == f"{name} is in the bundle twice" for fault in twice.faults)
    for other in range(len(parts)):
        if other != at:  # swap the two files' names
            names = [key for key, _ in parts]
            names[at], names[other] = names[other], names[at]
            swapped = verify_bytes(archived(zip(names, [data for _, data in parts], strict=True)))
            assert not swapped.valid
    for data in (b"", b"\xf6", b"\x80", b"\xa0", b"\x00", entry[1] + b"\0", entry[1][:-1]):
        assert not verify_bytes(archived([*parts[:at], (name, data), *parts[at + 1 :]])).valid, data


def test_tar_headers_must_be_canonical() -> None:
    """A header with a different owner, time, mode or number format is valid tar, but not a valid bundle."""
    raw = header("lucid-bundle", 2)
    for start, field in [
        (100, b"0000755\0"),
        (136, b"%011o\0" % 7),
        (124, b"          2\0"),
        (156, b"5"),
        (265, b"root"),
    ]:
        other = bytearray(raw)
        other[start : start + len(field)] = field
        other[148:156] = b" " * 8
        other[148:156] = b"%06o\0 " % sum(other)
        assert not verify_bytes(bytes(other) + BUNDLE[512:]).valid


def sealed_as(made: Made, name: str) -> bytes:
    return made.files[chunk_of(made, name).file]


VIDEO_2 = sealed_as(INTACT, "video/2")


@pytest.mark.parametrize(
    ("name", "data", "reason"),
    [
        ("video/1", sealed_as(INTACT, "video/0"), "the file contains video/0 instead"),
        ("video/1", sealed_as(INTACT, "audit/1"), "the file contains audit/1 instead"),
        ("audit/0", sealed_as(OTHER, "audit/0"), "the file belongs to another session"),
        ("video/2", None, "missing"),
        ("video/2", b"", f"the file has 0 bytes instead of {len(VIDEO_2)}"),
        ("video/2", VIDEO_2[:-1], f"the file has {len(VIDEO_2) - 1} bytes instead of {len(VIDEO_2)}"),
        ("video/2", VIDEO_2 + b"!", f"the file has {len(VIDEO_2) + 1} bytes instead of {len(VIDEO_2)}"),
        ("video/2", b"M" + VIDEO_2[1:], "its header was changed"),
        ("video/2", VIDEO_2[:-1] + bytes([VIDEO_2[-1] ^ 1]), "its bytes were changed"),
    ],
)
def test_wrong_chunk_file_is_named_with_reason(name: str, data: bytes | None, reason: str) -> None:
    verdict = verify(INTACT.evidence(read=lambda chunk: data if chunk.name == name else INTACT.read(chunk)))
    assert verdict.faults == (Fault("chunk", reason, name),)


def test_unreadable_chunk_is_a_fault() -> None:
    def read(chunk: Chunk) -> bytes | None:
        if chunk.name == "audit/1":
            raise OSError(5, "Input/output error")
        return INTACT.read(chunk)

    assert verify(INTACT.evidence(read=read)).faults == (
        Fault("chunk", "cannot be read: Input/output error", "audit/1"),
    )


def test_records_signed_by_another_key_are_rejected() -> None:
    stranger = replace(
        INTACT.terms, identity=KeyPair.from_seed(seed("stranger")), ephemeral=KeyPair.from_seed(seed("x"))
    )
    network, parts = INTACT.opening.network, INTACT.parts()
    for closer in Closer:
        manifest = replace(INTACT.manifest, closer=closer, complete=closer is Closer.EPHEMERAL)
        forged = replace(INTACT, terms=stranger, manifest=manifest).signed_manifest()
        assert any(
            "signature of the manifest" in fault.reason for fault in verify(INTACT.evidence(manifest=forged)).faults
        )
    heads = pack_heads([sign(head, stranger.ephemeral, network) for head in INTACT.heads])
    assert [fault.part for fault in verify(INTACT.evidence(heads=heads)).faults] == ["head 0", "head 1"]
    opening = pack(sign(INTACT.opening, stranger.identity, network))
    assert [fault.part for fault in verify(INTACT.evidence(opening=opening)).faults] == ["opening"]
    # A manifest signed in the wrong domain, and an opening passed as a manifest.
    cross = pack(Signed(pack(INTACT.manifest), INTACT.terms.ephemeral.sign("head", network, pack(INTACT.manifest))))
    assert not verify(INTACT.evidence(manifest=cross)).valid
    assert not verify(INTACT.evidence(manifest=parts["opening.cbor"], opening=parts["manifest.cbor"])).valid


def test_session_claimed_by_another_key_shows_that_signer() -> None:
    """A bundle does not bind the owner's address to an identity, so the auditor must compare the signer."""
    thief = KeyPair.from_seed(seed("thief"))
    claimed = replace(INTACT.terms, identity=thief, opening=replace(INTACT.opening, identity=NodeId(thief.public)))
    taken = told(claimed, [], INTACT.chunks, INTACT.files, gaps=INTACT.manifest.gaps)
    assert not verify(taken.evidence()).valid
    closed = told(
        claimed, [], INTACT.chunks, INTACT.files, gaps=INTACT.manifest.gaps, closer=Closer.IDENTITY, complete=False
    )
    verdict = verify(closed.evidence())
    assert verdict.valid
    assert verdict.opening
    assert verdict.opening.session == INTACT.opening.session
    assert verdict.opening.identity != INTACT.opening.identity
    with_heads = told(claimed, INTACT.heads, INTACT.chunks, INTACT.files, gaps=INTACT.manifest.gaps)
    owners = pack_heads([sign(head, INTACT.terms.ephemeral, INTACT.opening.network) for head in INTACT.heads])
    assert not verify(with_heads.evidence(heads=owners)).valid


VIDEO_LAST, AUDIT_LAST = chunk_of(INTACT, "video/2"), chunk_of(INTACT, "audit/2")
SECOND = replace(INTACT.heads[1], leaves=INTACT.heads[1].leaves[:-1])
STRANGE = Participant(Role.CLIENT, INTACT.terms.ephemeral.public, bytes(64))


@pytest.mark.parametrize(
    ("lie", "part", "reason"),
    [
        # Inconsistent records with valid signatures by the owner.
        (partial(retold, opening=replace(INTACT.opening, uuid=bytes(16))), "opening", "session ID does not match"),
        (
            partial(retold, opening=replace(INTACT.opening, owner=Address(bytes(20)))),
            "opening",
            "session ID does not match",
        ),
        (partial(retold, opening=replace(INTACT.opening, streams=(Stream.VIDEO,))), "listing", "does not have"),
        (
            partial(retold, opening=replace(INTACT.opening, streams=(Stream.AUDIT, Stream.VIDEO))),
            "opening",
            "out of order",
        ),
        (partial(retold, opening=replace(INTACT.opening, streams=())), "opening", "streams is empty"),
        (partial(retold, opening=replace(INTACT.opening, started=Millis(STARTED + 2))), "head 0", "does not follow"),
        (partial(retold, session=OTHER.opening.session), "manifest", "another session"),
        (partial(retold, opening=OTHER.opening), "manifest", "does not match"),
        (partial(retold, root=OTHER.manifest.root), "listing", "Merkle root"),
        (partial(retold, chunk_count=5), "listing", "Merkle root"),
        (partial(retold, listing=OTHER.manifest.listing), "listing", "does not match the signed manifest"),
        (partial(retold, last_head=INTACT.heads[0].previous), "heads", "the last head"),
        (partial(retold, heads=INTACT.heads[:1]), "heads", "do not cover every chunk"),
        (partial(retold, heads=()), "heads", "do not cover every chunk"),
        (partial(retold, heads=INTACT.heads[::-1]), "head 0", "out of order"),
        (partial(retold, heads=[INTACT.heads[0], INTACT.heads[0], INTACT.heads[1]]), "head 1", "out of order"),
        (partial(retold, heads=[INTACT.heads[0], replace(INTACT.heads[1], at=Millis(STARTED))]), "head 1", "follow"),
        (partial(retold, heads=[INTACT.heads[0], SECOND]), "heads", "do not cover every chunk"),
        (partial(retold, heads=OTHER.heads), "head 0", "missing from the listing"),
        (partial(retold, closer=Closer.IDENTITY), "manifest", "not closed with the recorder's ephemeral key"),
        (partial(retold, chunks=INTACT.chunks[:-1]), "listing", "does not end with its last"),
        (partial(retold, chunks=INTACT.chunks[:-1], complete=False), "listing", "does not end with its last"),
        (partial(retold, chunks=INTACT.chunks[:3], complete=False), "listing", "does not end with its last"),
        (partial(retold, chunks=INTACT.chunks[1:]), "listing", "missing or duplicate chunk"),
        (partial(retold, chunks=INTACT.chunks[:1] * 2 + INTACT.chunks[1:]), "listing", "missing or duplicate chunk"),
        (partial(retold, chunks=INTACT.chunks[3:] + INTACT.chunks[:3]), "listing", "not in order"),
        (partial(replaced, name="video/2", flags=int(Flags.RAW)), "listing", "does not end with its last"),
        (partial(replaced, name="video/1", flags=int(Flags.RAW | Flags.LAST)), "listing", "does not end with its last"),
        (partial(replaced, name="video/1", gaps=2), "listing", "gaps of the video"),
        (partial(retold, gaps=INTACT.manifest.gaps[:1]), "listing", "gaps of the audit"),
        (partial(retold, incidents=(Incident(Millis(1), True, "burnt"),)), "incident", "burnt"),
        (partial(retold, participants=(STRANGE,)), "manifest", "client's signature"),
    ],
)
def test_inconsistent_signed_record_is_a_fault_of_its_part(lie: Callable[[Made], Made], part: str, reason: str) -> None:
    faults = verify(lie(INTACT).evidence()).faults
    assert any(fault.part == part and reason in fault.reason for fault in faults), faults


@pytest.mark.parametrize(
    "lie",
    [
        {"size": 1000},
        {"plain": 901},
        {"flags": 0},
        {"gaps": 1},
        {"segments": Digest(bytes(31) + b"\x01")},
        {"file": chunk_of(INTACT, "audit/0").file},
    ],
)
def test_wrong_listing_entry_names_its_chunk(lie: dict[str, Any]) -> None:
    faults = verify(replaced(INTACT, "video/0", **lie).evidence()).faults
    assert "video/0" in {fault.chunk for fault in faults}


def test_head_attesting_missing_bytes_names_the_chunk() -> None:
    """This happens if the journal is truncated between the recorder's crash and recovery."""
    for tail, held in [
        (Tail(Stream.VIDEO, 2, VIDEO_LAST.plain + 1, Digest(bytes(32))), VIDEO_LAST.plain),
        (Tail(Stream.VIDEO, 3, 1, Digest(bytes(32))), 0),
    ]:
        made = retold(INTACT, heads=[INTACT.heads[0], replace(INTACT.heads[1], tails=(tail,))])
        name = f"video/{tail.index}"
        reason = f"head 1 attests {tail.size} bytes of {name}, which has only {held}"
        assert verify(made.evidence()).faults == (Fault("head 1", reason, name),)


def test_dropped_added_or_reordered_head_is_a_fault() -> None:
    network, key = INTACT.opening.network, INTACT.terms.ephemeral
    signed = [sign(head, key, network) for head in INTACT.heads]
    more = Head(INTACT.opening.session, 2, Millis(STARTED + 3), identity(INTACT.heads[1], network), (), ())
    for heads in (signed[:1], signed[1:], [*signed, sign(more, key, network)], signed[::-1], [signed[0]] * 2, []):
        assert not verify(INTACT.evidence(heads=pack_heads(heads))).valid


def test_session_closed_by_identity_key_is_valid_but_incomplete() -> None:
    made = retold(INTACT, heads=INTACT.heads[:1], complete=False, closer=Closer.IDENTITY)
    verdict = verify(made.evidence())
    assert verdict.valid
    assert verdict.manifest
    assert not verdict.manifest.complete
    flipped = replace(made.manifest, complete=True)
    assert not verify(INTACT.evidence(manifest=replace(made, manifest=flipped).signed_manifest())).valid
    network = made.opening.network
    kept = sign(made.manifest, made.terms.identity, network).signature
    assert not verify(made.evidence(manifest=pack(Signed(pack(flipped), kept)))).valid


def test_participant_consent_is_verified() -> None:
    client, opening = KeyPair.from_seed(seed("client")), INTACT.opening
    statement = consent(opening.session, opening.policy, opening.started)
    signature = client.sign("consent", opening.network, statement)
    consented = partial(retold, INTACT)
    assert verify(consented(participants=(Participant(Role.CLIENT, client.public, signature),)).evidence()).valid
    other = Participant(Role.OBSERVER, INTACT.terms.identity.public, signature)
    assert not verify(consented(participants=(other,)).evidence()).valid


def test_json_rendering_and_proofs_must_match_signed_records() -> None:
    parts = INTACT.parts()
    for name, data in [
        ("manifest.json", parts["manifest.json"].replace(b"true", b"false")),
        ("manifest.json", parts["manifest.json"].replace(b" ", b"", 1)),
        ("manifest.json", OTHER.parts()["manifest.json"]),
        ("proofs.cbor", OTHER.parts()["proofs.cbor"]),
        ("proofs.cbor", encode(None)),
        ("proofs.cbor", encode([])),
    ]:
        faults = verify_bytes(archived(parts | {name: data})).faults
        assert [fault.part for fault in faults] == [name.removesuffix(".cbor")]


def test_record_from_another_session_is_a_fault() -> None:
    for name in RECORDS:
        for source in (OTHER, retold(INTACT, ended=Millis(STARTED + 5), gaps=())):
            if source.parts()[name] != INTACT.parts()[name]:
                assert not verify_bytes(archived(INTACT.parts() | {name: source.parts()[name]})).valid, name


def test_unknown_or_mismatched_layout_version_is_explained() -> None:
    (fault,) = verify_bytes(archived(INTACT.parts() | {VERSION_NAME: b"3\n"})).faults
    assert "use a newer version" in fault.reason
    (fault,) = verify_bytes(archived(INTACT.parts() | {VERSION_NAME: b"2\n"})).faults
    assert fault.reason == "anchors.cbor is missing from the bundle"
    (fault,) = verify_bytes(archived({"readme.txt": b"hello"})).faults
    assert "lucid-bundle is missing" in fault.reason


@given(st.binary(max_size=2000), st.integers(0, 4))
def test_verifier_never_raises_on_arbitrary_bytes(data: bytes, offset: int) -> None:
    assert not verify_bytes(data).valid
    fields = ("opening", "heads", "listing", "manifest", "rendered")
    assert not verify(INTACT.evidence(**{fields[offset]: data})).valid


values = st.recursive(
    st.integers(-(2**63), 2**64 - 1) | st.binary(max_size=70) | st.text(max_size=10) | st.booleans() | st.none(),
    lambda inner: (
        st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=6) | st.integers(0, 9), inner, max_size=4)
    ),
    max_leaves=12,
)
Part = tuple[str, bytes]


@settings(max_examples=examples(120))
@given(st.data())
def test_verifier_never_raises_on_mutated_records(data: st.DataObject) -> None:
    """Replace one field with a value of any type, keeping the encoding canonical."""
    parts = INTACT.parts()
    name = data.draw(st.sampled_from([name for name in RECORDS if name.endswith(".cbor")]))
    value = decode(parts[name])
    signed = isinstance(value, dict) and "body" in value
    if signed:
        assert isinstance(value, dict)
        assert isinstance(value["body"], bytes)
        record: Any = decode(value["body"])
    else:
        record = value
    at = record
    while isinstance(at, (dict, list)) and at:
        key = data.draw(st.sampled_from(list(at) if isinstance(at, dict) else list(range(len(at)))))
        if data.draw(st.booleans()) or not isinstance(at[key], (dict, list)):
            at[key] = data.draw(values)
            break
        at = at[key]
    key_pair = INTACT.terms.identity if name == "opening.cbor" else INTACT.terms.ephemeral
    label = name.removesuffix(".cbor")
    changed = encode(record)
    if signed:
        signature = key_pair.sign(label, INTACT.opening.network, changed)
        changed = encode({"v": 1, "body": changed, "signature": signature})
    verdict = verify_bytes(archived(parts | {name: changed}))
    assert verdict.valid == (changed == parts[name])


@settings(max_examples=examples(100))
@given(st.data())
def test_verifier_never_raises_on_damaged_bundle(data: st.DataObject) -> None:
    damaged = bytearray(BUNDLE)
    for _ in range(data.draw(st.integers(1, 4))):
        start = data.draw(st.integers(0, len(damaged)))
        stop = start + data.draw(st.sampled_from([0, 1, 7, 512, 1024]))
        damaged[start:stop] = data.draw(st.binary(max_size=16) | st.sampled_from([bytes(512), BUNDLE[:512], BUNDLE]))
    assert verify_bytes(damaged).valid == (damaged == BUNDLE)


VALID_HANDOVER = Handover(INTACT.opening.session, (Recipient(b"r" * 32, 0, 0, b"", b"sealed"),))


def with_handover(handover: bytes, *, anchors: bytes | None = None, version: bytes | None = None) -> bytes:
    """Return the bundle with a handover, and optionally anchors, after its records."""
    parts = INTACT.parts()
    added = ({} if anchors is None else {ANCHORS: anchors}) | {HANDOVER: handover}
    records = {name: parts.pop(name) for name in (VERSION_NAME, *RECORDS)}
    return archived(records | {VERSION_NAME: version or layout(list(added))} | added | parts)


@pytest.mark.component
def test_handover_is_reported_and_any_change_is_a_fault() -> None:
    signed = sign_handover(VALID_HANDOVER, INTACT.terms.identity, INTACT.opening)
    assert verify_bytes(with_handover(signed)).handover == VALID_HANDOVER
    for anchors in (None, b"anchors"):
        verdict = verify_bytes(with_handover(signed, anchors=anchors))
        assert (verdict.faults, verdict.handover, verdict.anchors) == ((), VALID_HANDOVER, anchors)
    assert verify_bytes(BUNDLE).handover is None
    for at in range(len(signed)):
        changed = bytearray(signed)
        changed[at] ^= 1
        assert not verify_bytes(with_handover(bytes(changed))).valid


def test_handover_must_be_signed_by_owner_for_this_session() -> None:
    forged = sign_handover(VALID_HANDOVER, INTACT.terms.ephemeral, INTACT.opening)
    other = sign_handover(replace(VALID_HANDOVER, session=OTHER.opening.session), INTACT.terms.identity, INTACT.opening)
    nobody = sign_handover(replace(VALID_HANDOVER, recipients=()), INTACT.terms.identity, INTACT.opening)
    for handover in (forged, other, nobody, b""):
        (fault,) = verify_bytes(with_handover(handover)).faults
        assert fault.part == HANDOVER


def test_optional_files_must_match_the_layout() -> None:
    signed = sign_handover(VALID_HANDOVER, INTACT.terms.identity, INTACT.opening)
    assert [layout(added) for added in ([], [ANCHORS])] == [b"1\n", b"2\n"], "as released"
    for version in (b"1\n", b"2\n", layout([ANCHORS, HANDOVER]), b"3\n", b"3\nanchors.cbor\n", b"3\nhandover.cbor\n\n"):
        assert not verify_bytes(with_handover(signed, version=version)).valid
    (fault,) = verify_bytes(with_handover(signed, version=b"3\nhandover.cbor\nweather.cbor\n")).faults
    assert "use a newer version" in fault.reason


VECTORS = Path(__file__).parents[1] / "vectors"


@pytest.mark.parametrize("golden", ["session_v1", "session_v2"])
def test_golden_sessions_verify_and_decrypt(golden: str) -> None:
    expected = json.loads((VECTORS / golden / "session.json").read_text())
    bundle = (VECTORS / golden / "bundle.tar").read_bytes()
    assert blake3(bundle).hexdigest() == expected["bundle"]
    verdict = verify_bytes(bundle)
    assert verdict.faults == ()
    assert verdict.opening
    assert verdict.manifest
    assert verdict.manifest.root.hex() == expected["root"]
    assert verdict.manifest.heads == expected["heads"]
    assert [chunk.name for chunk in verdict.chunks] == expected["chunks"]
    assert (verdict.opening.session.hex(), verdict.opening.identity.hex()) == (expected["session"], expected["signer"])
    held = {entry.name: entry.data for entry in entries(memoryview(bundle))}
    for stream in verdict.opening.streams:
        plain = stream_bytes(
            verdict.opening,
            verdict.chunks,
            stream,
            bytes.fromhex(expected["secret"]),
            lambda chunk: held[chunk_name(chunk)],
        )
        assert blake3(b"".join(plain)).hexdigest() == expected["plain"][stream.name.lower()]


def test_golden_bundle_of_layout_3_verifies() -> None:
    stored = vector("handover_v1")
    bundle = handed_on(bytes.fromhex(stored["handover"]))
    assert blake3(bundle).hexdigest() == stored["bundle"]
    verdict = verify_bytes(bundle)
    assert (verdict.faults, verdict.with_chunks) == ((), True)
    assert verdict.handover


def test_segment_root_of_version_1_chunk_is_checked() -> None:
    bundle = (VECTORS / "session_v1" / "bundle.tar").read_bytes()
    verdict, held = verify_bytes(bundle), {entry.name: bytes(entry.data) for entry in entries(memoryview(bundle))}
    assert verdict.manifest
    heads = tuple(unpack(Head, head.body) for head in verdict.heads)
    files = {chunk.file: held[chunk_name(chunk)] for chunk in verdict.chunks}
    made = Made(make_session.golden_terms(), heads, verdict.chunks, verdict.manifest, files)
    assert verify(made.evidence()).faults == ()
    lie = replaced(made, "video/1", segments=Digest(bytes(32)))
    assert verify(lie.evidence()).faults == (Fault("chunk", "its segment root does not match the listing", "video/1"),)
