"""The overview reuses the checks of `doctor` only while nothing has changed."""

from pathlib import Path

import pytest

from node.home.data_directory import Home
from node.web.pages.overview import Diagnoses, Diagnosis
from tests.system.homes import Homes

pytestmark = pytest.mark.component


def codes(diagnosis: Diagnosis) -> set[str]:
    return {finding.code for _, finding in diagnosis.findings}


def test_checks_repeat_after_a_change_a_reload_or_a_minute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    homes = Homes(tmp_path)
    homes.make([0])
    home = Home(homes.path(0))
    diagnoses = Diagnoses(home)
    first = diagnoses.current()
    assert diagnoses.current() is first, "the checks themselves do not count as a change"
    home.write_settings({"backup_to": str(tmp_path / "backups")})
    assert "backup.late" in codes(diagnoses.current()) - codes(first)
    home.vault.chmod(0o644)
    assert "file.open" not in codes(diagnoses.current())
    monkeypatch.setattr("node.web.pages.overview.REUSE_S", 0)
    assert "file.open" in codes(diagnoses.current(is_forced=True))
    home.vault.chmod(0o600)
    assert "file.open" not in codes(diagnoses.current())
