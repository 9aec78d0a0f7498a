"""The handler that starts jobs. It runs in the daemon, so that the web UI's process never holds the node's keys."""

import json
import subprocess
from collections.abc import Mapping
from typing import Final

import trio

from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, ErrorId, UnavailableError, reason
from node.home.data_directory import Home
from node.jobs.calls import START_JOB, StartJobResult
from node.jobs.directory import new_job, stored_jobs
from node.jobs.options import RECORD
from node.jobs.requests import job_request
from node.wallet.child_keys import offer_keys
from node.wallet.vault import Secrets
from pipeline.programs import python_command

JOBS_MAX: Final = 4
"""The number of jobs that run at once. Each may encode video and run a tor."""


class JobApi:
    """The handler of `start_job`."""

    def __init__(self, home: Home, secrets: Secrets) -> None:
        self._home = home
        self._secrets = secrets

    def register(self, control: ControlServer) -> None:
        """Register the handler."""
        control.register(START_JOB, self._start)

    async def _start(self, request: Request[Mapping[str, object]]) -> StartJobResult:
        """Start a job, and return without waiting for its command to succeed."""
        job_request(request.args)  # an invalid request is refused here, where the form can still be corrected
        command = str(request.args["command"])
        running = [job.command for job in stored_jobs(self._home.jobs) if not job.has_ended]
        if command == RECORD and RECORD in running:
            raise CheckFailedError(
                "a recording that was started here is still running: stop it first", ErrorId.ALREADY_RECORDING
            )
        if len(running) >= JOBS_MAX:
            raise CheckFailedError(f"{JOBS_MAX} recordings, shared desktops and visits are running: end one first")
        try:
            with (
                offer_keys(self._secrets) as keys,
                new_job(self._home.jobs, command) as (folder, lock),
                trio.CancelScope(shield=True),
            ):
                # setsid exits at once, so the job is not this process's child, and gets none of its terminal's signals.
                await trio.run_process(
                    ["setsid", "--fork", *python_command("node.commands.job", self._home.path, folder.name)],
                    stdin=json.dumps({"arguments": request.args, "keys": str(keys)}).encode(),
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                    pass_fds=(lock, keys),
                    check=False,
                )
        except OSError as error:
            raise UnavailableError(f"`{command}` cannot be started: {reason(error)}") from error
        return {"job": folder.name}
