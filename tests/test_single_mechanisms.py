"""House rules: one way to start, enter and talk to a Python process, hand over keys, back off, wait and write."""

import re
from fnmatch import fnmatch
from pathlib import Path

import pytest

from tests.long_waits import long_waits
from tests.plain_writes import EXCUSED, plain_writes

ROOT = Path(__file__).parent.parent
PROGRAMS = {"node/__main__.py", "netsim/__main__.py"}
"""Installed scripts call their `main` directly, so it installs the guard itself."""
DELAY = r"[\w.]*(?i:delay|pause|wait|retry|backoff|again|sleep)\w*"

RULES = {
    # The remedy, the pattern, exactly the files that may contain it, and examples of violations.
    "start Python with pipeline.programs.python_command": (
        r"sys\.executable\b|\bmultiprocessing\b|ProcessPool|[\[(]\s*\"python3?\",",
        {
            "pipeline/programs.py",
            *("node/appliance/oci.py", "node/appliance/venv.py"),  # compileall with -I
            # These use only its path.
            *("netsim/runs/executor.py", "node/appliance/installed_versions.py", "node/testbed/demo.py"),
        },
        ['[sys.executable, "-m", "node"]', '["python3", "-m", "node"]', "import multiprocessing"],
    ),
    "enter a process with pipeline.programs.enter": (
        r'__name__ == "__main__":\n(?!(    os\.umask.*\n)?    enter\()',
        {*PROGRAMS, "pipeline/proofs/lucid_check.py"},  # the independent checker imports nothing of Lucid
        ['if __name__ == "__main__":\n    main()\n'],
    ),
    "leave the guard to the entry point, so that it is never installed in another's program": (
        r"(?<!def )forbid_leaks\(",
        {"pipeline/programs.py", *PROGRAMS},
        ["forbid_leaks()"],
    ),
    "exchange messages with a child through pipeline.child_channel and pipeline.child_messages": (
        (
            r"(?s)\A(?=.*\b(?:python_command|enter)\().*?"  # in a module that starts or is a process
            r"(?:json\.dump\(|(?:\.write|sendall|send_all)\([^\n]*json\.dumps|socketpair\(|stderr\.splitlines\(\)\[-1)"
        ),
        {
            "node/access/desktops/assignment.py",  # the socket of a channel to a process that outlives its parent
            "node/alerts/desktop.py",  # it writes a state file, and reads nothing from the launcher that it starts
            "node/backup/upkeep_jobs.py",  # its answer to a daemon of 0.4.0
            "node/testbed/sandbox/__main__.py",  # the details of a sandbox for tests
            "node/virtual_desktops/sandbox/enclosure.py",  # its child is bubblewrap, which has its own format
            "pipeline/sources/screen.py",  # the answer to a probe, in a released form of varying length
        },
        [
            'sys.stdout.write(json.dumps(result) + "\\n")\nenter(main)',
            "json.dump(report, sys.stderr)\nenter(main)",
            "ours, theirs = socket.socketpair()\npython_command(module, theirs.fileno())",
            "python_command(module)\nreason = done.stderr.splitlines()[-1]",
        ],
    ),
    "hand keys to a child with node.wallet.child_keys": (
        r"seal_vault\(replace\(.*None\), None\)|open_vault\((bytes\.fromhex|\w+\.read\(\))",
        {"node/wallet/child_keys.py"},
        ["seal_vault(replace(secrets, eras=None), None)", "open_vault(pipe.read(), None)"],
    ),
    "change config.toml with Home.write_settings or node.home.settings_text": (
        r"settings\.write_(text|bytes)\(|\bsed .*config\.toml|durable\.\w+\([\w.]*\.settings\b",
        set(),
        ["home.settings.write_text(text)", "sed -i s/a/b/ config.toml", "durable.replace(home.settings, data)"],
    ),
    "stream a response with node.web.streaming, which closes its generator": (
        r"\bStreamingResponse\b",
        {"node/web/streaming.py"},
        ["return StreamingResponse(parts)"],
    ),
    "double a delay with consensus.backoff": (
        (
            r"(?m)^(?=.*(?:\*|<<)).*?"  # the rest is slow, so it gets only the lines that can match
            rf"(?:\b{DELAY} (\*= 2\b|<<|\* 2 ?\*\*|\* \(1 <<)|\b2 ?\*\* ?(min\(|attempt|fail|tries)"
            rf"|\b(?P<delay>{DELAY}) = .*(\b2 \* (?P=delay)\b|(?P=delay) \* 2\b)"
            r"|\b(?P<any>[\w.]+) = .*min\((2 \* (?P=any)|(?P=any) \* 2),)"
        ),
        {"consensus/backoff.py"},
        ["pause *= 2", "n = min(2 * n, MOST)", "wait = min(MOST, wait * 2)", "retry_ms << n", "sleep(2**attempt)"],
    ),
    "read the clock that counts a suspension with pipeline.clock.uptime_ms": (
        r"time\.CLOCK_BOOTTIME",
        {"pipeline/clock.py", "pipeline/sources/screen.py"},  # it converts the timestamps of several clocks
        ["time.clock_gettime(time.CLOCK_BOOTTIME)"],
    ),
}

AWAKE_TIME = {
    "it limits work, and none is done during a suspension": (
        "node/access/visiting/visit_process.py:wait_for_ending",
        "node/sessions/replicas/custodian.py:_download",
        "node/sessions/replicas/download_audit.py:_download",
    ),
    "it paces work or retries, and nothing expires meanwhile": (
        "node/joining/sync/history.py:run",
        "node/sessions/replicas/disk_upkeep.py:_compare_file",
        "node/sessions/replicas/review.py:run",
        "pipeline/sources/capture.py:capture",
    ),
    "an audit just after waking would blame a storage node for the lost connection": (
        "node/sessions/replicas/download_audit.py:run",
    ),
    "it only frees what is unused": (
        "node/joining/sync/server.py:run",
        "node/search/api.py:release_when_idle",
    ),
    "it lasts seconds, although it is computed from the calendar": (
        "node/net/host.py:_watch_timers",
        "node/net/presence.py:_keep_registry",
    ),
}
"""The functions whose long waits stay on trio's clock, under the reason."""


@pytest.fixture(scope="module")
def sources():
    paths = [path for package in ("consensus", "pipeline", "node", "netsim") for path in (ROOT / package).rglob("*.py")]
    return {path.relative_to(ROOT).as_posix(): path.read_text() for path in paths}


@pytest.mark.parametrize("remedy", RULES)
def test_mechanism_exists_once(sources, remedy):
    pattern, allowed, violations = RULES[remedy]
    assert [text for text in violations if not re.search(pattern, text)] == []
    assert {path for path, text in sources.items() if re.search(pattern, text)} == allowed, remedy


@pytest.mark.parametrize(
    ("body", "is_long"),
    [
        ("await trio.sleep(3600)", True),
        ("with trio.move_on_after(RENEWED_MS / 1000): pass", True),
        ("due = trio.current_time() + RENEWED_MS / 1000; await trio.sleep_until(due)", True),
        ("delays = RetryDelays(1, RENEWED_MS / 1000); await trio.sleep(delays.next())", True),
        ("await trio.sleep(self._epoch_s)", True),
        ("await trio.sleep((opens - clock.now()) / 1000)", True),
        ("await trio.sleep(min(POLL_S, self._epoch_s))", False),
        ("await trio.sleep(POLL_S)", False),
    ],
)
def test_long_wait_is_recognised(body, is_long):
    source = f"RENEWED_MS: Final = 24 * 3_600_000\nPOLL_S = 5\nasync def run():\n    {body}\n"
    assert long_waits({"a.py": source}) == ({"a.py:run"} if is_long else set())


def test_long_waits_count_a_suspension(sources):
    product = {path: text for path, text in sources.items() if not path.startswith(("netsim/", "node/testbed/"))}
    excused = {wait for waits in AWAKE_TIME.values() for wait in waits}
    waits = long_waits(product)
    assert not waits - excused, "use node.runtime.calendar_waits, or give the reason in AWAKE_TIME"
    assert not excused - waits, "remove these from AWAKE_TIME"


@pytest.mark.parametrize(
    ("body", "is_plain"),
    [
        ("file.write_text(text)", True),
        ("open(file, mode='ab')", True),
        ("file.open('r+b')", True),
        ("os.open(file, os.O_WRONLY | os.O_CREAT)", True),
        ("run_sync(shutil.copy, file, other)", True),
        ("file.replace(other)", True),
        ("file.touch()", True),
        ("file.open('rb')", False),
        ("text.replace('a', 'w')", False),
        ("durable.touch(file)", False),
    ],
)
def test_plain_write_is_recognised(body, is_plain):
    assert plain_writes({"a.py": f"def run():\n    {body}\n"}) == ({"a.py:run"} if is_plain else set())


def test_writes_survive_a_power_cut(sources):
    writes = plain_writes(sources)
    excused = [pattern for patterns in EXCUSED.values() for pattern in patterns]
    unexcused = [write for write in writes if not any(fnmatch(write, pattern) for pattern in excused)]
    assert not unexcused, "use pipeline.durable, or give the reason in tests/plain_writes.py"
    unused = [pattern for pattern in excused if not any(fnmatch(write, pattern) for write in writes)]
    assert not unused, "remove these from tests/plain_writes.py"
