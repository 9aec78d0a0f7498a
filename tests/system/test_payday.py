"""`./lucid payday`: five volunteers are paid on a TRON sandbox."""

import subprocess

import pytest

from tests.__main__ import ROOT

pytestmark = [pytest.mark.system, pytest.mark.long]


@pytest.mark.timeout(1200)
def test_volunteers_are_paid() -> None:
    """The demo fails if the nodes disagree on the payroll, or report payments that differ from those made."""
    done = subprocess.run([ROOT / "lucid", "payday", "--json"], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
