"""Fixtures that the tests in this folder share."""

from tests.node.jobs.login_commands import login_home, run_command

__all__ = ["login_home", "run_command"]
