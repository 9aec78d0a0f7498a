"""Lucid's own processes: the guard against connections outside Tor, the import path, and the handover of keys."""

import os
import socket
import subprocess
import sys
from dataclasses import replace

import pytest

from node.home.data_directory import Home
from node.wallet.child_keys import offer_keys, receive_keys
from node.wallet.vault import Secrets, seal_vault
from pipeline.programs import python_command

pytestmark = [pytest.mark.component, pytest.mark.real_start]

# The probe raises only the audit event, so nothing is looked up even without the guard.
PROBE = """
import runpy, sys
from node.net.leaks import NetworkLeakError
try:
    {}
except SystemExit:
    pass
try:
    sys.audit("socket.gethostbyname", "name.invalid")
    print("unguarded")
except NetworkLeakError:
    print("guarded")
"""


@pytest.mark.parametrize(
    ("program", "expected"),
    [
        ("from node.__main__ import main; main()", "guarded"),
        ("from netsim.__main__ import main; main()", "guarded"),
        ("runpy.run_module('pipeline.sources.testcard', run_name='__main__')", "guarded"),
        ("from node.api import *", "unguarded"),
    ],
)
def test_only_our_own_processes_are_guarded(program, expected):
    output = subprocess.check_output([sys.executable, "-P", "-c", PROBE.format(program), "--help"], text=True)
    assert output.splitlines()[-1] == expected


@pytest.mark.parametrize("host", ["localhost", "LocalHost"])
@pytest.mark.parametrize("is_windows", [False, True])
def test_guard_allows_localhost_as_in_a_forwarded_display(host, is_windows, monkeypatch):
    if is_windows:
        monkeypatch.delattr(socket, "AF_UNIX")
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as client:
        client.connect((host, server.getsockname()[1]))
        assert client.getpeername() == server.getsockname()


def test_child_ignores_modules_in_the_working_directory(tmp_path):
    (tmp_path / "node.py").write_text("raise SystemExit(9)")
    assert subprocess.check_output(python_command("node", "--version"), cwd=tmp_path).startswith(b"lucid-node")


def test_offered_keys_are_read_once_and_not_through_proc(tmp_path):
    secrets = replace(Secrets.generate(), masters=(bytes(32),) * 1000, former=(bytes(32),) * 900)
    with offer_keys(secrets) as fd:
        with pytest.raises(OSError, match="No such device"):
            os.open(f"/proc/self/fd/{fd}", os.O_RDONLY)
        assert receive_keys(Home(tmp_path), str(os.dup(fd))) == replace(secrets, eras=None)
        assert os.read(fd, 1) == b""


def test_keys_from_a_released_parent_are_accepted(tmp_path):
    secrets = replace(Secrets.generate(), eras=None)
    vault = seal_vault(secrets, None)
    readable, writable = os.pipe()
    with open(writable, "wb") as pipe:
        pipe.write(vault)
    assert receive_keys(Home(tmp_path), str(readable)) == secrets
    assert receive_keys(Home(tmp_path), vault.hex()) == secrets
