"""Stand-ins inside a command that is cut: `python -m tests.system.cut_patches FUNCTION ARGUMENTS`."""

import platform
import sys
from pathlib import Path

import pytest

from node.appliance import tor_package
from node.cli import main
from node.updates import build
from pipeline.programs import enter
from tests.node.payouts.payroll_shell import Shell
from tests.node.updates.publishers import wheel

TOR_PROJECT = Path("/run/apt/tor-project")


def tiny_builds(patch):
    """Build a tiny wheel and download nothing, so that a build can be repeated after each cut."""
    name, data = wheel("1.0")

    def pip(*words):
        Path(words[words.index("-w") + 1], name).write_bytes(data)

    patch.setattr(build, "this_checkout", lambda: Path("/run/checkout"))
    patch.setattr(build, "version_of", lambda _: "1.0")
    patch.setattr(build, "pins", lambda *_: {})
    patch.setattr(build, "_pip", pip)


def payroll_handlers(patch):
    """Do the daemon's part in the command's own process, so that its syncs are cut too."""
    Shell(Path("/run/data/a"), patch)


def local_tor_project(patch):
    patch.setattr(tor_package, "REPOSITORY", f"file:{TOR_PROJECT}")
    patch.setattr(tor_package, "SIGNING_KEY", next(TOR_PROJECT.glob("*.asc")).stem)
    patch.setattr(platform, "freedesktop_os_release", lambda: {"ID": "ubuntu", "VERSION_CODENAME": "noble"})


if __name__ == "__main__":
    globals()[sys.argv[1]](pytest.MonkeyPatch())
    enter(main, sys.argv[2:])
