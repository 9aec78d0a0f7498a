"""Runs a command from a small process and prints its wall time, CPU time, peak memory in KB and exit status.

Linux includes the parent's memory in a new program's peak, so the parent must be smaller than anything worth measuring.
Run it as `python -I -S alone.py COMMAND …`, which needs 9 MB.
"""

import os
import sys
import time

began = time.perf_counter()
quiet = (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0)
pid = os.posix_spawnp(sys.argv[1], sys.argv[1:], os.environ, file_actions=[quiet])
_, status, usage = os.wait4(pid, 0)
print(time.perf_counter() - began, usage.ru_utime + usage.ru_stime, usage.ru_maxrss, os.waitstatus_to_exitcode(status))
