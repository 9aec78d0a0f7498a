"""The child process of the backup scheduler, with the checks of state files that node.backup may not import."""

import sys

from node.backup.scheduler import main
from node.lost_files import BACKUP_CHECKS
from pipeline.programs import enter

if __name__ == "__main__":
    enter(main, *sys.argv[1:], BACKUP_CHECKS)
