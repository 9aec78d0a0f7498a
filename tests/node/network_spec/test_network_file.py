"""Network files: one encoding, one author, bounds checked by every reader, and an ID derived from the genesis."""

import textwrap
from base64 import b32decode
from dataclasses import fields, replace
from typing import Any

import cbor2
import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st
from nacl.signing import VerifyKey

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.params import LeaderRule
from consensus.records import pack
from consensus.replicas.terms import StorageTerms
from node.network_spec.network_file import (
    FILE_BYTES_MAX,
    TIMINGS,
    BootstrapNode,
    Carrier,
    Genesis,
    Mode,
    PayingTerms,
    Timing,
    network_id,
    newer,
    open_terms,
    payouts_of,
    qr_text,
    read_file,
    seal_terms,
    write_file,
)
from pipeline.proofs.manifest import Signed
from tests.node.network_spec.networks import AUTHOR, DEVNET, GENESIS, ME, PAYOUTS, STRANGER, TERMS, A, read
from tests.vectors.make import ONION
from tests.vectors.stored import vector

TEXT = write_file(seal_terms(TERMS, AUTHOR), ["for people"])


@pytest.mark.parametrize("entry", vector("network_v1")["files"], ids=lambda entry: entry["terms"]["genesis"]["name"])
def test_version_1_files_still_parse(entry: dict[str, Any]) -> None:
    """Check the ID and signature independently, with another CBOR decoder and PyNaCl's own verifier."""
    terms = read(entry["text"])
    genesis, body = bytes.fromhex(entry["genesis"]), bytes.fromhex(entry["body"])
    assert terms.network.hex() == entry["network"] == blake3(b"lucid/genesis/v1" + bytes(32) + genesis).hexdigest()
    letters = "".join(line for line in entry["text"].splitlines()[1:] if not line.startswith("#"))
    outer = cbor2.loads(b32decode(letters + "=" * (-len(letters) % 8)))
    assert outer["body"] == body == pack(terms)
    signed = b"lucid/network/v1" + terms.network + body
    VerifyKey(bytes.fromhex(vector("network_v1")["author"])).verify(signed, outer["signature"])
    inner = cbor2.loads(body)
    assert cbor2.dumps(inner["genesis"], canonical=True) == genesis
    assert inner["genesis"]["timing"] == entry["terms"]["genesis"]["timing"]


def test_bootstrap_update_keeps_the_id_and_is_ordered_by_sequence() -> None:
    later = replace(TERMS, sequence=2, bootstrap=())
    assert read(write_file(seal_terms(later, AUTHOR), [])) == later
    assert later.network == TERMS.network
    assert (newer(later, TERMS), newer(TERMS, later), newer(TERMS, TERMS)) == (True, False, False)
    other = replace(later, genesis=replace(GENESIS, name="other"))
    assert not newer(other, TERMS)


@pytest.mark.parametrize("name", [field.name for field in fields(Genesis)])
def test_every_genesis_field_affects_the_id(name: str) -> None:
    other: dict[str, object] = {
        "name": "tesu",
        "mode": Mode.SANDBOX,
        "author": NodeId(STRANGER.public),
        "created": 6,
        "timing": replace(GENESIS.timing, window_days=31),
        "leader_rule": LeaderRule.BANDS,
        "founders": (ME, NodeId(STRANGER.public)),
        "admission_bits": 11,
        "carrier": Carrier.LOOPBACK,
        "rules": 2,
    }
    assert network_id(replace(GENESIS, **{name: other[name]})) != network_id(GENESIS)  # type: ignore[arg-type]


def test_only_the_author_signs() -> None:
    with pytest.raises(MalformedError, match="only the author"):
        seal_terms(TERMS, STRANGER)
    signed = seal_terms(TERMS, AUTHOR)
    for other in (
        STRANGER.sign("network", TERMS.network, signed.body),
        AUTHOR.sign("entry", TERMS.network, signed.body),
        AUTHOR.sign("network", network_id(DEVNET), signed.body),
    ):
        with pytest.raises(MalformedError, match="signature"):
            open_terms(Signed(signed.body, other))


def timing(**changes: int) -> Timing:
    return replace(TIMINGS[Mode.MAINNET], **changes)


BROKEN = [
    (replace(GENESIS, name="Test"), "name"),
    (replace(GENESIS, name="-a"), "name"),
    (replace(GENESIS, name=""), "name"),
    (replace(GENESIS, name="a\x1b[2J"), "name"),
    (replace(GENESIS, founders=()), "founder"),
    (replace(GENESIS, founders=(ME, ME)), "twice"),
    (replace(GENESIS, carrier=Carrier.LOOPBACK), "only a devnet"),
    (replace(GENESIS, timing=timing(rank_ms=2_999)), "rank_ms"),
    (replace(GENESIS, timing=timing(rank_ms=7_500)), "six times"),
    (replace(GENESIS, timing=timing(vote_ms=80_000)), "two thirds"),
    (replace(GENESIS, timing=timing(era_hours=721)), "an era must not be longer"),
    (replace(GENESIS, timing=timing(hour_slots=2)), "hour_slots"),
    (replace(GENESIS, timing=timing(window_days=0)), "window_days"),
    (replace(GENESIS, admission_bits=33), "admission_bits"),
]


@pytest.mark.parametrize(("genesis", "part"), BROKEN)
def test_parameters_out_of_bounds_are_refused_by_writer_and_reader(genesis: Genesis, part: str) -> None:
    terms = replace(TERMS, genesis=genesis)
    with pytest.raises(MalformedError, match=part):
        seal_terms(terms, AUTHOR)
    try:
        body = pack(terms)
    except MalformedError:
        return  # it cannot even be encoded
    with pytest.raises(MalformedError, match=part):
        open_terms(Signed(body, AUTHOR.sign("network", terms.network, body)))


def test_defaults_of_each_mode_are_within_bounds() -> None:
    for mode, usual in TIMINGS.items():
        seal_terms(replace(TERMS, genesis=replace(GENESIS, mode=mode, timing=usual)), AUTHOR)


@pytest.mark.parametrize(
    ("genesis", "address", "part"),
    [
        (GENESIS, "/ip4/127.0.0.1/tcp/4001", "not an onion address"),
        (GENESIS, "/ip4/203.0.113.7/tcp/4001", "not an onion address"),
        (GENESIS, "/dns/example.org/tcp/4001", "not an onion address"),
        (GENESIS, ONION.replace("4001", "65536"), "not an onion address"),
        (GENESIS, ONION.replace("pg6", "pg7"), "mistyped"),
        (DEVNET, ONION, "not a loopback address"),
        (DEVNET, "/ip4/127.0.0.2/tcp/4001", "not a loopback address"),
        (DEVNET, "/ip4/127.0.0.1/tcp/0", "not a loopback address"),
    ],
)
def test_address_that_bypasses_the_transport_is_rejected(genesis: Genesis, address: str, part: str) -> None:
    terms = replace(TERMS, genesis=genesis, bootstrap=(BootstrapNode(ME, (address,)),))
    with pytest.raises(MalformedError, match=part):
        seal_terms(terms, AUTHOR)


def test_a_bootstrap_node_is_listed_once_and_has_an_address() -> None:
    node = TERMS.bootstrap[0]
    for wrong in ((node, node), (BootstrapNode(ME, ()),)):
        with pytest.raises(MalformedError):
            seal_terms(replace(TERMS, bootstrap=wrong), AUTHOR)


def test_comments_are_ignored() -> None:
    lines = TEXT.splitlines()
    lied = [lines[0], "# id 00000000", *lines[2:], "", "  # AAAA", ""]
    assert read("\r\n".join(lied)) == TERMS
    assert read(qr_text(read_file(TEXT))) == TERMS


def test_file_survives_email_quoting_and_wrapping() -> None:
    """The file is quoted, surrounded by other text, and wrapped at 72 characters."""
    signed = seal_terms(TERMS, AUTHOR)
    text = write_file(
        signed, ["these words go on for so long that a mail breaks them, here and there, at its width, 14:00 UTC"]
    )
    rows = [row for line in text.splitlines() for row in textwrap.wrap(line, 72, break_long_words=False)]
    mail = ["Hello,", "here is the file:", "", *(f"> {row}" for row in rows), ">", "-- ", "Ann"]
    assert rows[2].endswith("UTC")
    assert read("\r\n".join(mail)) == TERMS
    assert read(f" {qr_text(signed)[:50]}\n{qr_text(signed)[50:]}\n") == TERMS
    assert read(qr_text(signed).lower()) == TERMS


@given(st.integers(0, len(TEXT) - 1), st.characters(codec="ascii"))
def test_any_one_character_changed_is_refused_or_changes_nothing(at: int, other: str) -> None:
    changed = TEXT[:at] + other + TEXT[at + 1 :]
    try:
        assert read(changed) == TERMS
    except MalformedError:
        assert changed != TEXT


@given(st.one_of(st.text(), st.binary().map(lambda data: TEXT.splitlines()[0] + "\n" + data.decode("latin-1"))))
def test_arbitrary_text_is_rejected(text: str) -> None:
    with pytest.raises(MalformedError):
        read(text)


@given(st.data())
def test_mutated_and_resigned_body_is_rejected_or_valid(data: st.DataObject) -> None:
    """Even the author is not trusted to write a valid file: anything that opens must also round-trip."""
    body = bytearray(seal_terms(TERMS, AUTHOR).body)
    for _ in range(data.draw(st.integers(1, 4))):
        at = data.draw(st.integers(0, len(body) - 1))
        body[at : at + data.draw(st.integers(0, 3))] = data.draw(st.binary(max_size=3))
        if not body:
            break
    signature = AUTHOR.sign("network", TERMS.network, bytes(body))
    try:
        terms = open_terms(Signed(bytes(body), signature))
    except MalformedError:
        return
    assert open_terms(seal_terms(terms, AUTHOR)) == terms


def test_oversized_file_is_rejected_before_decoding() -> None:
    with pytest.raises(MalformedError, match="at most"):
        read_file(TEXT + "\n" * FILE_BYTES_MAX)


def test_newer_file_adds_payouts_and_keeps_the_network_id() -> None:
    later = PayingTerms(GENESIS, 2, Millis(6), TERMS.bootstrap, PAYOUTS)
    read_again = read(write_file(seal_terms(later, AUTHOR), []))
    assert read_again == later
    assert payouts_of(read_again) == PAYOUTS
    assert newer(read_again, TERMS)
    assert payouts_of(read(TEXT)) is None


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        ({"usdt": bytes(20)}, "no usdt"),
        ({"compliance": bytes(20)}, "no compliance key"),
        ({"signers": (A[5], A[5], A[6])}, "three distinct signers"),
        ({"router": PAYOUTS.treasury}, "the same account"),
    ],
)
def test_payouts_that_would_lose_money_are_refused(change: dict[str, Any], complaint: str) -> None:
    with pytest.raises(MalformedError, match=complaint):
        seal_terms(PayingTerms(GENESIS, 2, Millis(6), TERMS.bootstrap, replace(PAYOUTS, **change)), AUTHOR)


def test_storage_terms_match_their_vector_and_keep_the_network_id() -> None:
    terms = replace(TERMS, storage=StorageTerms(5, 17_520, 336))
    text = write_file(seal_terms(terms, AUTHOR), [])
    assert vector("network_v4")["network"] == {"id": TERMS.network.hex(), "file": text}
    assert open_terms(read_file(text)) == terms
    with pytest.raises(MalformedError, match="later release"):
        read_file(text.replace("network 4", "network 6"))


def test_adoption_of_rules_4_matches_its_vector_and_keeps_the_network_id() -> None:
    terms = replace(TERMS, adoption_era=2, adoption_3_era=2, adoption_4_era=3)
    text = write_file(seal_terms(terms, AUTHOR), [])
    assert vector("network_v5")["network"] == {"id": TERMS.network.hex(), "file": text}
    assert (text.splitlines()[0], open_terms(read_file(text)).rules_4_era) == ("lucid-network 5", 3)


@pytest.mark.parametrize(
    ("first", "eras", "complaint"),
    [(4, (0, 0, 3), "started with rules 4"), (2, (0, 0, 3), "4 before rules 3"), (1, (2, 4, 3), "4 before rules 3")],
)
def test_rules_4_come_after_rules_3(first: int, eras: tuple[int, int, int], complaint: str) -> None:
    dates = dict(zip(("adoption_era", "adoption_3_era", "adoption_4_era"), eras, strict=True))
    with pytest.raises(MalformedError, match=complaint):
        seal_terms(replace(TERMS, genesis=replace(GENESIS, rules=first), **dates), AUTHOR)


@pytest.mark.parametrize("storage", [StorageTerms(5, 0), StorageTerms(5, 719), StorageTerms(5, 720, 1 << 32)])
def test_lease_out_of_bounds_is_refused(storage: StorageTerms) -> None:
    with pytest.raises(MalformedError, match="a lease must"):
        seal_terms(replace(TERMS, storage=storage), AUTHOR)
