"""Backups must work from a disk that no longer accepts writes, because that is when they are needed most."""

import json
import subprocess
import sys

import pytest

from tests.system.breaking import namespace_error, within_namespaces

pytestmark = pytest.mark.system


@pytest.mark.parametrize(
    "fault", ["mount --options-mode ignore -o remount,ro disk", "! cat /dev/zero >disk/rest"], ids=["read-only", "full"]
)
def test_backup_works_from_read_only_or_full_disk(tmp_path, fault):
    if why := namespace_error():
        pytest.skip(f"no disk can be mounted here: {why}")
    script = f"""
        node() {{ '{sys.executable}' -P -m node --home disk/home "$@"; }}
        mkdir disk place; mount -t tmpfs -o size=100m disk disk; echo recorded >input
        node init --insecure-plaintext-keys; node record --input input
        {fault}
        node backup --chunks --to place
        node backup restore restored --to place --keys disk/home/vault --json
    """
    words = within_namespaces(["sh", "-ec", script])
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    came = json.loads(done.stdout.splitlines()[-1])
    assert (came["sessions"], came["chunks"], came["absent"], came["faults"]) == (1, 1, 0, [])
