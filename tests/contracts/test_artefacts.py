"""The committed artefacts match the pinned compiler's output byte for byte, and the committed call costs are
current.
"""

import hashlib
import json
from pathlib import Path

import pytest

from node.chain.execution.genesis import ADDRESSES, REPLACEMENTS
from tests.contracts.compiler import ENERGY, GAS, GENESIS, PACKAGES, TRON, Target, compile_into
from tests.contracts.energy import energies
from tests.contracts.gas import measured

pytestmark = [pytest.mark.component, pytest.mark.extended]

CODE_BYTES_MAX = 24_576  # EIP-170
IN_GENESIS = {*ADDRESSES, *(name for replaced in REPLACEMENTS.values() for name in replaced.values())}


@pytest.mark.parametrize("target", [GENESIS, TRON], ids=lambda target: target.name)
def test_artefacts_match_compiled_sources(tmp_path: Path, target: Target) -> None:
    made = compile_into(tmp_path, target)
    assert {file.name for file in made} == {file.name for file in target.built.glob("*.json")}
    for file in made:
        assert file.read_bytes() == (target.built / file.name).read_bytes(), f"./lucid contracts writes {file.name}"


@pytest.mark.parametrize(
    ("target", "version", "code"),
    [(GENESIS, "prague", "code"), (TRON, "shanghai", "creation")],
    ids=["genesis", "tron"],
)
def test_artefact_records_its_settings_and_source_hashes(target: Target, version: str, code: str) -> None:
    for file in sorted(target.built.glob("*.json")):
        artifact = json.loads(file.read_text())
        assert artifact["contract"] == file.stem
        assert (artifact["contract"] in IN_GENESIS) == (target is GENESIS)
        assert artifact["settings"]["evmVersion"] == version
        assert 0 < len(artifact[code]) // 2 <= CODE_BYTES_MAX
        for name, digest in artifact["sources"].items():
            path = target.sources / name[4:] if name.startswith("src/") else PACKAGES / "node_modules" / name
            assert hashlib.sha256(path.read_bytes()).hexdigest() == digest


def test_call_costs_match_committed_values() -> None:
    assert measured() == json.loads(GAS.read_text()), "./lucid contracts writes what they cost now"
    assert energies() == json.loads(ENERGY.read_text()), "./lucid contracts writes what they cost now"
