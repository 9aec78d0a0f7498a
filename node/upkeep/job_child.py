"""The child process that runs one job for node/upkeep/job_process. It reads the keys from FD:

python -P -m PROGRAM HOME JOB [FD]
"""

import gc
import math
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from node.exits import DONE
from node.home.data_directory import Home
from node.runtime import entrypoint
from node.upkeep.declaration import JobContext, UpkeepCatalog, UpkeepOutcome
from pipeline.child_messages import ChildProgress, send_message

if TYPE_CHECKING:
    from node.wallet.vault import Secrets


def run_job(catalog: UpkeepCatalog, folder: str, name: str, fd: str = "") -> int:
    """Run one job, and send its progress and outcome."""
    home = Home(Path(folder))
    (job,) = (job for job in catalog.jobs if job.name == name)
    send, sent_at = partial(send_message, sys.stdout.buffer), -math.inf

    def keys() -> "Secrets":
        from node.wallet.child_keys import receive_keys

        return receive_keys(home, fd)

    def progress(done: int, total: int) -> None:
        nonlocal sent_at
        if time.monotonic() - sent_at >= 1:
            sent_at = time.monotonic()
            send(ChildProgress(done, total))

    def work() -> int:
        send(
            job.run(
                JobContext(
                    home, keys, catalog.file_checks, catalog.check_health, progress=progress, has_own_process=True
                )
            )
        )
        return DONE

    code = entrypoint.run(work, lambda error: send(UpkeepOutcome(str(error))), [home.path])
    gc.freeze()  # collecting the modules at exit would take a quarter of a short job's CPU time
    return code
