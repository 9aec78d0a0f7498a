"""Run the examples of docs/reference/python.md, and check that it lists every released name and each name that they
import.
"""

import os
import re
import shutil
import sys
import tarfile
from importlib import import_module
from pathlib import Path

import pytest
import trio
import zstandard

from tests.system.homes import Homes, typed_here
from tests.system.waiting import within

pytestmark = pytest.mark.system

ROOT = Path(__file__).parent.parent.parent
RELEASED = ROOT / "tests" / "released"
PAGE = (ROOT / "docs/reference/python.md").read_text().partition("## Use Ethereum tools\n")[0]
EXAMPLES = re.findall(r"```python\n(.*?)```", PAGE, re.S)
NAMES = {
    (module, name)
    for module, names in re.findall(r"^- `([\w.]+)`: (.+(?:\n  .+)*)", PAGE, re.M)
    for name in re.findall(r"`(\w+)`", names)
}
SCREEN = "3ac80aae46b8b381bb3e2b886aeb1de884ebeb3288bce565c23929db19a9f467"
"""The ID of the screen recording in the released data directory."""


def test_docs_list_every_released_and_imported_name() -> None:
    lines = [line.split()[:2] for line in (RELEASED / "names.txt").read_text().splitlines()]
    released = {(import_module(module).__name__, name) for module, name in lines}  # under the module's current name
    assert sorted(released - NAMES) == []
    assert [(module, name) for module, name in sorted(NAMES) if not hasattr(import_module(module), name)] == []
    packages = "consensus|pipeline|node|netsim"
    taken = re.findall(rf"^from ((?:{packages})[\w.]*) import (.+)$", "\n".join(EXAMPLES), re.M)
    assert {(module, name) for module, names in taken for name in names.split(", ")} - {("node", "api")} <= NAMES
    assert {name for module, name in NAMES if module == "node.api"} == set(import_module("node.api").__all__)


async def test_example_output_matches_its_comments(tmp_path: Path, private_tor) -> None:
    """The examples run beside a proof bundle, its network file, and the data directory of a running node."""
    released, homes = tmp_path / "released", Homes(tmp_path / "homes")
    packed = (RELEASED / "b870cf2.tar.zst").read_bytes()
    with zstandard.ZstdDecompressor().stream_reader(packed) as plain, tarfile.open(fileobj=plain, mode="r|") as whole:
        whole.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12's Python has none
        whole.extractall(released)
    shutil.copy(released / "owner" / "anchored.tar", tmp_path / "proof.tar")
    shutil.copy(released / "network" / "devnet.network", tmp_path / "club.network")
    (tmp_path / "phrase").write_text("for the auditor\n")
    keys = ("--passphrase-file", str(released / "owner" / "passphrase"))
    bundle = ("--playable-passphrase-file", str(tmp_path / "phrase"), "--out", str(tmp_path / "playable.tar"))
    typed_here(released / "owner" / "home", *keys, "export", SCREEN, "--playable", *bundle)
    (tmp_path / "archive").mkdir(mode=0o700)
    (tmp_path / "archive" / "torrc").write_text(private_tor.torrc)
    homes.make([0])
    (tmp_path / ".lucid").symlink_to(homes.path(0))
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "HOME": str(tmp_path)}
    async with homes.daemon(0):
        await homes.until(0, lambda reply: True)
        for example in EXAMPLES:
            (tmp_path / "example.py").write_text(example)
            with within(lambda: example):  # noqa: B023
                done = await trio.run_process(
                    [sys.executable, "-P", "example.py"],
                    cwd=tmp_path,
                    env=environment,
                    capture_stdout=True,
                    capture_stderr=True,
                    check=False,
                )
            assert done.returncode == 0, f"{example}\n{done.stderr.decode()[-1000:]}"
            remarks = re.findall(r"^.*\bprint\b.*\)  # (.+)$", example, re.M)
            assert remarks
            patterns = [re.escape(remark).replace("…", ".*") for remark in remarks]
            assert re.fullmatch("\n".join(patterns) + "\n", done.stdout.decode()), done.stdout.decode()
