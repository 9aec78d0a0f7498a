"""The owner gets back in despite a full disk, a used-up quota or a mistake in the settings."""

import os
import subprocess
import sys

import pytest

from node.access.visiting import reserve as reserving
from node.access.visiting.endings import failure_ending, unrecordable_refusal
from node.access.visiting.reserve import OWNER_ONLY, RESCUE_BYTES, SPARE_BYTES, TOR_BYTES, RescueReserve
from node.access.visiting.valid_settings import SettingsKeeper, settings_warning
from node.alerts import load_alerts
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.files.failures import load_failures
from node.store.chunks.files import file_size
from tests.node.access.machine import add, alerts, new_home, running
from tests.node.access.visits import verified


@pytest.fixture
def home(tmp_path):
    return new_home(tmp_path / "home")


class SimulatedDisk:
    def __init__(self, home, monkeypatch):
        self._file, self._room = home.access_reserve, 0
        self.reserve = RescueReserve(home)
        monkeypatch.setattr(reserving, "free_bytes", lambda _path: self._room - self.held)
        monkeypatch.setattr(os, "posix_fallocate", lambda descriptor, _start, size: os.ftruncate(descriptor, size))

    @property
    def held(self):
        return file_size(self._file) or 0

    def reserved_with(self, free, **state):
        self._room = self.held + free
        self.reserve.maintain(**{"is_wanted": True, "is_published": True} | state)
        return self.held


def test_reserve_serves_only_an_owner_and_grows_again(home, monkeypatch):
    disk, owner, guest = SimulatedDisk(home, monkeypatch), add(home, is_owner=True).device, add(home, "guest").device
    assert disk.reserved_with(2 * RESCUE_BYTES - 1) == 0, "it must not fill the disk itself"
    assert "rescue visit" in load_failures(home.path)["access-reserve"]
    assert disk.reserved_with(2 * RESCUE_BYTES) == RESCUE_BYTES
    with disk.reserve.space_for(owner) as is_rescue:
        assert not is_rescue
    disk.reserved_with(0)
    with disk.reserve.space_for(guest) as is_rescue:
        assert (is_rescue, disk.held) == (False, RESCUE_BYTES)
    with disk.reserve.space_for(owner) as is_rescue:
        assert (is_rescue, disk.reserved_with(RESCUE_BYTES)) == (True, 0)
        with pytest.raises(UnavailableError, match=OWNER_ONLY), disk.reserve.space_for(guest):
            pass
    disk.reserve = RescueReserve(home)  # the listener has restarted
    assert disk.reserved_with(RESCUE_BYTES) == RESCUE_BYTES - SPARE_BYTES
    assert disk.reserved_with(RESCUE_BYTES) == RESCUE_BYTES
    assert not load_failures(home.path)
    assert {disk.reserved_with(free, is_published=False) for free in (0, TOR_BYTES)} == {RESCUE_BYTES - TOR_BYTES}
    assert disk.reserved_with(0, is_wanted=False) == 0


def test_only_an_owner_learns_of_the_rescue_and_of_paths(home):
    full, broken = OSError(28, "No space left on device", "/srv/lucid/a"), UnavailableError("/srv/lucid/a is damaged")
    for is_owner in (True, False):
        device = add(home, str(is_owner), totp=True, is_owner=is_owner).device
        assert ("sign in again for a rescue visit" in failure_ending(device, full)) is is_owner
        assert {"/srv" in unrecordable_refusal(device, error) for error in (full, broken)} == {is_owner}


@pytest.mark.parametrize("mistake", [b"[record]\nfsp = 7\n", b"[record", b"\xff\xfe\x00"])
def test_last_valid_settings_stand_in_but_delete_nothing(home, mistake):
    keeper, lenient = SettingsKeeper(home), home.with_last_valid_settings()
    home.write_settings({"fps": 7, "retention": "30d"})
    assert not keeper.check()
    home.settings.write_bytes(mistake)
    assert [keeper.check(), keeper.check()] == [True, False]
    assert (lenient.config().fps, lenient.is_unset("fps"), lenient.config().retention_s) == (7, False, 0)
    with pytest.raises(UsageError):
        home.config()
    for damage in (lambda: home.access_settings.write_bytes(mistake), home.access_settings.unlink):
        damage()
        assert settings_warning(home).startswith("no device can come in"), "the defaults would drop tor's bridges"
    home.settings.write_text("[record]\nfps = 8\n")
    assert keeper.check()
    assert home.access_settings.read_text() == home.settings.read_text()
    assert [each.alert.state for each in load_alerts(home)] == ["firing", "resolved"]


@pytest.mark.long
@pytest.mark.system
@pytest.mark.usefixtures("walls")
async def test_only_an_owner_exceeds_the_quota(home):
    home.write_settings({"quota_gb": 1})
    (chunk := home.chunks / "ab" / ("ab" * 32)).parent.mkdir(parents=True)
    chunk.touch()
    os.truncate(chunk, 10**9)
    async with running(home) as machine:
        with pytest.raises(CheckFailedError, match="no space left for recordings: tell its owner"):
            async with machine.connected(await machine.sign_in(add(home, "guest"))):
                pass
        async with machine.connected(await machine.sign_in(add(home, is_owner=True))) as guest:
            pass
    assert "rescue visit, because store.quota_gb is used up" in await verified(home, guest.session)
    assert [name for name, _ in alerts(home)] == ["DeviceRefused", "RescueVisit"]


@pytest.mark.long
@pytest.mark.system
@pytest.mark.usefixtures("walls")
def test_owner_repairs_a_machine_without_a_free_byte(folder, no_network):
    (disk := folder / "disk").mkdir()
    script = """ip link set lo up && mkdir -p /tmp/.X11-unix && mount -t tmpfs none /tmp/.X11-unix &&
        mount -t tmpfs none /dev/shm && mount -t tmpfs -o size=480m none "$0" && HOME="$0" TMPDIR="$0" "$@" """
    alone = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
    scenario = [sys.executable, "-m", "tests.node.access.full_disk", disk, no_network]
    subprocess.run([*alone, "sh", "-c", script, disk, *scenario], check=True)
