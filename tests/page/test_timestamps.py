"""`verify` and the auditor's page agree on timestamps, and trust only a proper path to a known root."""

import json
import random
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from consensus.records import pack
from node.home.data_directory import Home
from node.sessions.export.verification import verify_session_or_bundle
from node.sessions.local import LocalSessions
from pipeline.proofs.archive import TIMESTAMPS, VERSION_NAME, layout
from pipeline.proofs.bundle import NO_TIME
from pipeline.proofs.manifest import sign
from pipeline.proofs.timestamps import RecordKind, Timestamp, Timestamps
from tests.browser import browser
from tests.page.build import PAGE
from tests.page.test_browser import wait_for_result
from tests.page.test_page import call_page
from tests.pipeline.authorities import CA, TIME_STAMPING, WEB_SERVER, certify, signed_again, stamp
from tests.pipeline.sessions import archived, small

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


async def test_page_trusts_a_root_once_the_auditor_chooses_it(tmp_path: Path) -> None:
    (tmp_path / "proof.tar").write_bytes(of_manifest(stamp(SIGNER, MANIFEST)))
    (tmp_path / "root.pem").write_bytes(ROOT.pem)
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        await page.choose("#file", tmp_path / "proof.tar")
        assert "no later than" not in await wait_for_result(page, "They prove nothing")
        await page.choose("#file", tmp_path / "root.pem")
        text = await wait_for_result(page, "Confirmed by TSA (its root certificate is one that you chose)")
    assert "that the whole recording existed no later than" in text
    assert "They prove nothing" not in text
