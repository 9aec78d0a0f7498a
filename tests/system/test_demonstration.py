"""`./lucid run`: the whole journey on real daemons, and what replaces tor and Xvfb where they are missing."""

import json
import os
import re
import shlex
import subprocess
import tempfile
from pathlib import Path

import av
import pytest

from node.testbed.demo import OWNER
from node.testbed.paired_devices import LABELS, NOTE
from pipeline.programs import python_command
from pipeline.sources.testcard import SIZE, read_clock
from tests.ordinary_user import link_programs
from tests.repeating import busy_processes

pytestmark = pytest.mark.system
ELECTION_ROW = r"B +([\d.]+ \w?B) +(\d+) MB +(\d+) % +(\d+)"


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

    _, *blocks = (block.splitlines() for block in done.stdout.split("\n\n"))
    parts = {heading.partition(":")[0]: lines for heading, *lines in blocks}
    assert [*parts] == ["Recording", "DHT", "Gossip", "CRDT", "PoOT consensus", "Tor", "Chain", "Try these next"]
    assert re.search(r" found \w+ in \d hops? ", parts["DHT"][0])
    assert all(int(line.split()[1]) > 0 for line in parts["Gossip"][1:])
    assert re.search(f'label "({"|".join(LABELS)})", .*"{NOTE}"', parts["CRDT"][-1])
    assert parts["Tor"][0].startswith("  not in this run")
    _, *rows, _, _ = parts["PoOT consensus"]
    stored, credit, weight, led = zip(*(re.search(ELECTION_ROW, row).groups() for row in rows), strict=True)
    assert (stored[OWNER], len({*stored}) > 2) == ("0 B", True)
    assert sum(int(mb) > 0 and int(count) > 0 for mb, count in zip(credit, led, strict=True)) >= 2
    assert max(map(int, weight)) > 2 * int(weight[OWNER]), "storing should outweigh being online"

    assert_shows_a_running_clock(*directory.glob(".run/*.mp4"))
    commands = [shlex.split(line) for line in done.stdout.partition("Try these next:\n")[2].splitlines()]
    commands.append(python_command("node", "verify", *directory.glob(".run/*.html"), "--home", "auditor"))
    codes = [subprocess.run(command, cwd=directory, check=False).returncode for command in commands]
    assert codes == [0, 1, 0, 0, 0]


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
    assert (result["anchored"], result["lookup"]["found"], NOTE in result["edits"]["notes"]) == ("final", True, True)
    assert result["heads_anchored"]
    assert_shows_a_running_clock(result["video"])
