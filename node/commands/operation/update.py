"""The `update` commands: show the running release and control automatic updates."""

import argparse
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from node.appliance import service
from node.appliance.installed_versions import Versions
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO
from node.files.input_files import read_input
from node.health.calls import STATUS
from node.home.data_directory import Home
from node.text import value_parsers
from node.text.console import Console, format_time, shell_word
from node.updates.control import UpdateControl, can_manage_units, check_source, installed_versions
from node.updates.preferences import unpin_version
from node.updates.status import UpdateStatus, update_status

ROOT_BYTES_MAX: Final = 512_000


def status(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the running version, the newest release and the update history."""
    _print_status(update_status(_service_home(home), Versions.ours()), console)
    return DONE


def check(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Refresh the list of releases without installing one."""
    _print_status(_control(home).check(), console)
    return DONE


def now(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Install the newest release now. Exit with 1 if it is not running afterwards."""
    _service_home(home).check()
    return _request_update(home, console, None)


def pin(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Switch to a given version and stay on it. Exit with 1 if that version is not running afterwards."""
    return _request_update(home, console, args.version or installed_versions().running)


def unpin(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Stop holding the node at one version, so that the next release is installed when it is due."""
    home = _service_home(home)
    home.check()
    unpin_version(home.updates)
    console.say(
        "Automatic updates are enabled again. Each release is installed when its staged rollout reaches this node."
    )
    console.result(update_status(home, installed_versions()))
    return DONE


def run(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Install a release that is due, or roll back. lucid-update.service runs this."""
    control = UpdateControl(home, installed_versions(), partial(ask, home.path, STATUS))
    with wheel_progress(console) as progress:
        outcome = control.run(progress, args.well)
    return _report_outcome(outcome, console)


def follow(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Install the newest release alongside this program, switch the service to it, and enable automatic updates."""
    home = _service_home(home)
    home.check()
    source = check_source(args.source)
    root = read_input(args.root, ROOT_BYTES_MAX, "root.json")
    versions = Versions(Path(args.into).absolute()) if args.into else Versions.ours()
    control = UpdateControl(home, versions, partial(ask, home.path, STATUS))
    with wheel_progress(console) as progress:
        has_service = control.follow(source, root, progress, args.well)
    program = versions.current / "bin" / "lucid-node"
    if has_service:
        console.say("The service now runs this release, and installs later releases when they are due.")
    elif can_manage_units():
        command = f"sudo {shell_word(program)} service install --home {shell_word(home.path)}"
        console.say(f"To start it on boot, run `{command}`.")
    typed = shutil.which("lucid-node")
    if typed is not None and os.path.realpath(typed) != os.path.realpath(program):
        console.say(
            f"To make `lucid-node` run the same version, run `sudo ln -sfn {shell_word(program)} /usr/local/bin/`."
        )
    _print_status(update_status(home, versions), console)
    return DONE


def _request_update(home: Home, console: Console, version: str | None) -> int:
    notice = "Ctrl-C only stops the wait: the update continues, and `lucid-node update status` shows its progress."
    with wheel_progress(console) as progress:
        outcome = _control(home).request(version, progress, partial(console.say, notice))
    return _report_outcome(outcome, console)


@contextmanager
def wheel_progress(console: Console) -> Iterator[Callable[[int, int], None]]:
    """Yield a callback that shows how many wheels have been fetched."""
    line = console.progress("wheels")
    try:
        yield lambda done, total: line.show(f"wheels: {done} of {total}")
    finally:
        line.end()


def _report_outcome(outcome: UpdateStatus, console: Console) -> int:
    """Print the outcome, and return exit code 1 unless the requested version is running."""
    _print_status(outcome, console)
    return DONE if outcome["running"] == (outcome["pinned"] or outcome["newest"]) else NO


def _control(home: Home) -> UpdateControl:
    home = _service_home(home)
    return UpdateControl(home, installed_versions(), partial(ask, home.path, STATUS))


def _service_home(home: Home) -> Home:
    """Return the data directory to use: the service's, if root has none of its own, as is usual with sudo."""
    served = service.served_home() if os.geteuid() == 0 and not home.version.exists() else None
    return home if served is None else Home(served)


def _print_status(state: UpdateStatus, console: Console) -> None:
    if state["follows"] is None:
        console.say("Automatic updates are not enabled: run `sudo lucid-node update follow SOURCE --root FILE`.")
    else:
        console.say(f"running    {state['running'] or 'no release yet'}{', pinned' if state['pinned'] else ''}")
        turn = ""
        if state["newest"] in state["bad"]:
            turn = ", rejected by this node's health check"
        elif state["turn"] and not (state["is_newest"] or state["pinned"]):
            turn = f", due on this node at {format_time(state['turn'])}"
        console.say(f"newest     {state['newest'] or 'unknown'}{turn}")
        seen = f", last checked {format_time(state['looked'])}" if state["looked"] else ""
        console.say(f"releases   {state['follows']}{seen}")
    for label, text in (("installing", state["under_way"]), ("waiting", state["waits"]), ("error", state["trouble"])):
        if text:
            console.say(f"{label:<10} {text}")
    for one in state["history"]:
        failed = f"; {', '.join(one['failed'])} failed the health check: {one['why']}" if one["why"] else ""
        console.say(f"{format_time(one['at'])}  {one['before'] or 'nothing'} → {one['after']}{failed}")
    console.result(state)


def _add_health_period(parser: CommandParser) -> None:
    parser.keep_abbreviations("--help")
    parser.add_argument(
        "--health-period",
        "--well",
        metavar="TIME",
        dest="well",
        type=value_parsers.duration,
        default=60.0,
        help="how long a new version must stay healthy before it is kept (default: 60s)",
    )


def define_update(parser: CommandParser) -> None:
    """Define `lucid-node update`."""
    parser.set_defaults(keeps_root=True)
    parser.add_command("status", "show the running version, the newest release and when it is due", _define_status)
    parser.add_command("follow", "install the newest release and enable automatic updates", _define_follow)
    parser.add_command("check", "check for new releases without installing one", _define_check)
    parser.add_command("now", "install the newest release without waiting for the staged rollout", _define_now)
    parser.add_command("pin", "stay on one version, downgrading if necessary", _define_pin)
    parser.add_command("unpin", "resume automatic updates", _define_unpin)
    parser.add_command("run", "install a release that is due, or roll back", _define_run)


def _define_status(parser: CommandParser) -> None:
    parser.describe(not_logged(status), examples=["lucid-node update status"])


def _define_follow(parser: CommandParser) -> None:
    parser.describe(
        logged(follow),
        "Requires root. Releases arrive in a staged rollout, and a version that fails its health check is rolled back.",
        examples=["lucid-node update follow /srv/releases --root root.json"],
    )
    parser.add_argument("source", metavar="SOURCE", help="the release repository: http://ADDRESS.onion or a directory")
    parser.add_argument(
        "--root", metavar="FILE", required=True, help="the publishers' root.json, which lists the trusted signing keys"
    )
    parser.add_argument(
        "--into", metavar="DIR", help="the directory in which versions are installed (default: /opt/lucid)"
    )
    _add_health_period(parser)


def _define_check(parser: CommandParser) -> None:
    parser.describe(logged(check), examples=["lucid-node update check"])


def _define_now(parser: CommandParser) -> None:
    parser.describe(
        logged(now), "Exits with 1 if that release is not running afterwards.", examples=["lucid-node update now"]
    )


def _define_pin(parser: CommandParser) -> None:
    parser.describe(
        logged(pin), "Exits with 1 if that version is not running afterwards.", examples=["lucid-node update pin 0.1.0"]
    )
    parser.add_argument(
        "version", metavar="VERSION", nargs="?", help="the version to stay on (default: the running version)"
    )


def _define_unpin(parser: CommandParser) -> None:
    parser.describe(logged(unpin), examples=["lucid-node update unpin"])


def _define_run(parser: CommandParser) -> None:
    parser.describe(
        not_logged(run), "This is the command that lucid-update.service runs.", examples=["lucid-node update run"]
    )
    _add_health_period(parser)
