"""However a command starts or fails, it prints one error message and exits with a code for the kind of cause."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from node.exits import CRASHED, NO, UNAVAILABLE, USAGE, CheckFailedError, UsageError
from node.runtime.entrypoint import explain

pytestmark = pytest.mark.real_start

COMMAND = [sys.executable, "-P", "-m", "node"]


@pytest.mark.parametrize(
    ("error", "code", "part"),
    [
        (CheckFailedError("no"), NO, "no"),
        (BaseExceptionGroup("", [ExceptionGroup("", [UsageError("in a group")])]), USAGE, "in a group"),
        (BaseExceptionGroup("", [ValueError(), KeyboardInterrupt()]), UNAVAILABLE, "interrupted"),
        (
            BaseExceptionGroup("", [ValueError(), BaseExceptionGroup("", [KeyboardInterrupt()])]),
            UNAVAILABLE,
            "interrupted",
        ),
        (BrokenPipeError(), UNAVAILABLE, ""),
        (MemoryError(), UNAVAILABLE, "memory"),
        (EOFError(), USAGE, "the input ended"),
        (OSError(28, "No space left on device", "/a/file"), UNAVAILABLE, "/a/file: no space left"),
        (OSError(24, "Too many open files"), UNAVAILABLE, "ulimit -n"),
    ],
)
def test_expected_errors_are_not_reported_as_crashes(error: BaseException, code: int, part: str) -> None:
    sentence, got = explain(error)
    assert (got, part in sentence) == (code, True)


def test_crash_has_own_exit_code_and_writes_private_report(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    for folders, expected in ((["gone", "."], "crash.txt"), (["gone"], "lucid-crash-")):
        sentence, code = explain(ZeroDivisionError("planted"), [tmp_path / folder for folder in folders])
        assert code == CRASHED
        (written,) = [file for file in tmp_path.iterdir() if expected in file.name]
        assert str(written) in sentence
        assert "ZeroDivisionError: planted" in written.read_text()
        assert written.stat().st_mode & 0o077 == 0


PLANTED = """
import sys
from node import cli
from node.commands.library import scrub
def crash(*_): raise ZeroDivisionError("planted")
scrub.run_scrub = crash
sys.exit(cli.main())
"""


@pytest.mark.component
def test_crash_is_reported_on_stderr_and_in_json(home: Path) -> None:
    words = [sys.executable, "-c", PLANTED, "--home", str(home), "scrub", "--json"]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (CRASHED, 1)
    assert str(home / "crash.txt") in done.stderr
    assert json.loads(done.stdout)["code"] == CRASHED


def run_in_shell(*words: str, setup: str = "", env: dict[str, str] | None = None) -> tuple[int, str]:
    """Run a command after the shell lines in `setup`. Return its exit code and stderr."""
    script = f'{setup}\nexec "$@"'
    done = subprocess.run(
        ["sh", "-c", script, "sh", *COMMAND, *words],
        capture_output=True,
        text=True,
        check=False,
        env={"PATH": os.environ["PATH"], "PYTHONPATH": str(Path(__file__).parents[2]), **(env or {})},
        timeout=60,
    )
    assert "Traceback" not in done.stderr, done.stderr
    return done.returncode, done.stderr


@pytest.mark.component
@pytest.mark.parametrize(
    ("setup", "code", "part"),
    [
        ("exec >/dev/full", UNAVAILABLE, "cannot be written: no space left"),
        ("exec >/dev/full 2>/dev/full", UNAVAILABLE, ""),
        ("exec >&- 2>&- <&-", 0, ""),
        ("mkdir gone; cd gone; rmdir ../gone", 0, ""),
        ("export LC_ALL=C PYTHONUTF8=0 PYTHONCOERCECLOCALE=0 PYTHONIOENCODING=ascii", 0, ""),
        ("umask 077", 0, ""),
    ],
)
def test_verify_works_in_unusual_process_environments(
    setup: str, code: int, part: str, recorded: str, home: Path, tmp_path: Path
) -> None:
    got, output = run_in_shell("--home", str(home), "verify", recorded, setup=f"cd {tmp_path}\n{setup}")
    assert (got, part in output) == (code, True), output
    assert output.count("\n") == (1 if part else 0)


@pytest.mark.component
def test_missing_data_or_working_directory_is_reported(tmp_path: Path) -> None:
    code, output = run_in_shell("sessions", env={"HOME": str(tmp_path)})
    assert (code, str(tmp_path / ".lucid") in output) == (UNAVAILABLE, True)
    code, output = run_in_shell(
        "sessions", env={"LUCID_HOME": "a"}, setup=f"cd {tmp_path}; mkdir gone; cd gone; rmdir ../gone"
    )
    assert (code, "was removed" in output) == (USAGE, True)


@pytest.mark.component
def test_usage_error_prints_one_line_and_json(capsys: pytest.CaptureFixture[str]) -> None:
    from node.cli import main

    for words in (["record", "--duration", "soon"], ["verify"], ["nonsense"], []):
        with pytest.raises(SystemExit) as ended:
            main([*words, "--json"])
        output = capsys.readouterr()
        assert (ended.value.code, output.err.count("\n")) == (USAGE, 1)
        assert json.loads(output.out)["code"] == USAGE


SLOW = """
import signal, sys, threading, time, trio
signal.signal(signal.SIGHUP, signal.SIG_DFL)  # also where the tests run under nohup
signal.signal(signal.SIGQUIT, signal.SIG_DFL)
from node import cli; from node.runtime import entrypoint
from node.commands.library import extract
from node.files.output_files import output
def blocking(console):
    console.say("begun")
    time.sleep(60)
def in_trio(console):
    async def task():
        console.say("begun")
        await trio.sleep_forever()
    async def main():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(task)
    trio.run(main)
def signalled_twice(console):
    try:
        blocking(console)
    finally:
        signal.raise_signal(signal.SIGTERM)
        console.say("cleaned up")
def stuck_in_thread(console):
    trio.run(trio.to_thread.run_sync, lambda: (console.say("begun"), threading.Event().wait()))
def slow(args, home, console):
    with output(args.out) as out:
        out.write(b"half")
        work(console)
work = globals()[sys.argv.pop(1)]
if work is stuck_in_thread:
    entrypoint.STOP_GRACE_S = 0
extract.run_extract = slow
sys.exit(cli.main())
"""


def signalled(work: str, by: signal.Signals, folder: Path) -> tuple[int, str, str]:
    """Signal a command that runs the function `work` of SLOW. Return its exit code, remaining stdout and stderr."""
    words = [sys.executable, "-c", SLOW, work, "--home", str(folder), "play", "abcd", "--out", str(folder / "new")]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == "begun\n"
        running.send_signal(by)
        out, err = running.communicate(timeout=60)
    return running.returncode, out, err


@pytest.mark.component
@pytest.mark.parametrize("work", ["blocking", "in_trio"])
@pytest.mark.parametrize("by", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT])
def test_signal_stops_command_and_removes_partial_output(work: str, by: signal.Signals, tmp_path: Path) -> None:
    assert signalled(work, by, tmp_path) == (UNAVAILABLE, "", "lucid-node: interrupted\n")
    assert os.listdir(tmp_path) == []


@pytest.mark.component
def test_a_second_sigterm_does_not_interrupt_the_cleanup(tmp_path: Path) -> None:
    expected = (UNAVAILABLE, "cleaned up\n", "lucid-node: interrupted\n")
    assert signalled("signalled_twice", signal.SIGTERM, tmp_path) == expected


@pytest.mark.component
def test_sigterm_ends_a_command_whose_thread_never_returns(tmp_path: Path) -> None:
    assert signalled("stuck_in_thread", signal.SIGTERM, tmp_path) == (UNAVAILABLE, "", "lucid-node: interrupted\n")
    assert not (tmp_path / "new").exists()


@pytest.mark.component
def test_interrupted_devnet_check_exits_with_error(tmp_path: Path) -> None:
    words = [*COMMAND, "devnet", "--nodes", "4", "--transport", "loopback", "--drill", "--dir", str(tmp_path / "net")]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as running:
        assert running.stdout is not None
        assert running.stdout.readline().startswith("Starting 4 nodes")
        running.terminate()
        _, err = running.communicate(timeout=60)
    assert (running.returncode, err) == (UNAVAILABLE, "lucid-node: interrupted\n")


def test_demo_directory_is_inside_the_checkout() -> None:
    from node.testbed.demo import RUN

    assert (RUN.parent / "lucid").is_file()
    assert RUN.name == ".run"
