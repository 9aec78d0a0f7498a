"""`./lucid run`: the whole journey on real daemons, and what replaces tor and Xvfb where they are missing."""

import json
import os
import shlex
import subprocess
import tempfile
from pathlib import Path

import av
import pytest

from pipeline.programs import python_command
from pipeline.sources.testcard import SIZE, read_clock
from tests.ordinary_user import link_programs
from tests.repeating import busy_processes

pytestmark = pytest.mark.system


@pytest.fixture
def directory():
    with tempfile.TemporaryDirectory(prefix="run-") as name:  # socket paths are limited to 107 bytes
        yield Path(name)


def demonstrate(directory, *options, has_programs=False):
    variables = {name: value for name, value in os.environ.items() if name != "LUCID_RECORD"}
    if not has_programs:
        variables["PATH"] = str(link_programs(directory / "bin"))
    command = python_command("node.testbed.demo", "--root", ".run", *options)
    return subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True, check=False)


def assert_shows_a_running_clock(video):
    with av.open(video) as movie:
        times = [read_clock(frame.to_ndarray(format="gray").tobytes(), *SIZE) for frame in movie.decode(video=0)]
    times = [time for time in times if time is not None]  # a virtual desktop is empty at first
    assert len({*times}) > 10
    assert times == sorted(times)


def test_journey_needs_neither_tor_nor_an_x_server(directory):
    done = demonstrate(directory, "--chunks", "1")
    assert done.returncode == 0, done.stderr
    (notice,) = done.stderr.splitlines()
    assert notice.startswith("Without tor and Xvfb, loopback replaces Tor and generated frames replace the desktop")
    assert str(directory) not in done.stdout

    rows = [line.split(maxsplit=4) for line in done.stdout.partition("The network:\n")[2].splitlines()[1:6]]
    assert all(int(peers) > 0 for _, peers, *_ in rows)
    assert f"block {sum(int(row[3]) for row in rows)} in slot " in done.stdout
    assert [row[4].endswith(" MB") for row in rows] == [True, False, True, True, True]

    assert_shows_a_running_clock(*directory.glob(".run/*.mp4"))
    commands = [shlex.split(line) for line in done.stdout.partition("Try these next:\n")[2].splitlines()]
    commands.append(python_command("node", "verify", *directory.glob(".run/*.html"), "--home", "auditor"))
    codes = [subprocess.run(command, cwd=directory, check=False).returncode for command in commands]
    assert codes == [0, 1, 0, 0]


def test_tor_that_was_asked_for_is_never_replaced(directory):
    done = demonstrate(directory, "--transport", "tor")
    assert done.returncode == 3
    assert "tor is not installed" in done.stderr
    assert not (directory / ".run/net/0").exists()


@pytest.mark.long
@pytest.mark.parametrize("has_programs", [True, False], ids=["tor and Xvfb", "embedded"])
def test_journey_completes_beside_twenty_busy_processes(directory, has_programs):
    with busy_processes(20):
        done = demonstrate(directory, "--json", has_programs=has_programs)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout.splitlines()[-1])
    assert (result["transport"], result["generated"]) == (("tor", False) if has_programs else ("loopback", True))
    assert result["anchored"] == "final"
    assert_shows_a_running_clock(result["video"])
