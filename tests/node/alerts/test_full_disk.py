"""Alerts are raised and sent once while the disk is full or read-only."""

import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from node.alerts import Alert, load_alerts, overflow, queue_alert
from node.appliance.access_units import listener_unit
from node.appliance.service import describe_service
from node.appliance.unit import unit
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


def test_alerts_wait_in_the_services_directory_and_outlast_a_logout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (memory := tmp_path / "shm").mkdir()
    monkeypatch.setattr(overflow, "MEMORY", memory)
    monkeypatch.setattr(overflow, "RUNTIME", tmp_path)
    (home := Home(tmp_path)).alerts.touch()
    assert queue_alert(home, Alert("Before the service", "text"))
    node = describe_service(home, None, closed=False)
    for text in (unit(replace(node, home=Path("/srv/lucid"))), listener_unit(node)):
        (name,) = re.findall(r'^RuntimeDirectory="(.+)"$', text, re.MULTILINE)
        assert "\nRuntimeDirectoryPreserve=yes\n" in text
        (tmp_path / name).mkdir(exist_ok=True)
    assert queue_alert(home, Alert("With the service", "text"))
    assert len(load_alerts(home)) == 2
    shutil.rmtree(memory)
    assert [stored.alert.alert for stored in load_alerts(home)] == ["With the service"]
