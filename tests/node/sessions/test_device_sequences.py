"""Random sequences of holds, deletions, rotations, removals, restores and partitions on three paired devices."""

import itertools
import random
from contextlib import suppress
from functools import partial

import pytest
import trio

from node.exits import CheckFailedError, UsageError
from node.sessions.deletions.age import NOTICE_MS
from node.sessions.deletions.queries import needs_cleanup
from node.sessions.deletions.retention import Retention
from node.sessions.devices.hearing import HEARING_S
from node.sessions.index.catalog_rows import DEVICES_SPLIT, LATE_HOLD
from tests.node.sessions.device_world import three_devices
from tests.seeds import each_seed

pytestmark = pytest.mark.component
STEPS = 40
WEIGHTS = {
    "hold": 8,
    "release": 4,
    "delete": 6,
    "expire": 1,
    "record": 2,
    "partition": 6,
    "rotate": 1,
    "reconnect": 3,
    "remove": 1,
    "back_up": 1,
    "restore": 1,
}


class Owner:
    """Acts at random, and remembers what the devices have promised."""

    def __init__(self, world, seed):
        self.world, self.devices, self.rng = world, world.devices, random.Random(seed)
        self.online = [*self.devices]
        self.has_pages = True
        """Catalog pages follow the logs after a delay."""
        self.recorders = {}
        self.backups = {}
        self.confirmed, self.released = set(), set()
        self.forgotten = set()
        """The holds whose recorder was restored to a time before them. They count again once it has them."""
        self.removals = set()
        self.story = []

    async def step(self):
        (action,) = self.rng.choices([*WEIGHTS], [*WEIGHTS.values()])
        device = self.rng.choice(self.devices)
        self.world.skipped_ms += 1000
        self.story.append(f"{device.name}: {action}")
        self.story[-1] += f" {await getattr(self, action)(device) or ''}"
        await self.check_promises()
        await self.meet(self.online)

    async def meet(self, devices):
        if devices:
            await self.world.meet(*devices, with_pages=self.has_pages)
        for device in self.devices:
            await device.deleter.apply_remote_deletions()
            if needs_cleanup(device.store):
                await device.deleter.finish()
        await self.check_promises()

    def other(self, device):
        return self.rng.choice([one for one in self.devices if one is not device])

    async def holds(self, device, session=None):
        entries = (await device.annotations.entries()).values()
        return {(one.session, hold) for one in entries for hold in one.holds if session in (None, one.session)}

    async def connected(self, device, action):
        group = self.online if device in self.online else [device]
        return await self.world.during_meeting(group, action, with_pages=self.has_pages)

    async def record(self, device):
        self.recorders[await device.record()] = device

    async def hold(self, device):
        entries = await device.annotations.entries()
        if sessions := sorted(session for session, entry in entries.items() if entry.deletion is None):
            session = self.rng.choice(sessions)
            with suppress(UsageError):  # it was deleted here
                await device.call("hold", session=session.hex(), reason=f"case {len(self.story)}")
            return session.hex()[:4]
        return None

    async def release(self, device):
        if held := sorted({session for session, _ in await self.holds(device)}):
            session = self.rng.choice(held)
            self.released |= await self.holds(device, session)
            await device.call("release", session=session.hex())
            return session.hex()[:4]
        return None

    async def delete(self, device):
        if not (own := [session for session in self.recorders if device.has(session)]):
            return None
        session = self.rng.choice(own)
        await trio.sleep(61)  # the answer to a recent question would be used again
        elsewhere = {one.name: await self.holds(one, session) for one in self.devices if device.sees(one) != "removed"}
        try:
            result = await self.connected(device, partial(device.call, "delete", session=session.hex()))
        except CheckFailedError:
            return f"{session.hex()[:4]}, refused"
        for one in self.devices:
            if one.name not in result["unheard"] and device.sees(one) != "removed":
                assert elsewhere.get(one.name, set()) <= self.released, f"{one.name} was heard, but not its hold"
        return session.hex()[:4]

    async def expire(self, device):
        retention = Retention(device.deleter, lambda: 1, self.world.now)
        await retention.apply()
        self.world.skipped_ms += NOTICE_MS
        await retention.apply()
        await self.connected(device, partial(trio.sleep, 2))
        await trio.sleep(HEARING_S)
        await retention.apply()
        await self.record(device)

    async def partition(self, _device):
        self.online = self.rng.sample(self.devices, self.rng.choice([0, 2, 2, 3]))
        self.has_pages = self.rng.random() < 0.7
        return f"{[device.name for device in self.online]}, pages: {self.has_pages}"

    async def rotate(self, device):
        await device.rotate()

    async def reconnect(self, device):
        origin = self.other(device)
        if not origin.roster.needs_rotation():  # `pair offer` refuses
            with suppress(UsageError):
                await device.accept(origin)
                # Only a key that the removed device gets after its removal can undo that, or taking its offer.
                self.removals -= {(device, origin), *((one, device) for one in self.devices)}
                return f"with {origin.name}"
        return "refused"

    async def remove(self, device):
        lost = self.other(device)
        await device.call("remove_device", device=lost.name)
        self.removals.add((device, lost))
        return lost.name

    async def back_up(self, device):
        self.backups[device] = device.backup()

    async def restore(self, device):
        await device.restore(self.backups[device])
        self.removals -= {pair for pair in self.removals if device in pair}
        lost = set().union(self.confirmed, *[await self.holds(one) for one in self.devices]) - await self.holds(device)
        self.forgotten |= {(session, hold) for session, hold in lost if self.recorders[session] is device}

    async def check_promises(self):
        for device in self.devices:
            for session, entry in (await device.annotations.entries()).items():
                holds = {(session, hold) for hold in entry.holds}
                if entry.hold_state(has_recording=device.has(session)) == "confirmed":
                    self.confirmed |= holds
                if device.has(session):
                    self.forgotten -= holds
        for session, hold in self.confirmed - self.released - self.forgotten:
            assert self.recorders[session].has(session), f"{hold.text} was confirmed, but its recording is deleted"
        for device, lost in self.removals:
            assert device.sees(lost) == "removed", f"{device.name} accepts {lost.name} again"

    async def check_agreement(self):
        """Connect all devices. Two that still differ must both say why. Return whether all are connected."""
        self.has_pages = True
        await self.meet(self.devices)
        await self.meet(self.devices)
        for one, other in itertools.permutations(self.devices, 2):
            state = one.sees(other)
            if state == "connected":
                assert await one.annotations.entries() == await other.annotations.entries(), (one.name, other.name)
            elif state != "removed":
                assert other.name in one.failure(DEVICES_SPLIT), f"{one.name} is silent about {other.name}: {state}"
        for device in self.devices:
            entries = (await device.annotations.entries()).values()
            assert bool(device.failure(LATE_HOLD)) == any(one.holds and one.deletion for one in entries)
        return all(one.sees(other) == "connected" for one, other in itertools.permutations(self.devices, 2))

    async def repair(self):
        """Rotate on one device and reconnect the others. A removal that another has made takes a second round."""
        self.removals.clear()
        for _ in range(2):
            origin = self.rng.choice(self.devices)
            self.story.append(f"{origin.name}: repair")
            await origin.rotate()
            for device in self.devices:
                if device is not origin:
                    await device.accept(origin)
            if await self.check_agreement():
                assert not any(device.failure(DEVICES_SPLIT) for device in self.devices)
                return
        raise AssertionError("the devices cannot be reconnected")


@pytest.mark.parametrize("seed", [*range(8), 101, *each_seed(102, 100, pytest.mark.long)])
async def test_confirmed_hold_keeps_its_recording_and_devices_converge_or_say_why(seed, tmp_path, autojump_clock):
    async with three_devices(tmp_path, seed) as (world, devices):
        owner = Owner(world, seed)
        for device in devices:
            await owner.record(device)
        await world.meet()
        for device in devices:
            await owner.back_up(device)
        try:
            for _ in range(STEPS):
                await owner.step()
            if not await owner.check_agreement():
                await owner.repair()
        finally:
            print(*owner.story, sep="\n")
