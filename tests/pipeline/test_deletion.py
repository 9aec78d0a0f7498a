"""The signed deletion record: readable without keys, and valid only if the session's signer signed it."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, NodeId, SessionId
from consensus.records import pack, unpack
from consensus.signing import KeyPair
from pipeline.proofs.bundle import Verdict, with_deletion
from pipeline.proofs.deletion import Cause, Deletion, deletion_to_json, read_deletion, sign_deletion, verify_deletion
from pipeline.proofs.manifest import Closer, Manifest, identity
from tests.examples import examples
from tests.pipeline.sessions import terms

OF = terms()
OPENING = OF.opening
NONE = Digest(bytes(32))
MANIFEST = Manifest(OPENING.session, NONE, Millis(9), True, "", Closer.EPHEMERAL, 3, NONE, NONE, 0, NONE, (), (), ())
DELETION = Deletion(
    OPENING.session,
    identity(MANIFEST, OPENING.network),
    NodeId(OF.identity.public),
    Millis(1_700_000_000_000),
    Cause.RETENTION,
    "older than 90 days",
    3,
    12_000_000,
)
SIGNED = sign_deletion(DELETION, OF.identity, OPENING)


def test_encoding_matches_version_1() -> None:
    one = Deletion(SessionId(b"s" * 32), Digest(b"m" * 32), NodeId(b"n" * 32), Millis(1), Cause.OWNER, "é", 2, 3)
    assert pack(one).hex() == (
        "a9"
         "6176" + "01"
        + "626174" + "01"
        + "626279" + "5820" + "6e" * 32
        + "6473697a65" + "03"
        + "656361757365" + "00"
        + "666368756e6b73" + "02"
        + "66726561736f6e" + "62c3a9"
        + "6773657373696f6e" + "5820" + "73" * 32
        + "686d616e6966657374" + "5820" + "6d" * 32
    )  # fmt: skip


def test_deletion_by_session_signer_is_accepted_and_reported() -> None:
    assert verify_deletion(SIGNED, OPENING, MANIFEST) == DELETION
    verdict = with_deletion(Verdict((), OPENING, MANIFEST), SIGNED)
    assert (verdict.valid, verdict.deletion) == (True, DELETION)
    assert verdict.not_proven[0] == "what was recorded: the recording was deleted"
    assert deletion_to_json(DELETION)["cause"] == "retention"


@pytest.mark.parametrize(
    ("signed", "reason"),
    [
        (sign_deletion(DELETION, KeyPair.from_seed(bytes(32)), OPENING), "signer did not sign"),
        (sign_deletion(replace(DELETION, by=NodeId(bytes(32))), OF.identity, OPENING), "signer did not sign"),
        (
            sign_deletion(replace(DELETION, session=SessionId(bytes(32))), OF.identity, OPENING),
            "another session or manifest",
        ),
        (
            sign_deletion(replace(DELETION, manifest=Digest(bytes(32))), OF.identity, OPENING),
            "another session or manifest",
        ),
        (b"", "."),
    ],
)
def test_deletion_by_other_signer_or_for_other_session_is_a_fault(signed: bytes, reason: str) -> None:
    with pytest.raises(MalformedError, match=reason):
        verify_deletion(signed, OPENING, MANIFEST)
    verdict = with_deletion(Verdict((), OPENING, MANIFEST), signed)
    assert ([fault.part for fault in verdict.faults], verdict.deletion) == (["deletion"], None)


@settings(max_examples=examples(200))
@given(st.integers(0, len(SIGNED) - 1), st.integers(1, 255))
def test_changing_any_byte_invalidates_record(at: int, by: int) -> None:
    changed = bytearray(SIGNED)
    changed[at] ^= by
    with pytest.raises(MalformedError):
        verify_deletion(bytes(changed), OPENING, MANIFEST)


def test_reading_needs_no_key() -> None:
    assert read_deletion(SIGNED) == DELETION == unpack(Deletion, pack(DELETION))
