"""The `install-tor` command: install a tor that is recent enough for the public Tor network."""

import argparse

from node.appliance import tor_package
from node.commands.confirming import add_yes
from node.commands.options import CommandParser, not_logged
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.text.console import Console
from node.tor.interface import VERSION_PUBLIC


def install_tor(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Install or upgrade tor after asking, unless the installed one is supported."""
    before = tor_package.installed_version()
    if tor_package.is_supported(before):
        console.say(f"tor {before} is recent enough for the public Tor network.")
        console.result({"version": before, "changed": False, "repository_added": False})
        return DONE
    tor_package.check_apt()
    state = f"tor {before} is installed" if before else "tor is not installed"
    console.say(f"{state}, and the public Tor network needs {'.'.join(map(str, VERSION_PUBLIC))} or newer.")
    console.say("Lucid can install it with apt, as root. If your distribution has no such version, Lucid adds the")
    console.say("Tor Project's repository to apt's sources. apt contacts it directly, not through Tor.")
    console.say(f"  repository   {tor_package.REPOSITORY}")
    console.say(f"  signing key  {tor_package.SIGNING_KEY}")
    if not console.confirm("Install tor?", "tor was not installed", yes=args.yes):
        return NO
    is_added = tor_package.install(console.say)
    version = tor_package.installed_version()
    console.say(f"Installed tor {version}. If a node is running, restart it.")
    console.result({"version": version, "changed": True, "repository_added": is_added})
    return DONE


def define_install_tor(parser: CommandParser) -> None:
    """Define `lucid-node install-tor`."""
    parser.describe(
        not_logged(install_tor),
        "Changes nothing if the installed tor is recent enough. Otherwise it asks, and then installs tor with apt, "
        "using sudo unless you are root. If the distribution's tor is too old, as in Ubuntu 24.04, it first adds the "
        "Tor Project's repository, whose signing key must match a fingerprint that is built into Lucid.",
        examples=["lucid-node install-tor"],
    )
    parser.set_defaults(keeps_root=True)
    add_yes(parser)
