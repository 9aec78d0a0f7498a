"""Running a job in a child process, which prints lines of JSON: `[DONE, TOTAL]` for progress, and last its outcome."""

import json
import os
from collections.abc import Callable
from contextlib import ExitStack, closing

import trio

from node.home.data_directory import Home
from node.upkeep.declaration import UpkeepJob, UpkeepOutcome
from node.wallet.child_keys import offer_keys
from node.wallet.vault import Secrets
from pipeline.child import child
from pipeline.programs import python_command

Progress = Callable[[int, int], None]


async def run_in_child(
    program: str, home: Home, job: UpkeepJob, secrets: Secrets | None, progress: Progress
) -> UpkeepOutcome:
    """Run a job to its end. Cancelling kills the process, which every job survives. Raises OSError."""
    outcome = None
    with ExitStack() as stack:
        keys = [] if secrets is None else [stack.enter_context(offer_keys(secrets))]
        reading, writing = os.pipe()
        output = stack.enter_context(closing(trio.lowlevel.FdStream(reading)))
        childs_end = stack.enter_context(os.fdopen(writing, "wb"))
        command = python_command(program, home.path, job.name, *keys)
        async with child(command, pass_fds=keys, stdout=writing, stderr=2) as running:
            childs_end.close()
            rest = b""
            async for data in output:
                *lines, rest = (rest + data).split(b"\n")
                for message in map(json.loads, lines):
                    if isinstance(message, list):
                        progress(*message)
                    else:
                        outcome = UpkeepOutcome(message["problem"], message["waiting"], message["result"])
            status = await running.wait()
    return outcome or UpkeepOutcome(f"its process exited with status {status}: see the log of the service")
