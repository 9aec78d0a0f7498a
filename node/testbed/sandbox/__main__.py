"""Runs the sandbox as a process: python -P -m node.testbed.sandbox FOLDER PORT BLOCK_MS LAG [HEIGHT]

It prints its address as one line of JSON, and serves until it is stopped.
"""

import json
import sys
from pathlib import Path
from typing import NoReturn

from node.runtime.startup import permanent_imports

with permanent_imports():
    import trio

    from node.runtime import entrypoint
    from node.testbed.sandbox.server import serve_sandbox
    from pipeline.programs import enter


async def _serve(*words: str) -> NoReturn:
    async with serve_sandbox(Path(words[0]), *map(int, words[1:])) as details:
        sys.stdout.write(json.dumps(details.to_json()) + "\n")
        sys.stdout.flush()
        await trio.sleep_forever()


if __name__ == "__main__":
    enter(entrypoint.run, lambda: trio.run(_serve, *sys.argv[1:]), lambda error: sys.exit(str(error)))
