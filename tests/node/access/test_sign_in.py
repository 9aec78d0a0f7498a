"""Signing in: the second factors, the delays, and which devices may come in after any sequence of events."""

import io
import json
import random
import shutil
from dataclasses import replace

import pytest
import trio

from consensus.ids import Millis, NodeId
from consensus.signing import KeyPair
from node.access import devices
from node.access.devices import load_record, note_expiries
from node.access.listening.sign_in import DELAY_MAX_S, WRONG, SignInGuard, delay_s
from node.access.managing import actions
from node.access.managing.actions import confirm_device, rename_device, revoke_device
from node.access.reports import AccessReports
from node.exits import CheckFailedError
from node.runtime.log import EventLog
from node.sharing.links.sign_in_messages import SignIn, read_request, signed_request
from node.sharing.policies.policy_file import parse_policy
from node.wallet.sign_in_factors import code_at
from pipeline.clock import wall_ms
from tests.node.access.machine import GUEST, PASSWORD, add, alerts, logged, new_home

DAY_MS = 86_400_000


class Door:
    def __init__(self, path):
        self.home = new_home(path)
        self.now = wall_ms()
        self.restart()

    def restart(self):
        reports = AccessReports(self.home, GUEST, EventLog(out=io.StringIO()))
        self.guard = SignInGuard(self.home, reports, lambda: Millis(self.now))

    async def tries(self, added, password=PASSWORD, attempt=None):
        """Return the refusal, or an empty string."""
        record = load_record(self.home)
        try:
            await self.guard.admit(record, attempt or SignIn(added.link.secret, password), record.address)
        except CheckFailedError as error:
            return str(error)
        return ""


@pytest.fixture
def door(tmp_path):
    return Door(tmp_path / "home")


async def test_password_is_accepted_as_people_type_it(door):
    added = add(door.home, password="Grüße aus Köln")
    assert await door.tries(added, " Gru\u0308ße\u00a0aus Köln\n") == ""
    assert load_record(door.home).devices[0].last_used == door.now
    assert await door.tries(added, "grüße aus köln") == WRONG
    generated = add(door.home, "phone", password=None)
    assert await door.tries(generated, generated.password) == ""
    assert await door.tries(generated, "") == WRONG
    assert generated.password.encode() not in door.home.access.read_bytes()


async def test_totp_code_works_once_even_after_a_restart(door):
    added = add(door.home, totp=True)
    step = door.now // 30_000
    code = code_at(added.totp_secret, step)
    assert await door.tries(added, f"{code[:3]} {code[3:]}") == ""
    door.restart()
    assert await door.tries(added, code) == WRONG
    assert await door.tries(added, code_at(added.totp_secret, step + 2)) == WRONG
    assert await door.tries(added, code_at(added.totp_secret, step + 1)) == ""


async def test_node_key_signs_for_one_address(door):
    added = add(door.home, node=NodeId(GUEST.public))
    elsewhere = replace(added.link, address="other.onion")
    for link, keys in ((added.link, KeyPair.from_seed(b"x" * 32)), (elsewhere, GUEST)):
        assert "for another node" in await door.tries(added, attempt=read_request(signed_request(link, keys)))
    assert await door.tries(added, attempt=read_request(signed_request(added.link, GUEST))) == ""
    assert await door.tries(added, GUEST.public.hex()) == WRONG


async def test_guessing_is_slowed_for_one_device_and_a_stranger_delays_nobody(door, mock_clock):
    stolen, other = add(door.home, "stolen"), add(door.home, "other")
    for number in range(200):
        assert await door.tries(None, attempt=SignIn(bytes([number]) * 32, PASSWORD)) == WRONG
    assert not logged(door.home)
    assert [await door.tries(stolen, "guess") for _ in range(3)] == [WRONG] * 3
    assert "try again in 5 seconds" in await door.tries(stolen)
    assert await door.tries(other) == ""
    door.now += DAY_MS  # the wall clock does not count
    assert "try again" in await door.tries(stolen)
    for failures in range(3, 30):
        mock_clock.jump(delay_s(failures))
        assert await door.tries(stolen, "guess") == WRONG
    mock_clock.jump(DELAY_MAX_S - 1)
    assert "try again" in await door.tries(stolen)
    mock_clock.jump(1)
    assert await door.tries(stolen) == ""
    assert await door.tries(stolen, "typo") == WRONG
    assert await door.tries(stolen) == ""
    assert [(entry["actor"], entry["outcome"]) for entry in logged(door.home)] == [("device:stolen", "refused")] * 31
    assert [says.split(" times")[0][-2:].strip() for _, says in alerts(door.home)] == ["3", "10", "24"]
    assert "guess" not in json.dumps(logged(door.home))


async def test_concurrent_guesses_count_before_they_are_checked(door, mock_clock):
    added, answers = add(door.home), []

    async def guess():
        answers.append(await door.tries(added, "guess"))

    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(guess)
    assert answers.count(WRONG) == 3


async def test_state_is_disclosed_only_after_the_second_factor(door):
    added = add(door.home, lasts=60.0)
    door.now += DAY_MS
    assert await door.tries(added, "guess") == WRONG
    assert "has expired" in await door.tries(added)


async def test_device_outside_its_policys_hours_is_refused_before_any_session(door):
    added = add(door.home, policy=parse_policy(b'[visits]\nhours = "Sun 01:00-02:00"\n', "policy"))
    door.now = 1_798_333_200_000  # a Sunday, at 01:00 UTC
    assert await door.tries(added) == ""
    door.now += DAY_MS
    assert "admits guests only Sun" in await door.tries(added)
    assert [name for name, _ in alerts(door.home)] == ["DeviceRefused"]


async def test_full_disk_keeps_everyone_out_and_does_not_prevent_a_revocation(door, monkeypatch):
    added = add(door.home)

    def fail(*_arguments):
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(devices.durable, "replace", fail)
        queued = []
        patch.setattr("node.access.reports.queue_alert", lambda _home, alert: queued.append(alert))
        assert (await door.tries(added)).endswith(
            "come in: the machine has no space left for recordings: tell its owner"
        )
        assert str(door.home.access) in queued[-1].says
        with pytest.raises(CheckFailedError, match="is locked out"):
            revoke_device(door.home, "laptop")
    with pytest.raises(CheckFailedError, match="is revoked"):
        actions.confirm_device(door.home, "laptop")
    assert await door.tries(added) == devices.REVOKED
    revoke_device(door.home, "laptop")
    assert not [*door.home.access_confirmed.iterdir()]


async def live(door, seed, monkeypatch, steps=120):
    """Apply random events. A device comes in exactly if the owner has approved it here and it has not expired."""
    rng, home = random.Random(seed), door.home
    true_time = door.now
    monkeypatch.setattr(actions, "wall_ms", lambda: door.now)
    links, listed, approved, expired, backups = {}, {}, set(), set(), []
    for step in range(steps):
        key = rng.choice([*listed]) if listed else None
        match rng.choice(["add", "add", "revoke", "rename", "backup", "restore", "confirm", "wait", "clock"]):
            case "add" if door.now == true_time:
                added = add(home, f"d{step}", lasts=rng.choice([None, 2.5 * 86_400]))
                links[added.device.id], listed[added.device.id] = added, f"d{step}"
                approved.add(added.device.id)
            case "revoke" if key:
                revoke_device(home, listed.pop(key))
                approved.discard(key)
            case "rename" if key:
                listed[key] = rename_device(home, listed[key], f"r{step}").name
            case "backup" if listed:
                backups.append((home.access.read_bytes(), dict(listed)))
            case "restore" if backups:
                data, names = rng.choice(backups)
                home.access.write_bytes(data)
                shutil.rmtree(home.access_local)
                listed, approved, door.now = dict(names), set(), true_time
                door.restart()
            case "confirm" if key and key not in expired:
                confirm_device(home, listed[key])
                approved.add(key)
            case "wait":
                door.now = true_time = true_time + DAY_MS
            case "clock":
                door.now = true_time - rng.choice([0, 1000]) * DAY_MS
        if door.now == true_time:
            expired |= {key for key, added in links.items() if (added.device.expires or 1 << 62) <= true_time}
        note_expiries(home, load_record(home), door.now)
        for key in rng.sample([*links], min(3, len(links))):
            is_timely = not links[key].device.expires or (key not in expired and door.now == true_time)
            may_enter = key in listed and key in approved and is_timely
            assert (await door.tries(links[key]) == "") == may_enter, f"seed {seed}, step {step}"


@pytest.mark.parametrize("seed", range(3))
async def test_only_approved_devices_come_in_after_any_events(door, seed, monkeypatch):
    await live(door, seed, monkeypatch)


async def test_random_events_notice_a_restore_that_revives_devices(door, monkeypatch):
    real = devices.device_state

    def ignoring_suspension(home, device, now):
        state = real(home, device, now)
        return devices.DeviceState.ACTIVE if state is devices.DeviceState.SUSPENDED else state

    monkeypatch.setattr("node.access.listening.sign_in.device_state", ignoring_suspension)
    with pytest.raises(AssertionError, match="seed 0, step"):
        await live(door, 0, monkeypatch)
