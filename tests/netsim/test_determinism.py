"""A seed determines the run in every process, for any hash seed and on every supported Python version."""

import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.determinism import HASH_SEEDS, TOYS, Trial, interpreters, peers, run

SHIM = """
import hashlib

class blake3:
    def __init__(self, data=b""):
        self._hash = hashlib.blake2b(data, digest_size=32)
        self.update, self.digest, self.hexdigest = self._hash.update, self._hash.digest, self._hash.hexdigest

    def copy(self):
        other = blake3()
        other.__dict__.update(vars(self))
        other._hash = self._hash.copy()
        other.update, other.digest, other.hexdigest = other._hash.update, other._hash.digest, other._hash.hexdigest
        return other
"""


THIS = Path(sys.executable)


@pytest.mark.component
def test_run_is_independent_of_hash_seed() -> None:
    siege = Trial("sybil-flood", 15, 14, {"join_s": 20, "messages": 12, "look_ups": 20})
    lies = Trial("durability", 12, 5 * 24 * 60, {"chunks": 6, "departures": 80, "liars": 20})
    program = TOYS + peers([siege, lies])
    runs = {run(THIS, program, {"PYTHONHASHSEED": seed}) for seed in HASH_SEEDS}
    assert len(runs) == 1
    said = runs.pop()
    assert "'crashes'" in said
    assert "sybil-flood" in said
    assert "durability" in said


@pytest.mark.component
def test_other_python_versions_produce_same_run(tmp_path: Path) -> None:
    """Other interpreters do not have our compiled packages, so both sides substitute BLAKE2 for BLAKE3 and share keccak
    (its ABI is stable).

    Only the toy state machines run without packages; `./lucid determinism` runs the full peer.
    """
    others = [python for python in interpreters().values() if python != THIS]
    if not others:
        pytest.skip("no other CPython from 3.11 on is on the PATH or under ~/.pyenv: only this interpreter was tried")
    keccak = find_spec("Crypto")
    assert keccak is not None
    assert keccak.origin is not None
    (tmp_path / "blake3.py").write_text(SHIM)
    (tmp_path / "Crypto").symlink_to(Path(keccak.origin).parent)
    ours = run(THIS, TOYS, {"PYTHONPATH": str(tmp_path)})
    assert ours != run(THIS, TOYS, {})  # the substitute was used
    for python in others:
        assert run(python, TOYS, {"PYTHONPATH": str(tmp_path)}) == ours, python
