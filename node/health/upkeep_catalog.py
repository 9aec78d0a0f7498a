"""Every job of upkeep, for the hosts and `status`. As a program, it runs one of them (node/upkeep/job_child)."""

import sys
from typing import Final

from node.backup.upkeep import BACKUP, DRILL, ERASURE, FULL_DRILL, READ_BACK
from node.files.state_file import FileChecks
from node.health.upkeep import HEALTH
from node.search.upkeep import INDEX
from node.sessions.archive.upkeep import COLLECTION, DELIVERY
from node.sessions.upkeep import RECOVERY, RETENTION, STAMPING, SURVEY
from node.upkeep.declaration import UpkeepCatalog
from node.upkeep.job_child import run_job
from pipeline.programs import enter


def _file_checks() -> FileChecks:
    from node.health.lost_files import BACKUP_CHECKS  # imports a part of every feature

    return BACKUP_CHECKS


UPKEEP: Final = UpkeepCatalog(
    jobs=(
        SURVEY,
        RECOVERY,
        RETENTION,
        STAMPING,
        BACKUP,
        ERASURE,
        DRILL,
        FULL_DRILL,
        READ_BACK,
        DELIVERY,
        COLLECTION,
        INDEX,
        HEALTH,
    ),
    program=__name__,
    file_checks=_file_checks,
)

if __name__ == "__main__":
    enter(run_job, UPKEEP, *sys.argv[1:])
