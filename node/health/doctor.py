"""What is looked at to tell whether this machine and this home are well, each matter with the check for it."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from node.alerts.findings import TWICE, Check, Finding
from node.appliance import firewall
from node.config import Home
from node.control.client import PATIENCE_S, DaemonStartingError, NoDaemonError, ask, connect, served_by
from node.exits import CommandError, reason
from node.health import check_exposure, check_network, check_system
from node.health import check_home as at_home
from node.updates.status import updates


def examined(home: Home, checks: Mapping[str, Check]) -> list[tuple[str, list[Finding]]]:
    """What each check finds."""
    return [(name, list(_looked(check, home))) for name, check in checks.items()]


def _looked(check: Check, home: Home) -> Iterator[Finding]:
    """What a check finds; a file that it could not look at is a finding, and stops no other check."""
    try:
        yield from check(home)
    except OSError as error:
        yield Finding("file.unreadable", f"{error.filename or home.path}: {reason(error)}", stops=True)


def of_machine() -> dict[str, Check]:
    """All that does not depend on the terminal or the desktop that asks."""
    return {
        "Python": check_system.python,
        "libraries": check_system.packages,
        "home and settings": at_home.folder,
        "permissions": check_exposure.permissions,
        "key vault": at_home.vault,
        "records": at_home.records,
        "restore drill": at_home.drilled,
        "backup": at_home.backed_up,
        "network": check_network.membership,
        "tor": check_network.tor,
        "setpriv": check_system.program("setpriv", "util-linux", stops=True),
        "daemon": daemon,
        "service": check_system.boot,
        "firewall": firewall.loaded,
        "updates": updates,
        "disk": check_system.disk,
        "clock": check_system.clock,
        "FFmpeg": check_system.program("ffmpeg", "ffmpeg"),
    }


def daemon(home: Home) -> Iterator[Finding]:
    """Whether it answers, what it says of tor, and what its sockets are."""
    try:
        facts, pid = ask(home.path, "status", patience_s=PATIENCE_S), _served_by(home)
    except NoDaemonError as error:
        yield Finding("daemon.absent", str(error))
        return
    except TimeoutError:
        pid = _served_by(home)
        mend = f"`kill -KILL {pid}`, and start it again"
        yield Finding(
            "daemon.frozen", f"the daemon ({pid}) does not answer within {PATIENCE_S:g} s: {mend}", stops=True
        )
    except DaemonStartingError as error:
        pid = _served_by(home)
        yield Finding("daemon.starting", str(error))
    except CommandError as error:
        yield Finding("daemon.refuses", str(error), stops=True)
        return
    else:
        yield from told(facts)
    yield from _leaks(home, pid)


def _leaks(home: Home, pid: int) -> list[Finding]:
    """The kernel hides the sockets of a service from its own user, who is in another namespace: then the daemon looks."""
    found = list(check_exposure.leaks(pid))
    if any(one.code == "leak.unknown" for one in found):
        with suppress(CommandError, TimeoutError):
            return [Finding(**one) for one in ask(home.path, "leaks", patience_s=PATIENCE_S)["findings"]]
    return found


def told(facts: Mapping[str, Any]) -> Iterator[Finding]:
    """What the status of a daemon says that is wrong."""
    yield from _tor(facts.get("tor"))
    if facts.get("identity_twice"):
        yield Finding("identity.twice", TWICE, stops=True)


def _served_by(home: Home) -> int:
    """The process that serves the home's control socket."""
    with connect(home.path, PATIENCE_S) as sock:
        return served_by(sock)


def _tor(facts: dict[str, Any] | None) -> Iterator[Finding]:
    if facts is not None and facts["state"] != "up":
        why = facts["reason"] or "it is on its way; ask again in a minute"
        yield Finding(f"tor.{facts['state']}", f"the daemon's tor is {facts['state']}: {why}")
