"""`./lucid payday`: five volunteers are paid on a TRON sandbox."""

import subprocess

import pytest

from tests.__main__ import ROOT

pytestmark = [pytest.mark.system, pytest.mark.long]


@pytest.mark.timeout(1200)
def test_the_volunteers_are_paid() -> None:
    """The demonstration fails if the nodes disagree on the payroll or report other payments than were made."""
    done = subprocess.run([ROOT / "lucid", "payday", "--json"], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
