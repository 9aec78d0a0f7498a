"""The program with which an installation, as root, brings the desktops' units up to date."""

import sys

from node.appliance.access_units import refresh_desktop_units
from node.exits import DONE, CommandError
from node.runtime import entrypoint
from pipeline.programs import enter


def _upgrade() -> int:
    refresh_desktop_units()
    return DONE


def _report(error: CommandError) -> None:
    sys.stderr.write(f"the units of the virtual desktops are outdated ({error}): run `sudo lucid-node access on`\n")


if __name__ == "__main__":
    enter(entrypoint.run, _upgrade, _report)
