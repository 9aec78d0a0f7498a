"""The `install-tor` command: install a tor that is recent enough for the public Tor network."""

import argparse
from typing import Final

from node.appliance import tor_package
from node.commands.confirming import add_yes
from node.commands.options import CommandParser, not_logged
from node.exits import DONE, NO, CommandError
from node.home.data_directory import Home
from node.text.console import Console
from node.tor.interface import VERSION_ADVISED, VERSION_PUBLIC

_NEEDED: Final = ".".join(map(str, VERSION_PUBLIC))
_ADVISED: Final = ".".join(map(str, VERSION_ADVISED))


def install_tor(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Install or upgrade tor after asking, unless the installed one is current. A supported one may be kept."""
    before = tor_package.installed_version()
    is_changed = is_added = False
    if not tor_package.is_advised(before):
        try:
            is_changed = _is_confirmed(before, console, yes=args.yes)
        except CommandError as error:  # there is no apt, or no terminal to ask on
            if not tor_package.is_supported(before):
                raise
            console.say(f"Note: {error}")
    if is_changed:
        is_added = tor_package.install(console.say)
    elif not tor_package.is_supported(before):
        return NO
    version = tor_package.installed_version()
    if is_changed:
        console.say(f"Installed tor {version}. If a node is running, restart it.")
    else:
        console.say(f"tor {version} is recent enough for the public Tor network.")
    if not tor_package.is_advised(version):
        console.warn(f"tor {version} lacks security fixes for onion services: upgrade to {_ADVISED} or newer")
    console.result({"version": version, "changed": is_changed, "repository_added": is_added})
    return DONE


def _is_confirmed(before: str | None, console: Console, *, yes: bool) -> bool:
    tor_package.check_apt()
    state = f"tor {before} is installed" if before else "tor is not installed"
    console.say(f"{state}. The public Tor network needs {_NEEDED} or newer, and {_ADVISED} has further security fixes.")
    console.say("Lucid can install it with apt, as root. If your distribution has no such version, Lucid adds the")
    console.say("Tor Project's repository to apt's sources. apt contacts it directly, not through Tor.")
    console.say(f"  repository   {tor_package.REPOSITORY}")
    console.say(f"  signing key  {tor_package.SIGNING_KEY}")
    return console.confirm("Install tor?", "tor was not installed", yes=yes)


def define_install_tor(parser: CommandParser) -> None:
    """Define `lucid-node install-tor`."""
    parser.describe(
        not_logged(install_tor),
        f"Changes nothing if you have tor {_ADVISED} or newer. Otherwise it asks, and then installs tor with apt, "
        "using sudo unless you are root. If the distribution's tor is older, as in Ubuntu 24.04, it first adds the "
        "Tor Project's repository, whose signing key must match a fingerprint that is built into Lucid.",
        examples=["lucid-node install-tor"],
    )
    parser.set_defaults(keeps_root=True)
    add_yes(parser)
