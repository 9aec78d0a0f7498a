"""A fixture for tests that need bubblewrap's namespaces."""

import subprocess

import pytest


@pytest.fixture
def walls() -> None:
    """Skip the test if bubblewrap cannot create namespaces, as in a chroot and some containers."""
    wall = ["bwrap", "--unshare-pid", "--dev-bind", "/", "/", "--proc", "/proc", "--", "true"]
    refused = subprocess.run(wall, capture_output=True, check=False, text=True)
    if refused.returncode:
        pytest.skip(f"this machine gives bubblewrap no namespaces: {refused.stderr.strip()}")
