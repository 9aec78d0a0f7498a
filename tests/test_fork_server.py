"""The fork server: a forked program finds what a started one would, and every program also starts without it."""

import json
import os
import re
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from pipeline.programs import python_command
from tests.fork_server import PACKAGES, ROOT, parse_command, real_starts, serving
from tests.system.waiting import wait_blocking

pytestmark = pytest.mark.component

PROGRAMS = sorted(
    ".".join(path.relative_to(ROOT).with_suffix("").parts)
    for package in PACKAGES
    for path in (ROOT / package).rglob("*.py")
    if re.search(r'^if __name__ == "__main__":', path.read_text(), re.MULTILINE)
)
WAITING = python_command("pipeline.video.thumbnail_decoder", 64)
"""A program that reads its input to the end before it does anything else."""
_FORKED_WITHOUT_EXEC = 0x40


def stat(pid):
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def is_fork(pid):
    return bool(int(stat(pid)[6]) & _FORKED_WITHOUT_EXEC)


def surroundings(pid):
    """Return what the kernel shows of a process, once that waits for its input."""
    directory = Path(f"/proc/{pid}")
    wait_blocking("read of the input", lambda: "pipe_read" in (directory / "wchan").read_text())
    status = dict(line.split(":", 1) for line in (directory / "status").read_text().splitlines())
    files = {path.name: os.readlink(path) for path in (directory / "fd").iterdir()}
    return {
        "status": [status[name] for name in ("PPid", "Umask", "SigBlk", "SigIgn")],
        "leads its session": int(status["NSsid"].split()[0]) == pid,
        "files": {number: file for number, file in files.items() if not file.startswith(("socket:", "pipe:"))},
        "directory": os.readlink(directory / "cwd"),
        **{name: (directory / name).read_bytes() for name in ("cmdline", "limits")},
        "environment": sorted((directory / "environ").read_bytes().split(b"\0")),
    }


@pytest.mark.parametrize("has_new_session", [False, True])
def test_fork_has_the_surroundings_of_a_started_program(has_new_session, tmp_path, monkeypatch):
    monkeypatch.setenv("GREETING", "grüß dich")
    command = ["setpriv", "--pdeathsig", "KILL", "--", "env", "A=b=c", *WAITING]

    def observe(file):
        options = {"cwd": tmp_path, "umask": 0o027, "pass_fds": [file.fileno()], "start_new_session": has_new_session}
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, env=os.environ, **options) as process:
            seen = surroundings(process.pid), is_fork(process.pid)
            process.terminate()
            assert process.wait() == -signal.SIGTERM
        return seen

    with (tmp_path / "output").open("w") as file:
        forked = observe(file)
        with real_starts():
            started = observe(file)
    assert (forked[1], started[1]) == (True, False)
    assert forked[0] == started[0]


@pytest.mark.parametrize("words", [["--version"], ["no-such-command"], ["--json", "sessions"]])
def test_fork_has_the_output_and_exit_code_of_a_started_program(words, tmp_path):
    def run():
        done = subprocess.run(python_command("node", "--home", tmp_path, *words), capture_output=True, check=False)
        return done.returncode, done.stdout, done.stderr

    forked = run()
    with real_starts():
        assert forked == run()


def test_fork_ends_with_its_parent():
    parent = f"""
import json, subprocess
from tests import fork_server
fork_server.start()
print(subprocess.Popen(["setpriv", "--pdeathsig", "KILL", "--", *json.loads({json.dumps(WAITING)!r})]).pid, flush=True)
import time; time.sleep(600)
"""
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", parent], cwd=ROOT, stdin=pipe, stdout=pipe) as process:
        try:
            pid = int(process.stdout.readline())
            assert (is_fork(pid), int(stat(pid)[1])) == (True, process.pid)
        finally:
            process.kill()
        assert process.stdout.read() == b""  # the fork had this pipe too, and its input is still open


@pytest.mark.parametrize("variable", ["PYTHONHASHSEED", "LC_PAPER"])
def test_other_start_up_settings_get_a_real_start(variable):
    with subprocess.Popen(WAITING, stdin=subprocess.PIPE, env=os.environ | {variable: "7"}) as process:
        surroundings(process.pid)
        assert not is_fork(process.pid)
        process.kill()


def test_fork_ignores_the_signals_that_its_parent_ignores_now(request):
    def observe():
        with subprocess.Popen(WAITING, stdin=subprocess.PIPE) as process:
            seen = surroundings(process.pid)["status"], is_fork(process.pid)
            process.kill()
        return seen

    for number, handler in ((signal.SIGINT, signal.SIG_IGN), (signal.SIGHUP, signal.SIG_DFL)):
        request.addfinalizer(partial(signal.signal, number, signal.signal(number, handler)))
    with serving():
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        with real_starts():
            status, _ = observe()
        assert observe() == (status, True)


def test_second_server_forks_programs_with_its_settings():
    def is_forked(**variables):
        with subprocess.Popen(WAITING, stdin=subprocess.PIPE, env=os.environ | variables) as process:
            surroundings(process.pid)
            result = is_fork(process.pid)
            process.kill()
        return result

    with serving(PYTHONHASHSEED="7"):
        assert (is_forked(PYTHONHASHSEED="7"), is_forked()) == (True, False)
    assert is_forked()


@pytest.mark.real_start
def test_marker_gives_a_real_start():
    with subprocess.Popen(WAITING, stdin=subprocess.PIPE) as process:
        surroundings(process.pid)
        assert not is_fork(process.pid)
        process.kill()


@pytest.mark.parametrize(
    "command",
    [
        python_command("pip"),
        python_command("node.virtual_desktops.sandbox.abstract_sockets"),
        ["env", "-i", *python_command("node")],
        ["unshare", "--net", *python_command("node")],
        [sys.executable, "-m", "node"],
    ],
)
def test_other_commands_are_not_forked(command, tmp_path):
    assert parse_command(python_command("node"), {}, tmp_path)
    assert parse_command(command, {}, tmp_path) is None


def test_stand_in_for_the_interpreter_is_not_forked(monkeypatch):
    monkeypatch.setattr(sys, "executable", "/bin/echo")
    assert subprocess.check_output(python_command("node", "--version")) == b"-P -m node --version\n"


@pytest.mark.parametrize("module", PROGRAMS)
def test_each_program_loads_in_a_new_interpreter(module):
    """The server imports modules in another order, which can hide a circular or missing import."""
    code = f"import os, runpy; runpy.run_module({module!r}); os._exit(0)"
    subprocess.run([sys.executable, "-P", "-c", code], check=True)
