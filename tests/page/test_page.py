"""The auditor's page gives exactly the same results as `lucid-node verify`, for golden, packed and anchored bundles."""

import random
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.encoding import MalformedError, decode
from consensus.history.proof import HEADER_ALONE, InvalidProofError, TrustPoint, check, read_proof
from consensus.ids import Millis
from consensus.records import pack, unpack
from consensus.signing import KeyPair, verify_as_is
from node.chain.evidence import LATE, read_evidence
from node.home.data_directory import Home
from node.network_spec.membership import load
from node.network_spec.network_file import qr_text, read_file
from node.sessions.export.verification import verify_session_or_bundle
from node.sessions.local import LocalSessions
from pipeline.proofs.archive import ANCHORS, DELETION, VERSION_NAME, entries, layout
from pipeline.proofs.bundle import verify_bundle
from pipeline.proofs.deletion import Cause, Deletion, sign_deletion
from pipeline.proofs.manifest import Closer, Participant, Role, consent, identity
from pipeline.proofs.policy import Policy, policy_digest, policy_incidents, sign_policy
from tests.page.build import PAGE, build_page
from tests.page.verifiers import SOUND, call_page, changed_field, verify_with_both
from tests.pipeline.packagings import readable, refused
from tests.pipeline.sessions import STARTED, Made, archived, retold
from tests.vectors.handover import handed_on
from tests.vectors.stored import FOLDER, vector

pytestmark = pytest.mark.component

NETWORK = SOUND.opening.network
BUNDLE = archived(SOUND.parts())


def hosted() -> Made:
    """Return a session with a guest and a policy."""
    policy = unpack(Policy, bytes.fromhex(vector("policy_v1")["body"]))
    opening = replace(SOUND.opening, policy=policy_digest(policy, NETWORK))
    incidents = policy_incidents(sign_policy(policy, SOUND.terms.identity, NETWORK), Millis(STARTED))
    guest = KeyPair.from_seed(bytes(32))
    signature = guest.sign("consent", NETWORK, consent(opening.session, opening.policy, opening.started))
    there = Participant(Role.CLIENT, guest.public, signature)
    return retold(SOUND, opening=opening, incidents=tuple(incidents), participants=(there,))


HOSTED = hosted()


def deleted() -> bytes:
    """Return the bundle of the hosted session after its owner has deleted it."""
    name, by = identity(HOSTED.manifest, NETWORK), HOSTED.opening.identity
    deletion = Deletion(HOSTED.opening.session, name, by, Millis(STARTED), Cause.OWNER, "asked for", 6, 10_000)
    more = {DELETION: sign_deletion(deletion, SOUND.terms.identity, HOSTED.opening)}
    return archived(HOSTED.records() | {VERSION_NAME: layout([DELETION])} | more)


@pytest.fixture
def home(tmp_path: Path) -> Home:
    return Home(tmp_path)


def test_golden_bundles_get_same_verdict_as_cli(home: Home) -> None:
    golden = [(FOLDER / name / "bundle.tar").read_bytes() for name in ("session_v1", "session_v2", "anchored_v1")]
    given = handed_on(bytes.fromhex(vector("handover_v1")["handover"]))
    for verdict in verify_with_both(
        [*golden, given, BUNDLE, archived(SOUND.records()), archived(HOSTED.parts()), deleted()], home
    ):
        assert verdict["valid"]
        assert verdict["proven"]


@pytest.mark.parametrize(
    "saved",
    [
        lambda text: b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode(),
        lambda text: text.encode("utf-16"),
        lambda text: text.encode("utf-16-be"),
        lambda text: ("Hello,\n\n" + text.replace("\n", "\n> ") + "\nGreetings").encode(),
        lambda text: qr_text(read_file(text)).lower().encode(),
    ],
    ids=["Windows", "UTF-16", "UTF-16 without a mark", "a mail", "a QR code"],
)
def test_network_file_is_read_in_any_encoding_or_wrapping(saved: Callable[[str], bytes]) -> None:
    folder = FOLDER / "anchored_v1"
    file = saved((folder / "network").read_text())
    (verdict,) = call_page("verify", [((folder / "bundle.tar").read_bytes(), file)])
    assert verdict["anchored"] == "final"


def test_signature_verification_matches_ed25519_vectors() -> None:
    of = vector("ed25519")
    signed = [*of["signatures"], *of["edges"]]
    questions = [[bytes.fromhex(one[name]) for name in ("public", "signature", "message")] for one in signed]
    assert call_page("isSigned", questions) == [one.get("accepted", True) for one in signed]


def test_packed_bundles_get_same_verdict_as_cli(home: Home, tmp_path: Path) -> None:
    packed = [file for file, _ in readable(SOUND.parts(), tmp_path).values()]
    assert all(verdict["valid"] for verdict in verify_with_both(packed, home))
    unreadable = verify_with_both([file for file, _ in refused(SOUND.parts())], home)
    assert {fault["part"] for verdict in unreadable for fault in verdict["faults"]} == {"packaging"}


def test_corrupted_anchors_get_same_verdict_as_cli(home: Home) -> None:
    rng, folder = random.Random(24), FOLDER / "anchored_v1"
    whole = (folder / "bundle.tar").read_bytes()
    parts = {one.name: bytes(one.data) for one in entries(memoryview(whole))}
    changed = [archived(parts | {ANCHORS: changed_field(decode(parts[ANCHORS]), rng)}) for _ in range(150)]
    first, *rest = verify_with_both([whole, *changed], home, folder / "network")
    assert (first["anchored"], first["trust"]) == ("final", "server")
    assert sum(verdict["anchored"] == "none" for verdict in rest) > 100


def test_start_after_its_anchor_is_a_contradiction(home: Home) -> None:
    folder = FOLDER / "anchored_v1"
    real = verify_bundle(memoryview((folder / "bundle.tar").read_bytes()))
    evidence = read_evidence(real.anchors)
    anchors = {VERSION_NAME: layout([ANCHORS]), ANCHORS: pack(replace(evidence, anchors=evidence.anchors[:1]))}
    terms = load(folder / "network")[1]
    for minutes, expected in ((4, []), (6, [("anchor", "opening")])):
        started = real.opening.started + 60_000 * minutes
        opening = replace(real.opening, identity=SOUND.opening.identity, streams=SOUND.opening.streams, started=started)
        made = retold(SOUND, opening=opening, heads=[], complete=False, closer=Closer.IDENTITY)
        bundle = archived(made.records() | anchors)
        (verdict,) = verify_with_both([bundle], home, folder / "network")
        assert verdict["anchored"] == "witnessed", verdict["faults"]
        assert [(one["source"], one["record"]) for one in verdict["times"]["contradictions"]] == expected
        result = verify_session_or_bundle(
            memoryview(bundle), LocalSessions.of(home), network=terms, require="witnessed"
        )
        assert result.is_good == (not expected)


def test_late_anchor_claims_only_existence(home: Home) -> None:
    folder = FOLDER / "anchored_v1"
    real = verify_bundle(memoryview((folder / "bundle.tar").read_bytes()))
    evidence = read_evidence(real.anchors)
    anchors = {VERSION_NAME: layout([ANCHORS]), ANCHORS: pack(replace(evidence, anchors=evidence.anchors[:1]))}
    other = SOUND.opening
    opening = replace(real.opening, identity=other.identity, streams=other.streams, network=other.network)
    made = retold(SOUND, opening=opening, heads=[], complete=False, closer=Closer.IDENTITY)
    (verdict,) = verify_with_both([archived(made.records() | anchors)], home, folder / "network")
    assert (verdict["anchored"], verdict["anchored_late"], LATE in verdict["not_proven"]) == ("witnessed", True, True)
    assert not any("opened the session" in statement for statement in verdict["proven"])


def python_verdict(proof: bytes, trust: TrustPoint) -> list[str] | str:
    """Return the claims that the Python verifier accepts for a proof, or its error message."""
    try:
        return [*check(read_proof(proof), trust, verify_as_is).proven]
    except (MalformedError, InvalidProofError) as error:
        return str(error)


@pytest.mark.parametrize("name", ["chain_proof_v2", "amendment_v1", "network_v4", "network_v5"])
def test_network_file_with_later_rules_is_read(home: Home, tmp_path: Path, name: str) -> None:
    (tmp_path / "club.network").write_text(vector(name)["network"]["file"])
    assert load(tmp_path / "club.network")[1].network.hex() == vector(name)["network"]["id"]
    (verdict,) = verify_with_both(
        [(FOLDER / "anchored_v1" / "bundle.tar").read_bytes()], home, tmp_path / "club.network"
    )
    assert "belongs to another network" in verdict["anchored_why"]


@pytest.mark.parametrize("name", ["chain_proof_v1", "chain_proof_v2", "chain_proof_v3"])
def test_finality_proofs_get_same_verdict_as_cli(name: str) -> None:
    rng = random.Random(25)
    for stored in vector(name)["proofs"]:
        proof, spelled, verdict = bytes.fromhex(stored["proof"]), bytes.fromhex(stored["trust"]), stored["verdict"]
        changed = [changed_field(decode(proof), rng) for _ in range(20)]
        whole, *rest = call_page("prove", [(one, spelled) for one in (proof, *changed)])
        assert (whole["trust"], whole["proven"]) == (verdict["trust"], verdict["proven"])
        assert [HEADER_ALONE, *whole["notProven"]] == verdict["not_proven"]
        assert whole["fewestLiars"] == verdict.get("fewest_liars")
        for one, actual in zip(changed, rest, strict=True):
            assert actual.get("wrong", actual.get("proven")) == python_verdict(one, unpack(TrustPoint, spelled))


def test_forged_sponsors_get_same_error_as_cli() -> None:
    forgeries = vector("chain_proof_v3")["forgeries"]
    verdicts = call_page("prove", [(bytes.fromhex(one["proof"]), bytes.fromhex(one["trust"])) for one in forgeries])
    assert [verdict["wrong"] for verdict in verdicts] == [one["error"] for one in forgeries]


def test_every_label_is_translated() -> None:
    labels = (PAGE.parent / "texts.mjs").read_text().partition("const LABELS")[2].partition("const STATEMENTS")[0]
    english, german = (re.findall(r"^    (\w+):", part, re.MULTILINE) for part in labels.split("\n  de: {"))
    assert english == german
    assert len(set(english)) == len(english) > 100


def test_committed_page_matches_its_sources() -> None:
    assert PAGE.read_text() == build_page()
    assert PAGE.stat().st_size < 500_000


def test_page_computes_and_reads_fingerprints_as_in_the_vectors() -> None:
    vectors = vector("fingerprint_v1")
    keys = [(bytes.fromhex(case["key"]),) for case in vectors["fingerprints"]]
    assert call_page("fingerprint", keys) == [case["fingerprint"] for case in vectors["fingerprints"]]
    meanings = {case["typed"]: case["means"] for case in vectors["accepted"]} | dict.fromkeys(vectors["rejected"])
    assert call_page("parseSigner", [(typed.encode(),) for typed in meanings]) == [*meanings.values()]
