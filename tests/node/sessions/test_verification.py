"""Bundle verification as the web UI and API use it: the anchoring level, and whether it meets the requirement."""

import tarfile
from pathlib import Path

import pytest
import zstandard

from node.home.data_directory import Home
from node.network_spec.network_file import NetworkTerms, open_terms, read_file
from node.sessions.export.verification import verify_session_or_bundle
from node.sessions.local import LocalSessions
from pipeline.proofs.archive import ANCHORS, entries

pytestmark = pytest.mark.component
RELEASED = Path(__file__).parents[2] / "released" / "b870cf2.tar.zst"
NOBODY = LocalSessions.of(Home(Path("/nonexistent")))


@pytest.fixture(scope="module")
def released() -> tuple[bytes, NetworkTerms]:
    """An anchored bundle and the network whose chain holds its anchors."""
    files = dict[str, bytes]()
    with RELEASED.open("rb") as packed, zstandard.ZstdDecompressor().stream_reader(packed) as plain:
        with tarfile.open(fileobj=plain, mode="r|") as whole:
            for entry in whole:
                if entry.name.endswith(("owner/anchored.tar", "devnet.network")):
                    file = whole.extractfile(entry)
                    assert file is not None
                    files[entry.name.rpartition("/")[2]] = file.read()
    return files["anchored.tar"], open_terms(read_file(files["devnet.network"].decode()))


def test_required_level_and_signer_are_enforced(released: tuple[bytes, NetworkTerms]) -> None:
    bundle, network = released
    signer = str(verify_session_or_bundle(memoryview(bundle), NOBODY).to_json()["signer"])
    for known, named, good in (
        (network, signer, {None, "signer", "chunks", "witnessed", "final"}),
        (network, "00" * 32, {None, "chunks", "witnessed", "final"}),
        (None, signer.upper(), {None, "signer", "chunks"}),
    ):
        for required in (None, "signer", "chunks", "witnessed", "final"):
            result = verify_session_or_bundle(memoryview(bundle), NOBODY, network=known, signer=named, require=required)
            assert result.anchored.level == ("final" if known else "unchecked")
            assert result.is_good is (required in good), (named, required)


def test_modified_anchors_are_a_fault_when_the_network_is_known(released: tuple[bytes, NetworkTerms]) -> None:
    bundle, network = released
    (anchors,) = (bytes(entry.data) for entry in entries(memoryview(bundle)) if entry.name == ANCHORS)
    changed = bytearray(bundle)
    changed[bundle.index(anchors) + len(anchors) // 2] ^= 1
    result = verify_session_or_bundle(memoryview(changed), NOBODY, network=network)
    assert [fault.part for fault in result.verdict.faults] == ["anchors"]
    assert (result.anchored.level, result.is_good) == ("none", False)
    assert verify_session_or_bundle(memoryview(changed), NOBODY).verdict.valid
