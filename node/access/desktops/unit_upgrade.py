"""The program with which an installation, as root, brings its systemd units up to date."""

import sys

from node.appliance.outdated_units import refresh_units
from node.exits import DONE, CommandError
from node.runtime import entrypoint
from pipeline.programs import enter


def _upgrade() -> int:
    refresh_units()
    return DONE


def _report(error: CommandError) -> None:
    sys.stderr.write(f"Lucid's systemd units were not updated ({error}): `lucid-node doctor` says what to run\n")


if __name__ == "__main__":
    enter(entrypoint.run, _upgrade, _report)
