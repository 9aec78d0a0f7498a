"""A factory-formatted exFAT USB stick, which has no hard links, unnamed temporary files, permissions or sockets."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

MOUNTED = """
set -eu
truncate -s 400M image; mkfs.exfat image >/dev/null || exit 77
loop=$(losetup -f --show image) || exit 77
trap 'umount stick 2>/dev/null; losetup -d "$loop"' EXIT
mkdir stick; mount.exfat-fuse "$loop" stick >/dev/null 2>&1; mountpoint -q stick || exit 77
"""
USED = """
node() { "$PYTHON" -P -m node --json "$@" 2>>said; }
node init --insecure-plaintext-keys >/dev/null
session=$(node record --input input | "$PYTHON" -c 'import json, sys; print(json.load(sys.stdin)["session"])')
node play "$session" --out stick/played >/dev/null; cmp input stick/played
node export "$session" --with-chunks --out stick/proof.tar >/dev/null; node verify stick/proof.tar >/dev/null
node keys export --out stick/keys --passphrase-file passphrase >/dev/null
node keys drill --from stick/keys --export-passphrase-file passphrase >/dev/null
node pair offer --out stick/offer >/dev/null
node network create first --mode sandbox --out stick/network >/dev/null
! node export "$session" --out stick/PROOF.tar >taken
node --home stick/home init --network stick/network --insecure-plaintext-keys >refused && exit 9
[ ! -e stick/home ]
node --home stick/home init --insecure-plaintext-keys >/dev/null
node --home stick/home record --input input >/dev/null; node --home stick/home scrub >/dev/null
ls -A stick >listed
"""


def test_all_outputs_can_be_written_to_exfat(tmp_path: Path) -> None:
    (tmp_path / "input").write_bytes(os.urandom(100_000))
    (tmp_path / "passphrase").write_text("correct horse battery\n")
    env = {
        "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin",
        "PYTHON": sys.executable,
        "LUCID_HOME": str(tmp_path / "home"),
    }
    for program in ("mkfs.exfat", "mount.exfat-fuse"):
        assert shutil.which(program, path=env["PATH"]), f"{program} is not installed: run `./lucid setup test`"
    words = ["unshare", "--mount", "sh", "-c", MOUNTED + USED]
    done = subprocess.run(words, capture_output=True, text=True, check=False, cwd=tmp_path, env=env)
    if done.returncode == 77 or "unshare" in done.stderr:
        pytest.skip(f"no exFAT can be mounted here, which takes root: {done.stderr.strip()}")
    assert done.returncode == 0, done.stderr + (tmp_path / "said").read_text()
    assert (tmp_path / "listed").read_text().split() == ["home", "keys", "network", "offer", "played", "proof.tar"]
    assert "already exists" in json.loads((tmp_path / "taken").read_text())["error"]
    assert "without sockets" in json.loads((tmp_path / "refused").read_text())["error"]
