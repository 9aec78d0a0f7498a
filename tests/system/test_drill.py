"""The full `./lucid drill`: a Debian package, good and bad releases, a lost disk, the restore, and the resulting
alerts.
"""

import json
import subprocess
import sys

import pytest

from node.exits import UNAVAILABLE

pytestmark = [pytest.mark.system, pytest.mark.long]


@pytest.mark.timeout(1200)  # the sum of its waits on a busy machine
def test_node_survives_bad_release_and_disk_loss_and_sends_alerts() -> None:
    done = subprocess.run(
        [sys.executable, "-P", "-m", "node.testbed.drill", "--json"], capture_output=True, text=True, check=False
    )
    if done.returncode == UNAVAILABLE and "cannot start a systemd container" in done.stderr:
        pytest.skip(done.stderr.strip())
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout.splitlines()[-1])
    heard = [(one["labels"]["alertname"], one["annotations"]["summary"]) for one in result["alerts"]]
    first, good, bad = result["first"], result["good"], result["bad"]
    assert ("ReleaseRuns", f"the node was updated to {good} (previous version: {first})") in heard
    failed = next(summary for name, summary in heard if name == "ReleaseFailed")
    assert failed.startswith(f"{bad} failed its health check, and the node runs {good}: the node exited unexpectedly")
    assert "was restored from its backup" in next(summary for name, summary in heard if name == "HomeRestored")
