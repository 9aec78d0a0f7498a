"""No program that the tests start tries to reach an outside host. Each is started as the other tests start it."""

import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
import trio

from tests import mongod
from tests.browser import browser
from tests.node.backup.servers import bucket, rclone, seaweedfs
from tests.outside import DEAD_END, attempts, watch
from tests.system.enclosed import UNSHARE

pytestmark = pytest.mark.system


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


@pytest.mark.parametrize("name", USES)
def test_no_external_connections_and_planted_query_is_detected(name: str, tmp_path: Path) -> None:
    if shutil.which("strace") is None or subprocess.run([*UNSHARE, "sh", "-c", DEAD_END], check=False).returncode:
        pytest.skip("this needs strace, and a network namespace with veth interfaces")
    if name == "mongodb":
        mongod.program("mongod")
    expected = ["127.0.0.1 port 53"] if name == "name server" else []
    assert watch([sys.executable, "-m", "tests.system.test_outside", name, str(tmp_path)]) == (0, expected)


@pytest.mark.parametrize(
    ("torrc", "is_allowed"),
    [("DisableNetwork 1\n#DirAuthority a 127.0.0.1:1 F\n", False), ("DisableNetwork 1\nHTTPSProxy 127.0.0.1:1", True)],
)
def test_tests_may_not_start_tor_for_public_network(torrc: str, is_allowed: bool, tmp_path: Path) -> None:
    (tmp_path / "torrc").write_text(torrc)
    command = ["tor", "--verify-config", "--defaults-torrc", "/dev/null", "-f", str(tmp_path / "torrc")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode == 0, "may not start tor" not in done.stdout) == (is_allowed, is_allowed)


def test_external_addresses_are_parsed_from_trace() -> None:
    v4 = '{{sa_family=AF_INET, sin_port=htons(443), sin_addr=inet_addr("{}")}}'.format
    v6 = (
        '{{sa_family=AF_INET6, sin6_port=htons(443), sin6_flowinfo=htonl(0), inet_pton(AF_INET6, "{}", &sin6_addr)}}'
    ).format
    trace = [
        f"7 connect(3<TCP:[1]>, {v4('127.0.0.9')}, 16) = 0",
        f"7 connect(3<TCPv6:[1]>, {v6('::ffff:127.0.0.1')}, 28) = 0",
        f"7 connect(3<TCP:[1]>, {v4('192.0.2.1')}, 16) = -1 EINPROGRESS",
        f"7 connect(3<TCPv6:[1]>, {v6('2001:db8::1')}, 28 <unfinished ...>",
        '7 sendto(3<UDP:[192.0.2.2:4000->192.0.2.3:123]>, "a", 1, 0, NULL, 0) = 1',
    ]
    assert attempts(trace) == ["192.0.2.1 port 443", "192.0.2.3 port 123", "2001:db8::1 port 443"]


if __name__ == "__main__":
    USES[sys.argv[1]](Path(sys.argv[2]))
