"""The jobs of a data directory. Each has a directory in HOME/jobs, with these entries:

    lock      locked for as long as the job's process lives
    record    JSON: the command and its start, then its session and how it ended
    error     JSON: its error's identifier and values, if any. Version 0.4.0 hides a job whose record has them
    control   the socket on which the process reports its state

Links, viewers' addresses and guests' messages stay in the memory of the process, and never reach the disk.
"""

import json
import secrets
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, Unpack

from node.control.client import ask
from node.control.schema import json_as
from node.exits import CommandError, ErrorFields, IdentifiedError, UnavailableError, UsageError, explain_os_errors
from node.files.failures import reporting_failure
from node.files.file_lock import file_lock
from node.files.state_file import OnDamage, StateFile
from node.home.layout import JOB_RECORD, remove_tree
from node.sessions.recording.journal_lock import LOCK_FILE, is_recording
from pipeline import durable
from pipeline.clock import wall_ms

RECORD_FILE: Final = JOB_RECORD
ERROR_FILE: Final = "error"
ENDED_KEPT: Final = 5
"""The number of ended jobs whose outcome is kept when another job starts."""
ANSWER_S: Final = 3.0
KILLED: Final = "its process was killed or the computer was switched off; what was recorded until then is kept"


@dataclass(frozen=True, slots=True)
class Job:
    """A running or ended job. The fields from `answers` on are known only while its process responds."""

    id: str
    command: str
    started: int
    session: str = ""
    """The ID of the session that it records. A visit to another desktop has none."""
    has_ended: bool = False
    error: str = ""
    error_id: str | None = None
    error_values: Mapping[str, object] = field(default_factory=dict)
    answers: bool = False
    is_ending: bool = False
    progress: str = ""
    """What the command is waiting for, such as tor."""
    invitation: str = ""
    """The newest link or invitation of a shared desktop."""
    expires: int = 0
    reachable: bool = False
    """Whether the onion service of the link is published."""
    url: str = ""
    """The address of the viewer of a visit."""
    code: str = ""
    """The verification code of a visit."""
    warnings: Sequence[str] = ()
    messages: Sequence[str] = ()
    """The newest events, such as a guest's arrival or chat message."""
    messages_dropped: int = 0

    @property
    def failure(self) -> IdentifiedError:
        """The error that ended the job."""
        return IdentifiedError(self.error, self.error_id, **self.error_values)


class JobOutcome(ErrorFields, total=False):
    """The fields that a job's process adds to its record."""

    session: str
    has_ended: bool


class _JobRecord(JobOutcome):
    command: str
    started: int


def _parse_record(data: bytes) -> _JobRecord:
    record = json_as(_JobRecord)(data)
    Job("", **record)  # rejects unknown fields
    return record


JOB: Final = StateFile(f"jobs/*/{RECORD_FILE}", _parse_record, OnDamage.IGNORE, "the web UI does not show this job")
JOB_ERROR: Final = StateFile(
    f"jobs/*/{ERROR_FILE}", json_as(ErrorFields), OnDamage.IGNORE, "the web UI shows this job's error in English"
)


@contextmanager
def new_job(jobs: Path, command: str) -> Iterator[tuple[Path, int]]:
    """Create a job's directory, and yield it with the descriptor of its lock, for the process to inherit.

    Raises OSError.
    """
    for old in [job for job in stored_jobs(jobs) if job.has_ended][ENDED_KEPT:]:
        shutil.rmtree(jobs / old.id, ignore_errors=True)
    folder = jobs / secrets.token_hex(8)
    for path in (jobs, folder):
        path.mkdir(mode=0o700, exist_ok=True)
    try:
        with file_lock(folder / LOCK_FILE, create=True) as lock:
            _write_record(folder, {"command": command, "started": wall_ms()})
            yield folder, lock
    except OSError:
        shutil.rmtree(folder, ignore_errors=True)
        raise


def update_record(folder: Path, **fields: Unpack[JobOutcome]) -> None:
    """Add fields to a job's record. A failure does not end the job."""
    identity = {"error_id": fields.pop("error_id", None), "error_values": fields.pop("error_values", {})}
    with reporting_failure(folder.parent.parent, "jobs", "the state of the web UI's last job could not be stored"):
        if record := JOB.read(folder / RECORD_FILE):
            _write_record(folder, {**record, **fields})
            if identity["error_id"]:
                durable.replace(folder / ERROR_FILE, json.dumps(identity).encode(), 0o600)


def _write_record(folder: Path, fields: Mapping[str, object]) -> None:
    durable.replace(folder / RECORD_FILE, json.dumps(fields).encode(), 0o600)


def stored_jobs(jobs: Path) -> list[Job]:
    """Return the jobs as their records describe them, newest first."""
    stored = list[Job]()
    for folder in jobs.iterdir() if jobs.exists() else ():
        try:
            is_alive = is_recording(folder)  # first, because a process writes its outcome before it exits
        except OSError:  # only its record can show that it has ended
            is_alive = True
        if record := JOB.read(folder / RECORD_FILE):
            job = Job(folder.name, **record)
            if identity := JOB_ERROR.read(folder / ERROR_FILE):
                job = replace(job, error_id=identity.get("error_id"), error_values=identity.get("error_values", {}))
            stored.append(job if is_alive or job.has_ended else replace(job, has_ended=True, error=KILLED))
    return sorted(stored, key=lambda job: -job.started)


def current_jobs(jobs: Path) -> list[Job]:
    """Return the jobs with the state that their processes report, newest first. Blocks."""
    return [job if job.has_ended else _with_state(jobs, job) for job in stored_jobs(jobs)]


def _with_state(jobs: Path, job: Job) -> Job:
    try:
        return replace(job, answers=True, **ask(jobs / job.id, "state", patience_s=ANSWER_S))
    except (CommandError, OSError):  # it is starting, or has just ended
        return job


def stop_job(jobs: Path, wanted: str) -> None:
    """Ask a job to end as it would on Ctrl-C. Blocks; raises CommandError."""
    if _find(jobs, wanted).has_ended:
        return
    try:
        ask(jobs / wanted, "stop", patience_s=ANSWER_S)
    except (CommandError, OSError) as error:
        raise UnavailableError("this job does not respond, and may still be starting: try again") from error


def dismiss_job(jobs: Path, wanted: str) -> None:
    """Forget the outcome of a job that has ended. Raises CommandError."""
    if not _find(jobs, wanted).has_ended:
        raise UsageError("this job is still running: stop it first")
    with explain_os_errors(f"{jobs / wanted} cannot be removed"):
        remove_tree(jobs / wanted)


def _find(jobs: Path, wanted: str) -> Job:
    for job in stored_jobs(jobs):
        if job.id == wanted:
            return job
    raise UsageError("there is no such job: reload the page")
