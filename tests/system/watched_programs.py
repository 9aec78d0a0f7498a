"""Starts one of the programs that tests use, so that its connections can be watched."""

import socket
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import trio

from tests import mongod
from tests.browser import browser
from tests.node.backup.servers import bucket, rclone, seaweedfs


def use_s3_servers(folder: Path) -> None:
    with seaweedfs(folder / "weed", volumes=2) as (first, _), rclone(folder / "rclone") as second:
        for port in (first, second):
            with closing(bucket(port)) as store:
                store.put("name", b"data")
        # The master sends its first report too late for a test to observe, so its command line is checked.
        siblings = Path("/proc/thread-self/children").read_text().split()
        commands = [Path(f"/proc/{pid}/cmdline").read_text().split("\0") for pid in siblings]
        assert ["-telemetry=false" in command for command in commands if "master" in command] == [True]


def use_mongodb(_folder: Path) -> None:
    with mongod.servers() as servers:
        servers.replica_set("rs", range(mongod.PORT, mongod.PORT + 1))


def use_browser(kind: str, folder: Path) -> None:
    async def show() -> None:
        async with browser(kind) as tab:
            await tab.show(folder / "page.html")
            await tab.says("Sign in")

    (folder / "page.html").write_text("<form>Sign in <input type=password></form>")
    trio.run(show)


def ask_own_name_server(_folder: Path) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as server, socket.socket(type=socket.SOCK_DGRAM) as client:
        server.bind(("127.0.0.1", 53))
        client.sendto(b"query", server.getsockname())


USES: dict[str, Callable[[Path], None]] = {
    "s3": use_s3_servers,
    "mongodb": use_mongodb,
    **{kind: partial(use_browser, kind) for kind in ("chromium", "firefox", "webkit")},
    "name server": ask_own_name_server,
}

if __name__ == "__main__":
    USES[sys.argv[1]](Path(sys.argv[2]))
