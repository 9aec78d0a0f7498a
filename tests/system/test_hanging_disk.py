"""A backup disk that really hangs: exFAT through FUSE, whose daemon is stopped."""

import json
import os
import shutil
import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

DEADLINE_S = 600
SCRIPT = """
set -eu
truncate -s 64M image; mkfs.exfat image >/dev/null || exit 77
mkdir blue red
loop=$(losetup -f --show image) || exit 77
exec 3<"$loop"; losetup -d "$loop"  # it is detached when its last user ends
mount.exfat-fuse -d "$loop" blue >/dev/null 2>&1 & daemon=$!
until mountpoint -q blue; do kill -0 "$daemon" || exit 77; sleep 0.1; done
run() {
    name=$1; shift; code=0
    "$PYTHON" -P -m node --json "$@" >"$name" 2>>said || code=$?
    echo "$name $code" >>codes
}
run init init --insecure-plaintext-keys
run first record --input input
run blue.added backup add "$PWD/blue/lucid" --name Blue
run red.added backup add "$PWD/red/lucid" --name Red
kill -STOP "$daemon"
run second record --input input
run backup backup
run status status
run doctor doctor
run listed backup destinations
run deleted delete "$("$PYTHON" -c 'import json; print(json.load(open("first"))["session"])')" --yes
kill -CONT "$daemon"
run recovered backup
run finally backup destinations
"""


def test_commands_end_and_reach_the_other_disk(tmp_path):
    (tmp_path / "input").write_bytes(bytes(range(256)) * 100)
    env = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin", "PYTHON": sys.executable, "HOME": str(tmp_path)}
    if not shutil.which("mount.exfat-fuse", path=env["PATH"]):
        pytest.fail("exfat-fuse is not installed")
    # The end of a PID namespace kills all its processes. The daemon's death frees those that wait for it.
    namespace = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    with (tmp_path / "said").open("a") as said:
        code = subprocess.run(
            ["timeout", "--signal=KILL", str(DEADLINE_S), *namespace, "bash", "-c", SCRIPT],
            stdin=subprocess.DEVNULL,
            stdout=said,
            stderr=said,
            cwd=tmp_path,
            env=env | {"LUCID_HOME": str(tmp_path / "home")},
            check=False,
        ).returncode
    log = (tmp_path / "said").read_text()
    if code == 77 or log.startswith("unshare"):
        pytest.skip(f"no exFAT can be mounted here, which takes root: {log}")
    assert code == 0, log

    def result(name):
        return json.loads((tmp_path / name).read_text().splitlines()[-1])

    def listed(name, *fields):
        return {row["name"]: tuple(row[field] for field in fields) for row in result(name)["destinations"]}

    codes = dict(line.split() for line in (tmp_path / "codes").read_text().splitlines())
    assert [codes[name] for name in ("backup", "deleted", "recovered")] == ["3", "0", "0"], log
    assert listed("listed", "hanging", "sessions") == {"Blue": (True, 1), "Red": (False, 2)}
    for name in ("backup", "status", "doctor", "deleted"):
        assert "does not respond" in str(result(name))
    assert listed("finally", "sessions", "pending_deletions") == {"Blue": (1, 0), "Red": (1, 0)}
