"""`./lucid decade [SESSIONS [NODES]]`: run the ten-year check, and exit with 1 unless every session is restored."""

import argparse
import shutil
import sys
import time
from dataclasses import replace
from pathlib import Path

import trio

from node.text.console import clock
from tests.decade.scenario import FULL, decade


def progress():
    began = time.monotonic()
    return lambda sentence: print(f"{clock(time.monotonic() - began):>8}  {sentence}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="./lucid decade", description=__doc__.partition(": ")[2])
    parser.add_argument(
        "sessions",
        type=int,
        nargs="?",
        default=FULL.sessions,
        help="number of sessions, with 10 chunks each (default: 100000)",
    )
    parser.add_argument(
        "nodes", type=int, nargs="?", default=FULL.nodes, help="final size of the network (default: 500)"
    )
    options = parser.parse_args()
    if options.sessions < 3 or options.nodes < 4:
        parser.error("at least 3 sessions and 4 nodes are required")
    folder = Path(__file__).parents[2] / ".run" / "decade"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    print(f"The data directories are in {folder}, and are kept if the check fails.")

    async def check() -> None:
        async with decade(folder, replace(FULL, sessions=options.sessions, nodes=options.nodes), progress()):
            pass

    trio.run(check)
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
