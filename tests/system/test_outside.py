"""No program that the tests start tries to reach an outside host. Each is started as the other tests start it."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import mongod
from tests.outside import DEAD_END, attempts, watch
from tests.system.enclosed import UNSHARE
from tests.system.watched_programs import USES

pytestmark = pytest.mark.system


@pytest.mark.parametrize("name", USES)
def test_no_external_connections_and_planted_query_is_detected(name: str, tmp_path: Path) -> None:
    assert shutil.which("strace"), "strace is not installed: run `./lucid setup test`"
    if subprocess.run([*UNSHARE, "sh", "-c", DEAD_END], check=False).returncode:
        pytest.skip("this needs a network namespace with veth interfaces")
    if name == "mongodb":
        mongod.program("mongod")
    expected = ["127.0.0.1 port 53"] if name == "name server" else []
    assert watch([sys.executable, "-m", "tests.system.watched_programs", name, str(tmp_path)]) == (0, expected)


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
