"""Programs and opened files in the audit trail, from the real strace and from /proc."""

import os
import shutil
import subprocess
from contextlib import ExitStack

import pytest

from pipeline.sources.activity.audit_programs import ProgramScanner
from pipeline.sources.activity.audit_trace import EVENT_RATE_MAX, REPEAT_S, DesktopTrace

pytestmark = pytest.mark.component


def traced(script, folder, *, files=True, now=lambda: 0.0):
    """Run a shell script under strace, and return the events and the raw trace."""
    trace, events = DesktopTrace(files=files, now=now), []
    trace.log = lambda kind, **fields: events.append({"k": kind, **fields})
    done = subprocess.run([*trace.command(), "sh", "-c", script], cwd=folder, capture_output=True, check=True)
    for line in done.stderr.split(b"\n"):
        trace.on_line(line)
    trace.end_second()
    return events, done.stderr


def opened(events):
    return [(event["name"], event["path"], event["write"]) for event in events if event["k"] == "file"]


def test_files_are_logged_with_their_full_path_and_libraries_are_not(tmp_path):
    name = 'a "b" = 3<c>\nä'
    events, _ = traced(f"echo x > '{name}'; cat '{name}' missing . '{name}'; true", tmp_path)
    path = str(tmp_path / name)
    assert [one for one in opened(events) if one[1].startswith(str(tmp_path / "a"))] == [
        ("sh", path, True),
        ("cat", path, False),
    ]
    assert not [one for one in opened(events) if "missing" in one[1] or one[1].startswith(("/usr/", "/dev/null"))]


def test_a_file_is_logged_again_after_the_repeat_time(tmp_path):
    ticks = iter(range(10_000))
    events, _ = traced(": > a; : > a", tmp_path, now=lambda: next(ticks) * REPEAT_S)
    assert opened(events).count(("sh", str(tmp_path / "a"), True)) == 2


def test_arguments_never_leave_the_desktop_and_programs_cannot_write_events(tmp_path):
    forged = '1<\\x61> execve("\\x61", [...], 0x1) = 0'
    events, raw = traced(f"/bin/true hunter2; printf '%s\\n' '{forged}' >&2; : > a", tmp_path, files=False)
    assert [event["name"] for event in events if event["name"] != "sh"] == ["true"]
    assert b"hunter2".hex().encode() not in raw.replace(b"\\x", b"")


def test_events_beyond_the_limit_are_counted(tmp_path):
    count = 3 * EVENT_RATE_MAX
    baseline = len(opened(traced(":", tmp_path)[0]))
    events, _ = traced(f"i=0; while [ $i -lt {count} ]; do : > $i; i=$((i+1)); done", tmp_path)
    assert len(opened(events)) == EVENT_RATE_MAX
    assert events[-1] == {"k": "dropped", "n": baseline + count - EVENT_RATE_MAX, "source": "files"}


def test_scanner_finds_new_programs_of_its_display_only(tmp_path):
    for name in ("earlier", "mine) x", "elsewhere", "unnamed"):
        (tmp_path / name).symlink_to(shutil.which("cat"))

    def start(stack, name, display, prefix=""):
        script = f'{prefix} "$0"; true'
        env = {"PATH": os.environ["PATH"], "DISPLAY": display}
        shell = subprocess.Popen(["sh", "-c", script, tmp_path / name], stdin=-1, stdout=-1, env=env)
        stack.enter_context(shell)
        shell.stdin.write(b"\n")
        shell.stdin.flush()
        shell.stdout.read(1)

    display = f":{os.getpid()}"
    with ExitStack() as stack:
        start(stack, "earlier", display)
        scanner = ProgramScanner(display)
        start(stack, "mine) x", f"{display}.0")
        start(stack, "elsewhere", f"{display}1")
        start(stack, "unnamed", display, "env -i")
        assert sorted(name for name, _ in scanner.scan()) == ["mine) x", "unnamed"]
        assert scanner.scan() == []
