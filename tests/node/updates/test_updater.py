"""A node updates in its rollout stage, rolls back unhealthy releases, and has a working version after any kill."""

import os
import signal
import subprocess
import sys
import time
import warnings
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch
from zipfile import ZipFile, ZipInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis, SessionId
from consensus.time_units import HOUR_MS
from node.alerts import load_alerts
from node.appliance.installed_versions import Versions
from node.appliance.release_info import Release, RolloutStage
from node.exits import CheckFailedError, UnavailableError
from node.home.data_directory import Home
from node.sessions.recording.journal_lock import recording_lock
from node.updates.preferences import UpdatePreferences, store_preferences
from node.updates.rollback import NodeOfflineError, ProgramCheck, settle, switch
from node.updates.status import update_status, updates
from node.updates.updater import PATIENCE_MS, PAUSE_MS, NodeUpdater
from tests.node.updates.publishers import Publishers

pytestmark = pytest.mark.component
NOW = Millis(1_800_000_000_000)
NODE = bytes(32)


class FakeNode:
    """A fake node with known bad versions. `ran` lists the versions that it was started with."""

    def __init__(self, versions: Versions, *bad: str) -> None:
        self._versions, self.bad, self.ran = versions, {*bad}, list[str]()

    def restart(self) -> None:
        self.ran.append(self._versions.running)

    def check_health(self, version: str) -> str:
        assert version == self._versions.running == self.ran[-1]
        return f"{version} crashed" if version in self.bad else ""


@pytest.fixture
def versions(tmp_path: Path) -> Versions:
    """Versions 1, 2 and 3 passed the health check in turn; 4 and 5 are only installed."""
    made = Versions(tmp_path / "opt")
    for version in "12345":
        folder = made.program(version).parent
        folder.mkdir(parents=True)
        (folder / "python").touch()
    for version in "123":
        assert switch(made, FakeNode(made), version, int(version), NOW)
    return made


def test_healthy_version_is_kept(versions: Versions) -> None:
    state = versions.state()
    assert (versions.running, state.proven, state.number, state.bad) == ("3", ("3", "2", "1"), 3, ())
    assert os.readlink(versions.proven) == os.readlink(versions.current) == "versions/3"
    assert [(one.before, one.after) for one in state.history] == [("2", "3"), ("1", "2"), ("", "1")]


def test_rollback_skips_several_bad_versions_and_remembers_them(versions: Versions) -> None:
    node = FakeNode(versions, "4", "3", "2")
    assert not switch(versions, node, "4", 4, NOW)
    state = versions.state()
    assert node.ran == ["4", "3", "2", "1"]
    assert (versions.running, state.proven, state.number) == ("1", ("1",), 3)
    assert state.bad == state.history[0].failed == ("4", "3", "2")
    assert state.history[0].why == "4 crashed"
    assert os.readlink(versions.proven) == "versions/1"


def test_no_version_is_marked_bad_when_all_fail(versions: Versions) -> None:
    before = versions.state()
    assert not switch(versions, FakeNode(versions, *"1234"), "4", 4, NOW)
    after = versions.state()
    assert versions.running == "3"
    assert (after.proven, after.bad, after.number) == (before.proven, (), 3)
    assert "no version passes the health check" in after.history[0].why


def killed_at_step(work: Callable[[], object], at: int) -> bool:
    """Run `work` in a child that is killed just before disk operation number `at`. Return whether it was killed."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # warns of fork with threads; the child needs none
        pid = os.fork()
    if pid == 0:
        taken = count()

        def step(real: Callable[..., Any], *words: Any, **more: Any) -> Any:
            if next(taken) == at:
                os.kill(os.getpid(), signal.SIGKILL)
            return real(*words, **more)

        for name in ("rename", "replace", "symlink", "fsync"):
            setattr(os, name, partial(step, getattr(os, name)))
        work()
        os._exit(0)
    return os.WIFSIGNALED(os.waitpid(pid, 0)[1])


@pytest.mark.parametrize(("bad", "ends"), [("", "4"), ("43", "2")])
def test_switch_killed_at_any_step_stays_runnable_and_ends_the_same(versions: Versions, bad: str, ends: str) -> None:
    kept, killed = versions.state(), 0
    while killed_at_step(lambda: switch(versions, FakeNode(versions, *bad), "4", 4, NOW), killed):
        killed += 1
        assert versions.has(versions.running)
        assert versions.has(os.readlink(versions.proven).rpartition("/")[2])
        if versions.state().trial is None:  # not started yet, or already finished
            assert versions.running in {"3", ends}
        else:
            settle(versions, FakeNode(versions, *bad), NOW)
            assert versions.running == ends
            assert versions.state().bad == tuple(bad)
        versions.point(versions.current, "3")
        versions.point(versions.proven, "3")
        versions.store_state(kept)
    assert killed > 10
    assert versions.running == ends


@given(st.binary(max_size=300))
def test_damaged_state_is_reset(data: bytes) -> None:
    import tempfile

    with tempfile.TemporaryDirectory() as folder:
        (Path(folder) / "state").write_bytes(data)
        assert Versions(Path(folder)).state().trial is None


def test_rollout_reaches_each_stages_share_in_a_per_release_order() -> None:
    stages = (RolloutStage(0, 5), RolloutStage(24, 25), RolloutStage(72, 90))
    one = Release("2.0", 2, NOW, stages, ())
    turns = [one.turn(number.to_bytes(32, "big")) for number in range(2_000)]
    for hours, share in ((0, 0.05), (24, 0.25), (72, 0.9)):
        reached = sum(turn is not None and turn <= NOW + hours * HOUR_MS for turn in turns) / len(turns)
        assert abs(reached - share) < 0.03
    other = replace(one, version="2.1")
    early = [number for number, turn in enumerate(turns) if turn == NOW]
    assert len([number for number in early if other.turn(number.to_bytes(32, "big")) == NOW]) < len(early) / 3


# Tests with programs that really start.


@pytest.fixture
def publishers(tmp_path: Path) -> Publishers:
    return Publishers(tmp_path)


@pytest.fixture
def node(tmp_path: Path, publishers: Publishers) -> NodeUpdater:
    home = Home(tmp_path / "home")
    home.path.mkdir()
    versions = Versions(tmp_path / "opt")
    versions.path.mkdir()
    versions.root.write_bytes(publishers.root)
    versions.store_state(replace(versions.state(), source=str(publishers.folder.path)))
    return NodeUpdater(home, versions, ProgramCheck(versions), None, lambda: NODE)


@pytest.mark.parametrize(("days", "ends", "bad"), [(2, "1.1", ()), (3, "1.0", ("1.1",))])
def test_release_that_fails_by_being_offline_is_tried_on_three_days(publishers, node, days, ends, bad) -> None:
    publishers.release("1.0")
    assert node.run(NOW)
    publishers.release("1.1")
    cut_off = FakeNode(node.versions)

    def check_health(version):
        if version == "1.1":
            raise NodeOfflineError("no network")
        return ""

    cut_off.check_health = check_health
    for half_day in range(2 * days):
        assert not replace(node, node=cut_off).run(NOW + half_day * PAUSE_MS // 2)
    assert cut_off.ran == ["1.1", "1.0"] * days
    node.run(NOW + days * PAUSE_MS)
    assert (node.versions.running, node.versions.state().bad) == (ends, bad)


def test_bad_release_is_rolled_back_remembered_and_skipped(publishers: Publishers, node: NodeUpdater) -> None:
    publishers.release("1.0")
    assert node.run(NOW)
    publishers.release("1.1", starts=False)
    publishers.release("1.2", starts=False)
    assert not node.run(NOW)
    assert not node.run(NOW)
    assert not node.run(NOW)
    status = update_status(node.home, node.versions)
    assert (status["running"], status["newest"], status["bad"]) == ("1.0", "1.2", ["1.2", "1.1"])
    assert "the program exited with code 4" in status["history"][0]["why"]
    publishers.release("1.3")
    assert node.run(NOW)
    assert node.versions.running == "1.3"
    heard = ["ReleaseRuns", "ReleaseFailed", "ReleaseFailed", "ReleaseRuns"]
    assert [one.alert.alert for one in load_alerts(node.home)] == heard, "each once"


def test_update_killed_at_any_step_runs_at_boot_until_it_is_settled(publishers, node, tmp_path) -> None:
    link = tmp_path / "runs-at-boot"
    node = replace(
        node,
        node=FakeNode(node.versions, "1.1"),
        run_at_boot=lambda is_needed: link.touch() if is_needed else link.unlink(missing_ok=True),
    )
    publishers.release("1.0")
    node.run(NOW)
    publishers.release("1.1")
    before, unfinished = node.versions.state(), 0
    with patch("os.sync"), patch("node.appliance.installed_versions.compile_below"):
        for step in count():
            if not killed_at_step(lambda: node.run(NOW), step):
                break
            if node.versions.state().trial is not None:
                assert link.exists()
                unfinished += 1
            node.run(NOW)
            assert (node.versions.running, node.versions.state().bad, link.exists()) == ("1.0", ("1.1",), False)
            node.versions.store_state(before)
    assert unfinished > 5


def test_files_that_a_power_cut_emptied_are_fetched_again(publishers: Publishers, node: NodeUpdater) -> None:
    publishers.release("1.0")
    with patch.object(Versions, "install", side_effect=KeyboardInterrupt), pytest.raises(KeyboardInterrupt):
        node.run(NOW)
    for file in filter(Path.is_file, node.versions.trusted.rglob("*")):
        file.write_bytes(b"")
    assert node.run(NOW)


def test_half_removed_version_does_not_count_as_installed(versions: Versions) -> None:
    with patch("shutil.rmtree"):
        versions.prune()
    assert [version for version in "12345" if versions.has(version)] == ["1", "2", "3"]


def test_update_waits_for_its_rollout_stage_unless_requested(publishers: Publishers, node: NodeUpdater) -> None:
    publishers.release("1.0")
    node.run(NOW)
    publishers.release("1.1", stages=[(24, 100)], at=NOW)
    publishers.release("1.2", stages=[(0, 0)], at=NOW)
    assert not node.run(Millis(NOW + 24 * HOUR_MS - 1))
    assert node.run(Millis(NOW + 24 * HOUR_MS))
    assert node.versions.running == "1.1"
    store_preferences(node.home.updates, UpdatePreferences(now=NOW))
    assert node.run(NOW)
    assert node.versions.running == "1.2"
    assert not update_status(node.home, node.versions)["asked"]


def test_downgrade_happens_only_by_pinning(publishers: Publishers, node: NodeUpdater) -> None:
    publishers.release("1.0")
    node.run(NOW)
    publishers.release("1.1")
    node.run(NOW)
    publishers.folder.list_releases(lambda known: tuple(one for one in known if one.version == "1.0"))
    publishers.sign("t1", "t2", "online")
    assert not node.run(NOW)
    store_preferences(node.home.updates, UpdatePreferences(pinned="1.0"))
    assert node.run(NOW)
    publishers.release("1.2")
    assert not node.run(NOW)
    assert node.versions.running == "1.0"
    store_preferences(node.home.updates, UpdatePreferences(pinned="7"))
    with pytest.raises(CheckFailedError, match="there is no such release"):
        node.run(NOW)
    store_preferences(node.home.updates, UpdatePreferences())
    assert node.run(NOW)
    assert node.versions.running == "1.2"


def test_update_waits_a_limited_time_for_a_running_recording(publishers: Publishers, node: NodeUpdater) -> None:
    publishers.release("1.0")
    node.run(NOW)
    publishers.release("1.1")
    with recording_lock(node.home.journals.ensure(SessionId(bytes(32)))):
        assert not node.run(NOW)
        assert "session 000000000000 is being recorded" in update_status(node.home, node.versions)["waits"]
        assert not node.run(Millis(NOW + PATIENCE_MS - 1))
        assert node.run(Millis(NOW + PATIENCE_MS))
    publishers.release("1.2")
    with recording_lock(node.home.journals.ensure(SessionId(bytes(32)))):
        assert not node.run(NOW)
    assert node.run(NOW)
    assert update_status(node.home, node.versions)["waits"] is None


@pytest.mark.parametrize("damage", [b"", b"\xff" * 40, None])
def test_updates_continue_after_the_state_was_damaged(
    publishers: Publishers, node: NodeUpdater, damage: bytes | None
) -> None:
    publishers.release("1.0")
    assert node.run(NOW)
    before, file = node.versions.state(), node.versions.path / "state"
    file.unlink()
    if damage is not None:
        file.write_bytes(damage)
    assert node.versions.state() == before
    publishers.release("1.1")
    assert node.run(NOW)
    assert node.versions.running == "1.1"


def test_damage_to_both_state_files_is_reported_and_rollback_survives(
    publishers: Publishers, node: NodeUpdater
) -> None:
    publishers.release("1.0")
    assert node.run(NOW)
    for file in node.versions.path.glob("state*"):
        file.write_bytes(b"")
    with pytest.raises(UnavailableError, match=r"state is damaged.*update follow"):
        node.run(NOW)
    assert "state is damaged" in update_status(node.home, node.versions)["trouble"]
    assert node.versions.state().proven == ("1.0",)


def test_concurrent_update_is_refused(node: NodeUpdater) -> None:
    with node.versions.lock(), pytest.raises(UnavailableError, match="an update is in progress"), node.versions.lock():
        pass


def test_failed_release_and_unreachable_source_are_reported(
    publishers: Publishers, node: NodeUpdater, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Versions, "ours", lambda: node.versions)
    assert list(updates(node.home)) == []
    now = Millis(time.time_ns() // 1_000_000)
    publishers.release("1.0")
    node.run(now)
    publishers.release("1.1", starts=False)
    node.run(now)
    publishers.sign("online")
    (publishers.folder.path / "metadata" / "timestamp.json").unlink()
    with pytest.raises(UnavailableError):
        node.run(now)
    assert [one.code for one in updates(node.home)] == ["update.failed", "update.unseen"]


def test_install_reuses_only_identical_files_and_their_bytecode(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    versions, made = Versions(tmp_path), dict[str, dict[str, os.stat_result]]()
    for version, number in (("1", 1), ("2", 2), ("3", 3)):
        wheel = tmp_path / f"some-{version}-py3-none-any.whl"
        with ZipFile(wheel, "w") as archive:  # same date and size, as in reproducible builds
            archive.writestr(ZipInfo("same.py"), "NUMBER = 0\n")
            archive.writestr(ZipInfo("other.py"), f"NUMBER = {number}\n")
        versions.install(version, [wheel])
        folder = tmp_path / "versions" / version
        command = [folder / "bin" / "python", "-c", "import other, same; print(other.NUMBER, same.NUMBER)"]
        assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == f"{number} 0\n"
        made[version] = {file.name: file.stat() for file in folder.rglob("*.py*") if file.is_file()}
        monkeypatch.setattr(sys, "prefix", str(folder))
        if version != "1":  # after `update follow`, the running program is not an installed version yet
            versions.point(versions.current, version)
    same, compiled = "same.py", f"same.{sys.implementation.cache_tag}.pyc"
    assert made["1"][same].st_ino != made["2"][same].st_ino
    assert made["1"][compiled].st_size == made["2"][compiled].st_size
    for name in (same, compiled):
        assert made["2"][name].st_ino == made["3"][name].st_ino
    assert made["2"]["other.py"].st_ino != made["3"]["other.py"].st_ino
