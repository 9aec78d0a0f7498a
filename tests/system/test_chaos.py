"""A short run of `./lucid chaos`: under a minute instead of an hour."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.system, pytest.mark.long]


def test_guarantees_hold_after_full_disk_packet_loss_and_bad_release() -> None:
    command = [sys.executable, "-P", "-m", "tests.system.chaos", "--loopback", "3", "0", "892"]
    command += ["--only", "^disk full|packets lost|crashes"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    if "namespaces are unavailable" in done.stdout:
        pytest.skip(f"only other faults were tried: {done.stdout}")
    assert "3 faults: disk full 1, packets lost 1, updated to a release that crashes 1" in done.stdout
