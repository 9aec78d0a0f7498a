"""A store whose creation was interrupted is no store, and not one that has lost its records."""

import subprocess
import sys

import pytest

from node.store.integrity import DATA
from node.store.reading import has_store, read_only

pytestmark = pytest.mark.component

OPENERS = {
    "records": """
import trio
from node.store.lmdb import LmdbStore

async def main():
    async with LmdbStore.open(path):
        pass

trio.run(main)
""",
    "chain": """
from node.store.chainrows import open_rows

with open_rows(path):
    pass
""",
}
WITHOUT_SPACE = "import resource; resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))"


def open_in_child(path, *statements):
    program = "\n".join(["import pathlib, sys; path = pathlib.Path(sys.argv[1])", *statements])
    return subprocess.run([sys.executable, "-B", "-c", program, path], capture_output=True, text=True, check=False)


@pytest.mark.parametrize("kind", OPENERS)
def test_store_that_could_not_be_created_is_absent_until_the_next_attempt(kind, tmp_path):
    path = tmp_path / "store"
    path.mkdir()
    (path / "lock.mdb").write_bytes(bytes(1 << 16))  # so that the header is the first write that fails

    assert "File too large" in open_in_child(path, WITHOUT_SPACE, OPENERS[kind]).stderr
    assert not has_store(path)

    assert open_in_child(path, OPENERS[kind]).returncode == 0
    with read_only(path) as reader:
        assert reader.get("sessions", ()) is None
    assert [(file.name, file.stat().st_mode & 0o777) for file in path.glob(f"{DATA}*")] == [(DATA, 0o600)]
