"""Failures of work that has no caller to fail. `status`, `doctor` and the alerts report them until the work succeeds.

Each is the file HOME/failures/ACTIVITY, which holds its message, so any process can report or clear one.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from node.exits import reason
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.runtime.ownership import as_owner
from pipeline import durable

FAILURES_DIRECTORY: Final = "failures"
PART: Final = "part"
"""The kind of activity under which the supervisor reports a task that keeps failing."""
TOR_VERSION: Final = "tor-version"
"""The activity under which the access service reports a tor that is no longer recommended."""
LASTING_ATTEMPTS: Final = 3
"""So many failures in a row are no longer put down to chance, or to one peer's input."""


def _parse(data: bytes) -> str:
    if not data.endswith(b"\n"):
        raise ValueError("the message is incomplete")
    return data.decode().strip()


FAILURE: Final = StateFile(
    f"{FAILURES_DIRECTORY}/*", _parse, OnDamage.IGNORE, "the failure that it describes is unknown"
)


def activity_for(kind: str, subject: str | int) -> str:
    """Name an activity that fails separately for each subject, such as a backup destination. `kind` has no dot."""
    return f"{kind}.{subject}"


def kind_of(activity: str) -> str:
    """Return an activity's name without its subject."""
    return activity.partition(".")[0]


@contextmanager
def reporting_failure(root: Path, activity: str, what: str) -> Iterator[None]:
    """Continue after a file error in the block, and report it as `what: reason` until the same activity succeeds.

    `root` is the data directory, and `activity` a file name such as "traffic".
    """
    try:
        yield
    except OSError as error:
        file = f" ({error.filename})" if error.filename else ""
        report_failure(root, activity, f"{what}{file}: {reason(error)}")
    except DamagedFileError as error:
        report_failure(root, activity, f"{what}: {error}")
    else:
        clear_failure(root, activity)


class FailureStreak:
    """An activity that is reported only if it fails repeatedly. Counting starts again with each instance."""

    def __init__(self, root: Path, activity: str) -> None:
        self._root = root
        self._activity = activity
        self.count = 0
        clear_failure(root, activity)

    def add(self, message: str) -> None:
        """Count a failed attempt, and report it if the failure has lasted."""
        self.count += 1
        if self.count >= LASTING_ATTEMPTS:
            report_failure(self._root, self._activity, message)

    def reset(self) -> None:
        """End the streak and its report, because an attempt has succeeded."""
        self.count = 0
        clear_failure(self._root, self._activity)


def report_failure(root: Path, activity: str, message: str) -> None:
    """Store the message of a failed activity. Repeating the same message writes nothing."""
    file = root / FAILURES_DIRECTORY / activity
    if FAILURE.read(file) == message:
        return
    try:
        with as_owner(root):
            file.parent.mkdir(mode=0o700, exist_ok=True)
            durable.replace(file, f"{message}\n".encode(errors="replace"))
    except OSError:  # the health check finds a full or read-only disk without this file
        _log(activity, message)


def clear_failure(root: Path, activity: str) -> None:
    """Stop reporting an activity's failure."""
    file = root / FAILURES_DIRECTORY / activity
    try:
        if file.exists():  # a read-only disk also refuses to remove an absent file
            with as_owner(root):
                file.unlink(missing_ok=True)
    except OSError as error:
        _log(activity, f"cannot remove {file}: {reason(error)}")


def load_failures(root: Path) -> dict[str, str]:
    """Return the message of each activity whose last attempt failed."""
    try:
        return {file.name: message for file, message in FAILURE.read_all(root / FAILURES_DIRECTORY)}
    except DamagedFileError as error:
        return {FAILURES_DIRECTORY: str(error)}


def _log(activity: str, message: str) -> None:
    from node.runtime.log import EventLog  # slow to import

    EventLog().error("work.failed", activity=activity, reason=message)
