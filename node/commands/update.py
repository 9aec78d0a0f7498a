"""The `update` commands: show the running release and control automatic updates."""

import argparse
import os
import shutil
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from consensus.ids import Millis
from node import value_parsers
from node.appliance import service
from node.appliance.installed_versions import UpdateState, Versions
from node.appliance.unit import EMPTIED, unit
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, format_time
from node.control.client import ask
from node.exits import DONE, NO, CommandError, UnavailableError, UsageError
from node.health.calls import STATUS
from node.input_files import read_input
from node.transport_setup import onion_socks_endpoint
from node.updates import systemd_units
from node.updates.health_check import HEALTHY_S, ServedNode
from node.updates.preferences import UpdatePreferences, load_preferences, store_preferences
from node.updates.rollback import ProgramCheck
from node.updates.status import update_status
from pipeline import durable

if TYPE_CHECKING:
    from node.updates.updater import NodeUpdater

POLL_INTERVAL_S: Final = 1.0
START_TIMEOUT_S: Final = 30.0
"""How long systemd may take to start acting on the owner's request."""
ROOT_BYTES_MAX: Final = 512_000


def status(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the running version, the newest release and the update history."""
    _print_status(update_status(_service_home(home), Versions.ours()), console)
    return DONE


def check(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Refresh the list of releases without installing one."""
    home = _service_home(home)
    versions = _installed_versions()
    if not os.access(versions.path, os.W_OK):
        raise UnavailableError(
            "only root can check for releases: run the command with sudo, or use `lucid-node update status`"
        )
    with versions.lock():
        _updater(home, versions).check(_now())
    _print_status(update_status(home, versions), console)
    return DONE


def now(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Install the newest release now. Exit with 1 if it is not running afterwards."""
    home = _service_home(home)
    home.check()
    return _request_update(home, console, replace(load_preferences(home.updates), now=_now()))


def pin(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Switch to a given version and stay on it. Exit with 1 if that version is not running afterwards."""
    home = _service_home(home)
    version = args.version or _installed_versions().running
    return _request_update(home, console, replace(load_preferences(home.updates), pinned=version, now=_now()))


def unpin(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Stop holding the node at one version, so that the next release is installed when it is due."""
    home = _service_home(home)
    home.check()
    store_preferences(home.updates, replace(load_preferences(home.updates), pinned=""))
    console.say(
        "Automatic updates are enabled again. Each release is installed when its staged rollout reaches this node."
    )
    console.result(update_status(home, _installed_versions()))
    return DONE


def run(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Install a release that is due, or roll back. lucid-update.service runs this."""
    return _run(home, _installed_versions(), console, args.well)


def follow(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Install the newest release alongside this program, switch the service to it, and enable automatic updates."""
    from node.updates.tuf_client import parse_source
    from node.updates.updater import NodeUpdater

    home = _service_home(home)
    home.check()
    source = parse_source(args.source)
    if service.BOOTED.exists() and any(Path(source).is_relative_to(folder) for folder in EMPTIED):
        raise UsageError(
            f"{source} is a temporary directory, which is cleaned periodically and is not visible to the service: "
            "choose another directory"
        )
    root = read_input(args.root, ROOT_BYTES_MAX, "root.json")
    versions = Versions(Path(args.into).absolute()) if args.into else Versions.ours()
    before = versions.running
    with versions.lock():
        durable.replace(versions.root, root, 0o644)
        # the installed version's Python may have been removed
        known = versions.state() if versions.has(versions.running) else UpdateState()
        versions.store_state(replace(known, source=source))
        node = NodeUpdater(home, versions, ProgramCheck(versions), _socks(home, source), lambda: _node(home))
        progress = console.progress("wheels")
        try:
            node.run(_now(), lambda done, all_of_it: progress.show(f"wheels: {done} of {all_of_it}"))
        finally:
            progress.end()
    program = versions.current / "bin" / "lucid-node"
    if service.BOOTED.exists() and os.geteuid() == 0:
        systemd_units.install(systemd_units.units(versions, home, _socks(home, source), args.well))
        if service.UNIT.exists():
            made = service.describe_service(home, None, closed=service.SEALED.exists(), versions=versions)
            if versions.running != before or service.UNIT.read_text() != unit(made):  # this restarts the node
                service.install(made, None)
            console.say("The service now runs this release, and installs later releases when they are due.")
        else:
            console.say(f"To start it on boot, run `sudo {program} service install --home {home.path}`.")
    typed = shutil.which("lucid-node")
    if typed is not None and os.path.realpath(typed) != os.path.realpath(program):
        console.say(f"To make `lucid-node` run the same version, run `sudo ln -sfn {program} /usr/local/bin/`.")
    _print_status(update_status(home, versions), console)
    return DONE


def _request_update(home: Home, console: Console, wanted: UpdatePreferences) -> int:
    """Save the owner's update request, then carry it out if permitted, or else wait for root's update service."""
    versions = _installed_versions()
    store_preferences(home.updates, wanted)
    if os.access(versions.path, os.W_OK):
        return _run(home, versions, console)
    if not (systemd_units.UNITS / f"{systemd_units.NAME}.path").exists():
        raise UnavailableError("only root can switch versions here: run the command with sudo")
    console.say("Ctrl-C only stops the wait: the update continues, and `lucid-node update status` shows its progress.")
    end = time.monotonic() + START_TIMEOUT_S
    while (state := versions.state()).looked < wanted.now:
        if time.monotonic() > end:
            raise UnavailableError("lucid-update.service did not start: see `systemctl status lucid-update.path`")
        time.sleep(POLL_INTERVAL_S)
    while state.trial is not None or not (state.asked >= wanted.now or state.waits or state.trouble):
        time.sleep(POLL_INTERVAL_S)
        state = versions.state()
    return _report_outcome(home, versions, console)


def _run(home: Home, versions: Versions, console: Console, well_s: float = HEALTHY_S) -> int:
    progress = console.progress("wheels")
    with versions.lock():
        try:
            _updater(home, versions, well_s).run(_now(), lambda done, most: progress.show(f"wheels: {done} of {most}"))
        finally:
            progress.end()
    return _report_outcome(home, versions, console)


def _report_outcome(home: Home, versions: Versions, console: Console) -> int:
    """Print the outcome, and return exit code 1 unless the requested version is running."""
    facts = update_status(home, versions)
    _print_status(facts, console)
    return DONE if facts["running"] == (facts["pinned"] or facts["newest"]) else NO


def _updater(home: Home, versions: Versions, well_s: float = HEALTHY_S) -> "NodeUpdater":
    from node.updates.updater import NodeUpdater

    served = service.BOOTED.exists() and os.geteuid() == 0 and service.state().get("UnitFileState") == "enabled"
    judged = ServedNode(partial(ask, home.path, STATUS), versions, well_s) if served else ProgramCheck(versions)
    return NodeUpdater(home, versions, judged, _socks(home, versions.state().source), lambda: _node(home))


def _service_home(home: Home) -> Home:
    """Return the data directory to use: the service's, if root has none of its own, as is usual with sudo."""
    served = service.served_home() if os.geteuid() == 0 and not home.version.exists() else None
    return home if served is None else Home(served)


def _installed_versions() -> Versions:
    versions = Versions.ours()
    if not versions.running:
        raise UsageError(
            "automatic updates are not enabled: run `sudo lucid-node update follow SOURCE --root FILE`, "
            "or update through apt or the checkout that you installed from"
        )
    return versions


def _socks(home: Home, source: str) -> Any:
    return None if source.startswith("/") else onion_socks_endpoint(home, home.config())


def _node(home: Home) -> bytes:
    try:
        return bytes.fromhex(ask(home.path, STATUS)["node"])
    except (CommandError, OSError):
        return b""


def _now() -> Millis:
    return Millis(time.time_ns() // 1_000_000)


def _print_status(facts: dict[str, Any], console: Console) -> None:
    if facts["follows"] is None:
        console.say("Automatic updates are not enabled: run `sudo lucid-node update follow SOURCE --root FILE`.")
    else:
        console.say(f"running    {facts['running'] or 'no release yet'}{', pinned' if facts['pinned'] else ''}")
        turn = "" if facts["is_newest"] or not facts["turn"] else f", due on this node at {format_time(facts['turn'])}"
        console.say(f"newest     {facts['newest'] or 'unknown'}{turn}")
        seen = f", last checked {format_time(facts['looked'])}" if facts["looked"] else ""
        console.say(f"releases   {facts['follows']}{seen}")
    for name, label in (("under_way", "installing"), ("waits", "waiting"), ("trouble", "error")):
        if facts[name]:
            console.say(f"{label:<10} {facts[name]}")
    for one in facts["history"]:
        failed = f"; {', '.join(one['failed'])} failed the health check: {one['why']}" if one["why"] else ""
        console.say(f"{format_time(one['at'])}  {one['before'] or 'nothing'} → {one['after']}{failed}")
    console.result(facts)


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
    parser.describe(status, examples=["lucid-node update status"])


def _define_follow(parser: CommandParser) -> None:
    parser.describe(
        follow,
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
    parser.describe(check, examples=["lucid-node update check"])


def _define_now(parser: CommandParser) -> None:
    parser.describe(now, "Exits with 1 if that release is not running afterwards.", examples=["lucid-node update now"])


def _define_pin(parser: CommandParser) -> None:
    parser.describe(
        pin, "Exits with 1 if that version is not running afterwards.", examples=["lucid-node update pin 0.1.0"]
    )
    parser.add_argument(
        "version", metavar="VERSION", nargs="?", help="the version to stay on (default: the running version)"
    )


def _define_unpin(parser: CommandParser) -> None:
    parser.describe(unpin, examples=["lucid-node update unpin"])


def _define_run(parser: CommandParser) -> None:
    parser.describe(run, "This is the command that lucid-update.service runs.", examples=["lucid-node update run"])
    _add_health_period(parser)
