"""Alerts are raised and sent once while the disk is full or read-only."""

import subprocess
from pathlib import Path

import pytest

from node.alerts import Alert, load_alerts, overflow, queue_alert
from node.home.data_directory import Home
from pipeline.programs import python_command


@pytest.mark.component
def test_alerts_leave_a_full_and_a_read_only_disk(tmp_path: Path) -> None:
    command = ["unshare", "--user", "--map-root-user", "--mount", *python_command("tests.node.alerts.full_disk")]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    if done.stderr.startswith("unshare:"):
        pytest.skip(f"mount namespaces are unavailable: {done.stderr.strip()}")
    assert done.returncode == 0, done.stderr


def test_memory_that_others_can_write_is_not_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(overflow, "MEMORY", tmp_path)
    (home := Home(tmp_path)).alerts.touch()
    assert queue_alert(home, Alert("Test", "text"))
    (copy,) = overflow.copies(home).values()
    copy.parent.chmod(0o777)
    assert (load_alerts(home), queue_alert(home, Alert("Test", "text"))) == ([], False)
