"""Hostile and damaged files get a verdict within a memory cap, and the same one from `verify` and the page."""

import random
import subprocess
import sys
import zipfile
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from consensus.encoding import decode, encode
from node.home.data_directory import Home
from node.sessions.export.proof_page import zip_with_page
from pipeline.proofs.bundle import HEAD_FAULTS_MAX
from pipeline.proofs.manifest import Incident
from tests.page.build import ROOT
from tests.page.fuzz import PARTS, floods, mutated
from tests.page.verifiers import SOUND, changed_field, verify_with_both
from tests.pipeline.packagings import zipped, zipped_wide
from tests.pipeline.sessions import STARTED, archived, retold

pytestmark = pytest.mark.component


def test_parsers_survive_fuzzing_under_a_memory_cap() -> None:
    subprocess.run([sys.executable, "-m", "tests.page.fuzz", "300", "1"], cwd=ROOT, check=True)


def damaged_zip_files(count: int, seed: int) -> list[bytes]:
    rng, one = random.Random(seed), [("notes.txt", b"hello"), ("proof.tar", archived(PARTS))]
    streamed = b"".join(zip_with_page("proof", [archived(PARTS)]))
    files = [zipped(one), zipped(one, zipfile.ZIP_STORED), zipped_wide(one), zipped(PARTS.items())] * 5 + [streamed]
    return [mutated(rng.choice(files), rng) for _ in range(count)]


def test_damaged_zip_files_get_the_same_verdict(tmp_path: Path) -> None:
    verdicts = verify_with_both(damaged_zip_files(600, seed=1), Home(tmp_path))
    assert {verdict["valid"] for verdict in verdicts} == {False, True}


def test_long_records_get_the_same_verdict(tmp_path: Path) -> None:
    heads = [*SOUND.heads, *[replace(SOUND.heads[-1], leaves=())] * 320]
    long = retold(SOUND, heads=heads, incidents=(Incident(STARTED, False, "x" * 1000),) * 70).records()
    assert min(len(long["heads.cbor"]), len(long["manifest.cbor"])) > 1 << 16
    rng = random.Random(2)
    signed: Any = decode(long["manifest.cbor"])
    bodies = [changed_field(decode(signed["body"]), rng) for _ in range(30)]
    bodies += [mutated(signed["body"], rng) for _ in range(30)]
    changed = [archived(PARTS | {"manifest.cbor": encode(signed | {"body": body})}) for body in bodies]
    first, *rest, unread_anchors = verify_with_both([archived(long), *changed, *floods(70_000)], Home(tmp_path))
    assert (first["valid"], unread_anchors["anchored"]) == (True, "unchecked")
    assert not any(verdict["valid"] for verdict in rest)


def test_repeated_heads_are_not_all_checked(tmp_path: Path) -> None:
    heads: Any = decode(PARTS["heads.cbor"])
    (verdict,) = verify_with_both([archived(PARTS | {"heads.cbor": encode(heads[:1] * 2000)})], Home(tmp_path))
    assert len(verdict["faults"]) < HEAD_FAULTS_MAX + 5
    assert "were not checked" in verdict["faults"][-1]["reason"]
