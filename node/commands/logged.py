"""Writes each command to the administrative log, when it starts and when it ends.

Each command declares its entry with `logged` or `not_logged`. It runs even if the log cannot be written: its user has
access to the files anyway, and must be able to record, to free a full disk, and to rescue data from a read-only one.
"""

import argparse
import os
import threading
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from node.admin_log.details import loggable
from node.admin_log.unlocked import take_identity
from node.exits import DONE, NO, CommandError, reason
from node.home.data_directory import Home
from node.runtime.ownership import as_owner
from node.text.console import Console

if TYPE_CHECKING:
    from consensus.signing import KeyPair
    from node.admin_log.entries import AdminEvent

_NO_LOGIN_USER: Final = 2**32 - 1


def local_actor() -> str:
    """Name the user of this process. After sudo or su, that is still the user who logged in."""
    import pwd  # Unix only

    user = os.getuid()
    with suppress(OSError, ValueError):
        login = int(Path("/proc/self/loginuid").read_text(encoding="utf-8"))
        user = user if login == _NO_LOGIN_USER else login
    with suppress(KeyError):
        return f"user:{pwd.getpwuid(user).pw_name}"
    return f"user:{user}"


def run_logged(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Run a command between its two entries, and return its exit code."""
    from node.admin_log.entries import FAILED, REFUSED, STARTED, SUCCEEDED, AdminEvent

    action, directory = args.declared.action(args), args.declared.directory(args)
    logged_home = home if directory is None else Home(Path(directory).absolute())
    writer = _CommandLog(logged_home, console)
    take_identity(logged_home.admin_log)  # an earlier command of this process may have left one
    started = writer.append(AdminEvent(args.actor, "command", action, STARTED, loggable(vars(args))))
    code = None
    try:
        code = int(args.handler(args, home, console))
    except CommandError as error:
        code = error.code
        raise
    finally:
        # The command may have asked for a reason, and its result has the full ID of its session.
        details = loggable(vars(args))
        details |= loggable({"session": console.last_result.get("session"), "reason": console.typed_reason})
        if console.logged_sessions:
            details["session"] = " ".join(dict.fromkeys(console.logged_sessions))  # never shortened
        if code:
            details["exit_code"] = str(code)
        outcome = SUCCEEDED if code == DONE else (console.logged_outcome or REFUSED) if code == NO else FAILED
        event = AdminEvent(args.actor, "command", action, outcome, details, started)
        writer.append(event, take_identity(logged_home.admin_log))
    return code


def log_job_session(home: Home, job: str, session: bytes) -> None:
    """Log the session that a job has opened, which did not exist yet when the web UI logged the job's start."""
    from node.admin_log.entries import NODE, SUCCEEDED, AdminEvent
    from node.admin_log.writer import AdminLog

    event = AdminEvent(NODE, NODE, "open session", SUCCEEDED, {"session": session.hex(), "job": job})
    threading.Thread(target=AdminLog(home.admin_log).try_append, args=(event,)).start()


class _CommandLog:
    """Appends a command's entries, and warns once if that fails."""

    def __init__(self, home: Home, console: Console) -> None:
        self._home = home
        self._console = console
        self._has_warned = False

    def append(self, event: "AdminEvent", identity: "KeyPair | None" = None) -> int | None:
        """Return the number of the new entry, or None if there is no usable data directory or writing failed."""
        from node.admin_log.writer import AdminLog

        try:
            self._home.check()
        except (CommandError, OSError):
            return None
        try:
            with as_owner(self._home.path):
                return AdminLog(self._home.admin_log, identity).append(event)
        except OSError as error:
            if not self._has_warned:
                self._console.warn(f"this command cannot be written to the administrative log: {reason(error)}")
            self._has_warned = True
            return None
