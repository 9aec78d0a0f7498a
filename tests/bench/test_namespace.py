"""The desktop benchmarks run where no outside host can be reached."""

import subprocess
import sys

import pytest

WITH_FAKE = """
import socket, subprocess, sys, types
from tests.bench import __main__ as bench

def measure(folder, rounds):
    subprocess.run(["ip", "-oneline", "link"], check=True)
    with socket.create_server(("127.0.0.1", 0)) as server:
        socket.create_connection(server.getsockname()).close()

bench.load_benchmark = lambda name: types.SimpleNamespace(main=measure)
sys.exit(bench.main(sys.argv[1:]))
"""


@pytest.mark.component
def test_link_and_session_have_only_loopback_with_a_real_mtu(tmp_path):
    command = [sys.executable, "-c", WITH_FAKE, "link", "session", "--folder", tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if "cannot create a network namespace" in done.stderr:
        pytest.skip(done.stderr)
    assert done.returncode == 0, done.stderr
    interfaces = [line.split()[1:5] for line in done.stdout.splitlines() if " mtu " in line]
    assert interfaces == [["lo:", "<LOOPBACK,UP,LOWER_UP>", "mtu", "1500"]] * 2
