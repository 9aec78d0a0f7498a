"""`./lucid image boot`: check in qemu that an image from `image seed` becomes a node that a member can dial.

The machine is Debian 13 with cloud-init (tests/system/whole_machine), and reaches only a private Tor network. It then
records and verifies a session. Requires root, and downloads Debian's packages the first time.
"""

import argparse
import os
import sys
import time
from pathlib import Path

from node.appliance.firstboot import HOME
from node.appliance.recovery import GENERATED
from node.updates import debian
from tests.system.whole_machine.base_image import KEPT, MACHINES, PYTHON, ROOT, base_image, package_of, with_bytecode
from tests.system.whole_machine.club import open_club


def run(package: Path | None, architecture: str, *, kvm: bool) -> int:
    """Boot the machine and print each step with its time. Return 1 if a step fails."""
    base = base_image(architecture)
    with open_club() as club:
        package = with_bytecode(package or package_of(ROOT, architecture, club.folder), club.folder / "lucid.deb")
        machine = club.machine(base, club.flash(base, package), kvm=kvm)
        began = time.monotonic()

        def report(step: str) -> None:
            print(f"{time.monotonic() - began:5.0f} s  {step}", flush=True)

        try:
            machine.power_on()
            report(f"{machine.run('uname -srm').strip()} has booted")
            club.set_up(machine)
            report("the node runs, and has published its address")
            club.wait_until_dialled(machine)
            report("another member has dialled it")
            machine.run("head -c 1000000 /dev/urandom >/run/input")
            session = machine.command(f"record --input /run/input --passphrase-file {GENERATED}")["session"]
            assert machine.command(f"verify {session}")["valid"]
            report("it has recorded and verified a session")
            print(machine.attempt(f"lucid-node status --home {HOME}; lucid-node doctor --home {HOME}")[1])
        except (AssertionError, TimeoutError) as error:
            print(f"failed: {error}", file=sys.stderr)
            return 1
        finally:
            if (console := club.folder / "console").exists():
                (KEPT / "console").write_bytes(console.read_bytes())
                print(f"the machine's console is in {KEPT / 'console'}")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="lucid image boot", description=__doc__)
    parser.add_argument(
        "--package", type=Path, help=f"Lucid's Debian package for Python {PYTHON} (default: built from this checkout)"
    )
    parser.add_argument(
        "--architecture", choices=MACHINES, help="the machine's processor (default: that of the package, or amd64)"
    )
    parser.add_argument(
        "--kvm", action="store_true", help="use hardware virtualisation, if /dev/kvm can run Debian's kernel"
    )
    asked = parser.parse_args()
    if os.geteuid() != 0:
        sys.exit("only root can build the machine's file system: run this command with sudo")
    about = debian.control_fields(str(asked.package)) if asked.package else {"Architecture": "amd64"}
    if asked.package and f"+py{PYTHON}" not in about["Version"]:
        sys.exit(f"Debian 13 has Python {PYTHON}: build the package with `./lucid package --python {PYTHON}`")
    return run(asked.package, asked.architecture or about["Architecture"], kvm=asked.kvm)


if __name__ == "__main__":
    sys.exit(main())
