"""Runs a command out of a small process and prints what it cost: wall seconds, CPU seconds, peak memory in KB, exit
status.

Linux counts the memory of whoever starts a program as that program's own, so the starter has to be smaller than
anything that is worth measuring: `python -I -S alone.py COMMAND …`, which takes 9 MB.
"""

import os
import sys
import time

began = time.perf_counter()
quiet = (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0)
pid = os.posix_spawnp(sys.argv[1], sys.argv[1:], os.environ, file_actions=[quiet])
_, status, usage = os.wait4(pid, 0)
print(time.perf_counter() - began, usage.ru_utime + usage.ru_stime, usage.ru_maxrss, os.waitstatus_to_exitcode(status))
