"""`verify` and the auditor's page agree on timestamps, and trust only a proper path to a known root."""

import json
import random
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding

from consensus.records import pack
from node.cli import main
from node.home.data_directory import Home
from node.sessions.export.verification import verify_session_or_bundle
from node.sessions.local import LocalSessions
from pipeline.proofs.archive import TIMESTAMPS, VERSION_NAME, layout
from pipeline.proofs.bundle import NO_TIME, verify
from pipeline.proofs.manifest import sign
from pipeline.proofs.rfc3161 import build_request
from pipeline.proofs.times import CLOCK_TOLERANCE_S, TimeBound, compare_times
from pipeline.proofs.timestamps import OPENING, RecordKind, Timestamp, Timestamps
from tests.browser import browser
from tests.page.build import PAGE
from tests.page.in_browser import wait_for_result
from tests.page.verifiers import call_page
from tests.pipeline.authorities import CA, TIME_STAMPING, WEB_SERVER, certify, openssl, signed_again, stamp
from tests.pipeline.packagings import zipped
from tests.pipeline.sessions import Made, archived, replaced, retold, small

pytestmark = pytest.mark.component

MADE = small()
RECORDS = MADE.records()
MANIFEST = RECORDS["manifest.cbor"]
ROOT = certify("Root", None, CA, is_rsa=True)
SIGNER = certify("TSA", certify("Intermediate", ROOT, CA, TIME_STAMPING), TIME_STAMPING)


def bundle_with(*tokens: Timestamp) -> bytes:
    return archived(RECORDS | {VERSION_NAME: layout([TIMESTAMPS]), TIMESTAMPS: pack(Timestamps(tokens))})


def of_manifest(response: bytes) -> bytes:
    return bundle_with(Timestamp(RecordKind.MANIFEST, 0, response))


def verify_with_both(bundles: Sequence[bytes], roots: bytes, folder: Path) -> list[dict[str, Any]]:
    (folder / "roots.pem").write_bytes(roots)
    files = [str(folder / "roots.pem")] if roots else []
    answers = call_page("verify", [(bundle, b"", roots) for bundle in bundles])
    for bundle, verdict in zip(bundles, answers, strict=True):
        result = verify_session_or_bundle(memoryview(bundle), LocalSessions.of(Home(folder)), timestamp_roots=files)
        expected = json.loads(json.dumps(result.to_json(), default=bytes.hex)) | {"policy": None}
        assert verdict == {name: expected[name] for name in verdict}
    return answers


def test_time_is_proven_only_under_a_trusted_root(tmp_path: Path) -> None:
    head = pack(sign(MADE.heads[1], MADE.terms.ephemeral, MADE.opening.network))
    before = int(time.time())
    tokens = [
        Timestamp(RecordKind.OPENING, 0, stamp(SIGNER, RECORDS["opening.cbor"])),
        Timestamp(RecordKind.HEAD, 1, stamp(certify("RSA\nTSA", ROOT, TIME_STAMPING, is_rsa=True), head)),
        Timestamp(RecordKind.MANIFEST, 0, stamp(SIGNER, MANIFEST)),
    ]
    after = int(time.time())
    whole, unfinished = verify_with_both([bundle_with(*tokens), bundle_with(*tokens[:2])], ROOT.pem, tmp_path)
    assert [one["authority"] for one in whole["timestamps"]] == ["TSA", "RSA?TSA", "TSA"]
    for one in whole["timestamps"]:  # the stated accuracy is 1.5 s
        assert (one["root"], before + 2 <= one["no_later_than"] / 1000 <= after + 2) == ("supplied", True)
    assert sum("existed no later than" in statement for statement in whole["proven"]) == 3
    assert NO_TIME not in whole["not_proven"]
    assert any("its manifest has no timestamp" in statement for statement in unfinished["not_proven"])
    for roots in (b"", certify("Root", None, CA).pem):
        (verdict,) = verify_with_both([bundle_with(*tokens)], roots, tmp_path)
        assert (verdict["valid"], NO_TIME in verdict["not_proven"]) == (True, True)
        assert not any("no later than" in statement for statement in verdict["proven"])


def test_certificates_that_may_not_issue_timestamps_are_not_trusted(tmp_path: Path) -> None:
    no_children = certify("Last", ROOT, x509.BasicConstraints(ca=True, path_length=0))
    signers = [
        certify("proper", ROOT, TIME_STAMPING),
        certify("a web server", ROOT, WEB_SERVER),
        certify("no purpose", ROOT, x509.BasicConstraints(ca=False, path_length=None)),
        certify("expired", ROOT, TIME_STAMPING, days=-1),
        certify("below a leaf", certify("Leaf", ROOT, TIME_STAMPING), TIME_STAMPING),
        certify("below a web CA", certify("Web", ROOT, CA, WEB_SERVER), TIME_STAMPING),
        certify("too deep", certify("Deep", no_children, CA), TIME_STAMPING),
    ]
    response = stamp(SIGNER, MANIFEST)
    verdicts = verify_with_both(
        [of_manifest(signed_again(response, SIGNER, one)) for one in signers], ROOT.pem, tmp_path
    )
    assert [one["timestamps"][0]["trusted"] for one in verdicts] == [True] + [False] * 6


def test_changed_or_misplaced_token_is_a_fault(tmp_path: Path) -> None:
    response = stamp(SIGNER, MANIFEST)
    year = response.index(b"\x18\x0f20") + 4
    bundles = [
        of_manifest(response[:year] + b"19" + response[year + 2 :]),
        of_manifest(response[:-1] + bytes([response[-1] ^ 1])),
        of_manifest(response + b"\0"),
        bundle_with(Timestamp(RecordKind.OPENING, 0, response)),
        bundle_with(Timestamp(RecordKind.HEAD, 2, response)),
        *(of_manifest(response[:length]) for length in random.Random(1).sample(range(len(response)), 10)),
    ]
    for verdict in verify_with_both(bundles, ROOT.pem, tmp_path):
        assert ([fault["part"] for fault in verdict["faults"]], verdict["proven"]) == (["timestamps"], [])


def test_every_valid_form_of_response_is_trusted(tmp_path: Path) -> None:
    response = stamp(SIGNER, MANIFEST)
    with_rsa = certify("RSA", ROOT, TIME_STAMPING, is_rsa=True)
    pss = "-keyopt rsa_padding_mode:pss"
    any_purpose = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE])
    signers = [
        certify("PSS certificate", ROOT, TIME_STAMPING, rsa_padding=padding.PSS(padding.MGF1(hashes.SHA256()), 32)),
        certify("its issuer's serial number", certify("CA", ROOT, CA, serial=1), TIME_STAMPING, serial=1),
        certify("below a CA for any purpose", certify("CA", ROOT, CA, any_purpose), TIME_STAMPING),
        replace(SIGNER, issuer=SIGNER),  # its chain file repeats its own certificate
    ]
    responses = [
        response.replace(bytes.fromhex("3003020100"), bytes.fromhex("3003020101"), 1),  # grantedWithMods
        signed_again(response, SIGNER, SIGNER, "-keyid"),
        signed_again(response, SIGNER, with_rsa, pss),
        signed_again(
            response, SIGNER, with_rsa, f"{pss} -md sha512 -keyopt rsa_pss_saltlen:20 -keyopt rsa_mgf1_md:sha256"
        ),
        *(stamp(signer, MANIFEST) for signer in signers),
    ]
    der = ROOT.certificate.public_bytes(serialization.Encoding.DER)
    verdicts = verify_with_both([*map(of_manifest, responses)], der, tmp_path)
    assert [[one["trusted"] for one in verdict["timestamps"]] for verdict in verdicts] == [[True]] * len(responses)
    forged = [one[:-1] + bytes([one[-1] ^ 1]) for one in responses]
    signing_time = bytes.fromhex("2a864886f70d010905")  # the signature stays well-formed, but is for other attributes
    forged += [one.replace(signing_time, signing_time[:-1] + b"\x7f") for one in responses]
    assert not any(verdict["valid"] for verdict in verify_with_both([*map(of_manifest, forged)], der, tmp_path))


def test_supplied_certificates_complete_the_path(tmp_path: Path) -> None:
    alone = openssl(
        "ts -reply -config config -queryfile in -inkey key -signer signer", SIGNER, build_request(MANIFEST)[0]
    )
    for roots, is_trusted in ((ROOT.pem, False), (SIGNER.chain, True), (SIGNER.pem, True)):
        (verdict,) = verify_with_both([of_manifest(alone)], roots, tmp_path)
        assert verdict["timestamps"][0]["trusted"] is is_trusted


def timestamped(made: Made) -> bytes:
    files = made.records()
    head = pack(sign(made.heads[0], made.terms.ephemeral, made.opening.network))
    covered = zip(RecordKind, (files["opening.cbor"], head, files["manifest.cbor"]), strict=True)
    tokens = Timestamps(tuple(Timestamp(kind, 0, stamp(SIGNER, record)) for kind, record in covered))
    return archived(files | {VERSION_NAME: layout([TIMESTAMPS]), TIMESTAMPS: pack(tokens)})


def dated(at: int) -> Made:
    heads = [replace(head, at=at) for head in MADE.heads]
    return retold(MADE, opening=replace(MADE.opening, started=at), heads=heads, ended=at)


def test_any_claim_after_its_timestamp_is_a_contradiction(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    now = int(1000 * time.time())
    future = now + 30 * 86_400_000
    cases = [
        (MADE, []),
        (dated(now + 1000 * CLOCK_TOLERANCE_S), []),
        (dated(future), ["opening", "head", "manifest"]),
        (retold(MADE, heads=[replace(head, at=future) for head in MADE.heads]), ["head", "manifest"]),
        (replaced(MADE, "video/1", last=future), ["manifest"]),
        (retold(MADE, ended=2**64 - 1), ["manifest"]),
    ]
    bundles = [timestamped(made) for made, _ in cases]
    verdicts = verify_with_both(bundles, ROOT.pem, tmp_path)
    assert [one["times"]["unconfirmed_until"] is None for one in verdicts[:2]] == [False, True]
    words = ["--home", str(tmp_path), "verify", str(tmp_path / "proof.tar")]
    for bundle, verdict, (_, records) in zip(bundles, verdicts, cases, strict=True):
        assert [one["record"] for one in verdict["times"]["contradictions"]] == records
        (tmp_path / "proof.tar").write_bytes(bundle)
        assert main([*words, "--timestamp-root", str(tmp_path / "roots.pem"), "--require", "timestamped"]) == bool(
            records
        )
        assert capsys.readouterr().out.count("CONTRADICTION") == len(records)
    assert not verify_with_both(bundles[2:3], b"", tmp_path)[0]["times"]["contradictions"], "anyone can add a token"


@pytest.mark.parametrize("beyond_ms", [0, 1])
def test_tolerance_is_exact(beyond_ms: int) -> None:
    bound = TimeBound("anchor", OPENING, MADE.opening.started - 1000 * CLOCK_TOLERANCE_S - beyond_ms)
    assert len(compare_times(verify(MADE.evidence()), [bound]).contradictions) == beyond_ms


async def test_page_trusts_a_root_once_the_auditor_chooses_it(tmp_path: Path) -> None:
    (tmp_path / "proof.tar").write_bytes(of_manifest(stamp(SIGNER, MANIFEST)))
    (tmp_path / "root.pem").write_bytes(ROOT.pem)
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        await page.choose("#file", tmp_path / "proof.tar")
        assert "no later than" not in await wait_for_result(page, "They prove nothing")
        await page.choose("#file", tmp_path / "root.pem")
        text = await wait_for_result(page, "Confirmed by TSA (its root certificate is one that you chose)")
        (tmp_path / "sent.zip").write_bytes(zipped([("old/x.bin", timestamped(dated(4 * 10**12)))]))
        await page.choose("#file", tmp_path / "sent.zip")
        misdated = await wait_for_result(page, "Intact, but its dates are wrong")
    assert "but a timestamp shows that it already existed" in misdated
    assert 'checked in the archive: "old/x.bin"' in misdated
    assert "that the whole recording existed no later than" in text
    assert "They prove nothing" not in text
