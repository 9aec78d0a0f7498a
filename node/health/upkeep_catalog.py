"""What the hosts of upkeep run. As a program, it runs one job (node/upkeep/job_child)."""

import sys
from typing import Final

from consensus.ids import Millis
from node.files.state_file import FileChecks
from node.health.upkeep import JOBS
from node.home.data_directory import Home
from node.upkeep.declaration import UpkeepCatalog
from node.upkeep.job_child import run_job
from pipeline.programs import enter


def _file_checks() -> FileChecks:
    from node.health.lost_files import BACKUP_CHECKS  # imports a part of every feature

    return BACKUP_CHECKS


def _check_health(home: Home, now: Millis) -> None:
    from node.health.monitor import check_once  # only the job's process needs it

    check_once(home, now)


UPKEEP: Final = UpkeepCatalog(
    jobs=JOBS,
    program=__name__,
    file_checks=_file_checks,
    check_health=_check_health,
)

if __name__ == "__main__":
    enter(run_job, UPKEEP, *sys.argv[1:])
