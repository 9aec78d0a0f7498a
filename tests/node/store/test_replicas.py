import random
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from consensus.ids import Digest
from consensus.merkle import SEGMENT, segment_root
from consensus.replicas.deposits import prove_segments, verify_segment
from node.store.chunks.replicas import ReplicaFiles
from tests.examples import examples

DATA = random.Random(1).randbytes(5 * SEGMENT + 77)
ROOT = segment_root(DATA)


def put(files: ReplicaFiles, data: bytes = DATA, name: Digest = ROOT) -> tuple[Digest, int]:
    files.append(name, 0, data)
    return files.finish(name)


def test_replica_upload_resumes_across_restarts(tmp_path: Path) -> None:
    files = ReplicaFiles(tmp_path / "replicas")
    assert files.names() == []
    while (at := files.partial_size(ROOT)) < len(DATA):
        files.append(ROOT, at, DATA[at : at + 30_000])
        files = ReplicaFiles(tmp_path / "replicas")  # the process died
        assert not files.has(ROOT)
    assert files.finish(ROOT) == (ROOT, len(DATA))
    assert files.has(ROOT)
    assert files.size(ROOT) == len(DATA)
    assert files.read(ROOT, 10_000, 20_000) == DATA[10_000:30_000]
    assert files.names() == [ROOT]
    assert files.partial_size(ROOT) == 0


def test_replica_with_wrong_root_is_reported_and_discarded(tmp_path: Path) -> None:
    files = ReplicaFiles(tmp_path)
    wrong = b"\0" + DATA[1:]
    assert put(files, wrong) == (segment_root(wrong), len(DATA))
    assert not files.has(ROOT)
    assert files.partial_size(ROOT) == 0
    with pytest.raises(KeyError):
        files.read(ROOT, 0, 1)


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=examples(20))
@given(st.lists(st.integers(0, 5), unique=True, max_size=6))
def test_segment_proofs_pass_verification(tmp_path: Path, chosen: list[int]) -> None:
    files = ReplicaFiles(tmp_path)
    put(files)
    indexes = sorted(chosen)
    answer = files.segments(ROOT, indexes)
    assert answer == prove_segments(DATA, indexes)
    assert answer is not None
    assert [segment.number for segment in answer] == indexes
    assert all(verify_segment(ROOT, len(DATA), segment) for segment in answer)


@pytest.mark.parametrize("kind", ["replica", "leaves"])
def test_corruption_and_loss_are_detected_when_proving_a_segment(tmp_path: Path, kind: str) -> None:
    files = ReplicaFiles(tmp_path)
    put(files)
    path = next(tmp_path.glob(f"??/*.{kind}"))
    rotten = bytearray(path.read_bytes())
    rotten[5] ^= 1
    path.write_bytes(rotten)
    assert files.segments(ROOT, [0]) is None
    path.unlink()
    assert files.segments(ROOT, [1]) is None


def test_out_of_range_segment_has_no_proof(tmp_path: Path) -> None:
    files = ReplicaFiles(tmp_path)
    put(files)
    assert files.segments(ROOT, [6]) is None


def test_discard_frees_everything_and_is_idempotent(tmp_path: Path) -> None:
    files = ReplicaFiles(tmp_path)
    put(files)
    assert files.usage() == len(DATA) + 6 * 32
    files.discard(ROOT)
    files.discard(ROOT)
    assert files.usage() == 0
    assert files.names() == []
