"""A pytest plugin that installs what the selected tests need, once they have been collected."""

import subprocess

import pytest

from tests.costs import ROOT
from tests.needs import parts_of

NOT_INSTALLED = 30
"""The exit code after a declined or failed installation. pytest itself uses those up to 6."""
_LEFT_OUT = pytest.StashKey[int]()


def parts_to_install(items):
    """Return what a selection needs. A system test can make Lucid start tor or a desktop without naming it."""
    extended = [item for item in items if item.get_closest_marker("extended")]
    has_system_test = any(item.get_closest_marker("system") for item in extended)
    return sorted(set().union(*map(parts_of, extended), ["run"] * has_system_test))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    """If the installation is declined or fails, run at least the tests that need nothing."""
    if config.option.collectonly or not (parts := parts_to_install(items)):
        return
    capture = config.pluginmanager.getplugin("capturemanager")
    capture.suspend_global_capture(in_=True)  # the script may ask a question
    code = subprocess.run([ROOT / "lucid", "setup", "ask", *parts], check=False).returncode
    capture.resume_global_capture()
    capture.suspend_global_capture()
    if code:
        runnable = [item for item in items if not parts_to_install([item])]
        config.stash[_LEFT_OUT] = len(items) - len(runnable)
        items[:] = runnable


def pytest_sessionfinish(session):
    if _LEFT_OUT in session.config.stash and not session.testsfailed:
        session.exitstatus = NOT_INSTALLED


def pytest_unconfigure(config):
    if _LEFT_OUT in config.stash:
        print(f"!! {config.stash[_LEFT_OUT]} of the selected tests did not run: what they need is not installed")
