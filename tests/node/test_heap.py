"""The daemon's process gives the memory of a chunk back when it is done with it."""

import subprocess
import sys

PROGRAM = """
import threading
from node.cli import main

def heap_mb():
    with open("/proc/self/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("RssAnon")) // 1000

def handle_chunks(done):
    for _ in range(3):
        chunk = b"x" * 16_000_000
        del chunk
    done.wait()  # threads that exist at the same time have separate heaps

main(["run", "--home", "absent"])
before, done = heap_mb(), threading.Barrier(3)
threads = [threading.Thread(target=handle_chunks, args=[done]) for _ in range(3)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(heap_mb() - before)
"""


def test_chunks_that_worker_threads_have_freed_leave_the_process(tmp_path):
    done = subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert int(done.stdout) < 8
