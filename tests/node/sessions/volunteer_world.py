"""A simulated network in which one storage node has the daemon's real custodian, upkeep and replica files."""

import random
from io import StringIO
from types import SimpleNamespace
from unittest.mock import patch

import trio
import trio.testing

from consensus.merkle import segment_root
from node.files.failures import load_failures
from node.home.data_directory import Home
from node.home.replica_location import replica_directory
from node.overlay.replica_protocol.host_messages import Serve, WithdrawChunk
from node.runtime.log import EventLog
from node.sessions.replicas.custodian import Custodian
from node.sessions.replicas.disk_upkeep import DiskUpkeep
from node.sessions.storage.replica_disk import DISK_FAILURE, ReplicaDisk
from node.store.chunks.replicas import ReplicaFiles, replica_path
from tests.node.overlay.replica_world import World, node_id

OWNER, VOLUNTEER = node_id(0), node_id(1)


async def _without_thread(work, *args, **_options):
    await trio.lowlevel.checkpoint()
    return work(*args)


class VolunteerWorld(World):
    """Node 0 owns the chunks, and node 1 is the volunteer, whose data directory is `path`."""

    def __init__(self, path, size=2, seed=1):
        super().__init__(size, seed=seed)
        path.mkdir(exist_ok=True)
        self.home, self.log = Home(path), StringIO()
        self.site, self.owner = self.sites[VOLUNTEER], self.sites[OWNER]
        self.clock = trio.testing.MockClock(autojump_threshold=0)
        self._contents = random.Random(seed)
        self._handlers = {}
        self.reboot()

    def reboot(self):
        self.restart(VOLUNTEER)
        host = SimpleNamespace(
            running=True,
            clock=SimpleNamespace(now=lambda: self.now),
            on_fact=self._handlers.__setitem__,
            submit=self._submit,
            request=self._request,
        )
        self.inventory = self.site.machine.inventory
        self.files = ReplicaFiles(replica_directory(self.home))
        self.site.machine._taking._has_room = self.files.has_space
        self.disk = ReplicaDisk(self.home, VOLUNTEER, self.files)
        swarm = SimpleNamespace(serve_streams=lambda *_: None)
        self._custodian = Custodian(host, self.inventory, swarm, self.files, lambda *_: None)
        self.upkeep = DiskUpkeep(self.disk, host, self.inventory, self._custodian, EventLog(out=self.log), 1)
        self.perform(self.upkeep.check)

    def _submit(self, order):
        self.step(self.site, "on_command", 0, order)

    async def _request(self, order):
        self._submit(order)
        return self.site.finished[-1].result

    async def _fetch(self, _swarm, _peer, replica, have, put, *_more, **_options):
        for j in range(3):
            data = self.owner.bytes_of(replica.chunk, j, replica.root)
            if data is not None and segment_root(data) == replica.root:
                await put(have, data[have:])

    def host(self, site, fact):
        if site.node != VOLUNTEER or isinstance(fact, Serve):
            super().host(site, fact)
        elif type(fact) in self._handlers:
            self.later(1, lambda: self.perform(_without_thread, self._handlers[type(fact)], fact))

    def perform(self, work, *args):
        """Run one of the daemon's coroutines, and the tasks that it starts, in virtual time."""

        async def main():
            async with trio.open_nursery() as nursery:
                await nursery.start(self._custodian.run)
                await work(*args)
                await trio.sleep(1)
                nursery.cancel_scope.cancel()

        with (
            patch.object(trio.to_thread, "run_sync", _without_thread),
            patch("node.sessions.replicas.custodian.fetch", self._fetch),
        ):
            trio.run(main, clock=self.clock)

    def tend(self, epochs=0.1):
        """Do each kind of upkeep once, and let time pass."""
        for work in (self.upkeep.check, self.upkeep.move, self.upkeep.check, self.upkeep.compare):
            self.perform(work)
        self.run(epochs)

    def record(self):
        chunk = self.place(OWNER, self._contents.randbytes(2000))
        self.run(0.1)
        return chunk

    def delete(self, chunk):
        del self.owner.own[chunk]
        self.step(self.owner, "on_command", 77, WithdrawChunk(chunk))
        self.run(0.1)

    def lose_records(self):
        self.site.rows.clear()
        self.reboot()

    def keep_at(self, folder):
        self.home.settings.write_text(f'[store]\nreplicas_at = "{folder}"\n')

    def file(self, chunk, kind="replica"):
        return replica_path(self.files.folder, self.inventory.deposit_file(chunk)[0], kind)

    def held(self):
        return {replica.chunk for replica in self.inventory.held_replicas(1000)}

    def served(self):
        return {held.chunk for held in self.inventory.held_replicas(1000) if self.files.segments(held.root, [0])}

    def unconfirmed(self):
        return self.owner.machine.withdrawals.waiting()

    def problem(self, activity=DISK_FAILURE):
        return load_failures(self.home.path).get(activity, "")
