"""Recorders, commands and a daemon share a data directory and are killed and started at random. No sealed data is
lost.
"""

import os
import random
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from node.control.client import answers
from node.store.reading import read_only
from tests.node.recorders import Recorder
from tests.system.crash import answer, lucid
from tests.system.homes import Homes

pytestmark = pytest.mark.system

STEPS = 10


class Scenario:
    """The processes that use one data directory, and the random actions on them."""

    def __init__(self, homes: Homes, stack: ExitStack, dice: random.Random) -> None:
        self.homes, self.stack, self.dice = homes, stack, dice
        self.home = homes.path(0)
        self.running, self.ended, self.killed = list[Recorder](), list[Recorder](), list[Recorder]()
        self.daemon: subprocess.Popen[bytes] | None = None

    def record(self) -> None:
        self.running.append(self.stack.enter_context(Recorder(self.home)))

    def give(self) -> None:
        for recorder in self.running:
            recorder.give(self.dice.randrange(300_000))

    def end(self) -> None:
        if self.running:
            recorder = self.running.pop(0)
            assert recorder.end() == 0
            self.ended.append(recorder)

    def kill(self) -> None:
        if self.running:
            recorder = self.running.pop()
            with read_only(self.home / "store") as reader:
                was_opened = reader.get("sessions", (bytes.fromhex(recorder.session),)) is not None
            recorder.process.kill()
            recorder.process.communicate()
            if was_opened:  # otherwise the daemon was starting and had not stored the opening yet
                self.killed.append(recorder)

    def label(self) -> None:
        for recorder in self.running[:1]:
            done = lucid(self.home, "label", recorder.session, "a label")
            assert done.returncode == 0, done.stderr

    def recover(self) -> None:
        if self.daemon is None:
            done = lucid(self.home, "recover")
            assert done.returncode == 0, done.stderr

    def toggle_daemon(self) -> None:
        """Start the daemon, or stop it with SIGKILL or SIGTERM."""
        if self.daemon is not None:
            self.daemon.send_signal(self.dice.choice([signal.SIGKILL, signal.SIGTERM]))
            self.daemon.wait(30)
            self.daemon = None
            return
        with (self.home / "log").open("ab") as log:
            self.daemon = subprocess.Popen(self.homes.command(0), stdout=log, stderr=log)
        self.stack.callback(self.daemon.kill)


@contextmanager
def scenario(folder: Path, seed: int) -> Iterator[Scenario]:
    homes = Homes(folder)
    homes.make([0])
    with ExitStack() as stack:
        yield Scenario(homes, stack, random.Random(seed))


@pytest.mark.parametrize("seed", [int(os.environ.get("LUCID_SEED", "1"))])
def test_random_kills_and_restarts_lose_no_recording(seed: int, tmp_path: Path) -> None:
    with scenario(tmp_path, seed) as scene:
        acts: list[Callable[[], None]] = [
            scene.record,
            scene.end,
            scene.kill,
            scene.label,
            scene.recover,
            scene.toggle_daemon,
            scene.toggle_daemon,
        ]
        scene.record()
        for _ in range(STEPS):
            scene.dice.choice(acts)()
            scene.give()
        while scene.running:
            scene.end()
        if scene.daemon is not None:
            scene.toggle_daemon()
        assert not answers(scene.home)
        assert lucid(scene.home, "recover").returncode == 0
        rows = {row["session"]: row for row in answer(lucid(scene.home, "sessions"))["sessions"]}  # type: ignore[attr-defined]
        assert rows.keys() >= {one.session for one in (*scene.ended, *scene.killed)}
        for recorder in (*scene.ended, *scene.killed):
            assert answer(lucid(scene.home, "verify", recorder.session))["valid"]
            played = tmp_path / "played"
            assert lucid(scene.home, "play", recorder.session, "--out", str(played)).returncode == 0
            data = played.read_bytes()
            assert recorder.given == data if recorder in scene.ended else recorder.given.startswith(data)
            assert rows[recorder.session]["complete"] == (recorder in scene.ended)
            played.unlink()
