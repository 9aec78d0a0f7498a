"""The disk faults of `./lucid chaos`, and the final checks that look at the disks themselves."""

import json
import os
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from blake3 import blake3

from consensus.merkle import SEGMENT, root
from consensus.records import unpack
from node.daemon.self_repair import REBUILDS_MAX
from node.files.failures import load_failures
from node.overlay.replicas.custody import TABLE as CUSTODIES
from node.sessions.replicas.placement import PLACEMENTS, Placement
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.store.chunks.replicas import replica_path
from node.store.reading import read_only
from node.testbed.cli_runner import command
from tests.system.breaking import RemovableDisk
from tests.system.promises import PATIENCE_S, run_patiently
from tests.system.waiting import awaited

if TYPE_CHECKING:
    from tests.system.chaos import Chaos

RECORDED_BYTES: Final = 100_000
"""The size of each recording, by which its chunk differs from its metadata."""
PAGE_BYTES: Final = 4096
DAMAGED_PAGES: Final = 6
"""The pages that one fault damages. Many pages of a database are unused."""


def damage_file(file: Path, draw: random.Random, *, is_zeroed: bool) -> None:
    """Zero some pages that hold data, or flip one bit in each."""
    with file.open("r+b") as opened:
        pages = iter(partial(opened.read, PAGE_BYTES), b"")
        filled = [(index * PAGE_BYTES, page) for index, page in enumerate(pages) if any(page)]
        for start, page in draw.sample(filled, min(DAMAGED_PAGES, len(filled))):
            if is_zeroed:
                os.pwrite(opened.fileno(), bytes(len(page)), start)
            else:
                offset = draw.choice([offset for offset, byte in enumerate(page) if byte])
                os.pwrite(opened.fileno(), bytes([page[offset] ^ 1 << draw.randrange(8)]), start + offset)


def is_intact(replica: Path) -> bool:
    """Return whether a replica file matches its name."""
    with suppress(FileNotFoundError), replica.open("rb") as opened:
        leaves = [blake3(segment).digest() for segment in iter(partial(opened.read, SEGMENT), b"")]
        return root(leaves).hex() == replica.stem
    return False


class DiskFaults:
    """Faults of each node's replica disk and databases. `disks` must be filled before the first one."""

    def __init__(self, net: "Chaos", report: Callable[[str], None]) -> None:
        self._net, self._homes, self._promises, self._report = net, net.homes, net.promises, report
        self.disks = dict[int, RemovableDisk]()
        self._deleted = list[tuple[int, Placement]]()
        self._forgotten = set[bytes]()
        self._damaged_sessions = set[str]()
        self._damage_counts = Counter[int]()
        self.faults: Final[dict[str, Callable[[int], Awaitable[None]]]] = {
            "replica disk missing": self._missing,
            "replica disk read-only": self._read_only,
            "replica disk full": self._full,
            "bits flipped": partial(self._damaged, is_zeroed=False),
            "pages zeroed": partial(self._damaged, is_zeroed=True),
        }
        self.checks: Final = {"deletions": self._deletions, "replica files": self._copies, "recovery": self._recovery}

    def repairs(self) -> int:
        """Return how often the nodes have repaired their data."""
        return sum(log.read_text().count("data.repaired") for log in self._homes.folder.glob("log*"))

    def disk_lost(self, number: int) -> None:
        """Note that a node no longer knows which of its deletions were confirmed. Backups do not hold that."""
        self._forgotten |= {placement.chunk for owner, placement in self._deleted if owner == number}

    # Faults

    async def _missing(self, number: int) -> None:
        owner, placement = await self._stored_chunk(number)
        disk = self.disks[number]
        with disk.unplugged():
            await self._delete_during_fault(number, owner, placement)
            assert not os.listdir(disk.mount_point), f"node {number} wrote to its empty mount point"
        await self._resumed(number)

    async def _read_only(self, number: int) -> None:
        owner, placement = await self._stored_chunk(number)
        with self.disks[number].read_only():
            await self._delete_during_fault(number, owner, placement)
        await self._resumed(number)

    async def _delete_during_fault(self, number: int, owner: int, placement: Placement) -> None:
        self._promises.sealed.remove((owner, placement.session.hex()))
        await self._promises.typed(owner, "delete", placement.session.hex(), "--yes")
        self._deleted.append((owner, placement))
        await self._net.lasts()
        await self._net.restart(number)
        await self._homes.until(number, lambda status: bool(status["peers"]))
        await awaited(f"node {number} to report its disk", partial(self._is_paused, number), PATIENCE_S)
        assert "replicas.disk" in await self._findings(number), f"doctor does not name the disk of node {number}"
        is_false = self._is_confirmed(owner, placement) and self._files(placement)
        assert not is_false, f"node {number} confirmed a deletion that its disk could not carry out"

    async def _resumed(self, number: int) -> None:
        await awaited(f"node {number} to use its disk again", lambda: not self._is_paused(number), PATIENCE_S)

    async def _full(self, number: int) -> None:
        self.disks[number].fill()
        try:
            await self._net.record((number + 1) % len(self.disks))
            await self._net.lasts()
            assert "quota.promised" in await self._findings(number), f"doctor misses the full disk of node {number}"
        finally:
            self.disks[number].free()

    async def _damaged(self, number: int, *, is_zeroed: bool) -> None:
        """Damage a replica and both databases of a running node."""
        _, placement = await self._stored_chunk(number)
        self._damaged_sessions.add(placement.session.hex())
        files = self._files(placement, number)
        self._damage_counts[number] += 1
        if self._damage_counts[number] < REBUILDS_MAX:  # at that limit, a node rightly stops for a day
            files += [self._homes.path(number) / name / "data.mdb" for name in ("chain", "store")]
        await self._promises.agreed()
        self._report(f"damaging {', '.join(str(file.relative_to(self._homes.folder)) for file in files)}")
        for file in files:
            damage_file(file, self._net.draw, is_zeroed=is_zeroed)
        await self._promises.agreed(1)
        await self._net.restart(number)  # brings forward the hourly inspection, which finds the damage not yet read
        await self._promises.agreed(1)
        await self._promises.all_voting()

    async def _stored_chunk(self, holder: int) -> tuple[int, Placement]:
        """Return an undamaged chunk and its owner, once all other nodes store it."""
        owner = (holder + self._net.draw.randrange(1, len(self.disks))) % len(self.disks)

        def sessions() -> list[str]:
            sealed = self._promises.sealed
            return [session for number, session in sealed if number == owner and session not in self._damaged_sessions]

        def stored() -> list[Placement]:
            chunks = self._chunks(owner)
            placed = [chunks[session] for session in sessions() if session in chunks]
            return [placement for placement in placed if len(self._files(placement)) == len(self.disks) - 1]

        if not sessions():
            await self._net.record(owner)
        return owner, (await awaited(f"the replicas of node {owner}", stored, PATIENCE_S, pause_s=1))[0]

    # Observations

    def _chunks(self, owner: int) -> dict[str, Placement]:
        with read_only(self._homes.path(owner) / "store") as reader:
            placements = [unpack(Placement, row) for _, row in reader.scan(PLACEMENTS)]
        return {placement.session.hex(): placement for placement in placements if placement.size >= RECORDED_BYTES}

    def _files(self, placement: Placement, *holders: int) -> list[Path]:
        """Return a chunk's replica files on the disks of some nodes, by default all, whether plugged in or not."""
        folders = [self.disks[number].folder for number in holders or self.disks]
        return [file for folder in folders for name in placement.roots if (file := replica_path(folder, name)).exists()]

    def _is_confirmed(self, owner: int, placement: Placement) -> bool:
        if placement.chunk in self._forgotten:
            return not self._files(placement)
        with read_only(self._homes.path(owner) / "store") as reader:
            return reader.get(CUSTODIES, ("gone", placement.chunk)) is not None

    def _is_paused(self, number: int) -> bool:
        return DISK_FAILURE in load_failures(self._homes.path(number))

    async def _findings(self, number: int) -> set[str]:
        words = command(self._homes.path(number), ["doctor"])
        done = await run_patiently(words, self._report)
        assert done.stdout, f"doctor failed on node {number}: {done.stderr.decode()}"
        return {finding["code"] for finding in json.loads(done.stdout.splitlines()[-1])["findings"]}

    # Final checks

    async def _deletions(self) -> list[str]:
        """Wait until every deletion is confirmed, and return an error for each file that remains."""
        broken = list[str]()
        for owner, placement in self._deleted:
            what = f"the deletion of chunk {placement.chunk.hex()} of node {owner}"
            await awaited(what, partial(self._is_confirmed, owner, placement), PATIENCE_S, pause_s=1)
            broken += [f"{what} is confirmed, but {file} exists" for file in self._files(placement)]
        self._report(f"deletions confirmed: {len(self._deleted)}")
        return broken

    async def _copies(self) -> None:
        """Wait until each chunk has all replicas intact. A damaged one may remain, as challenges only take samples."""
        chunks = {owner: self._chunks(owner) for owner in self.disks}

        def has_copies(owner: int, session: str) -> bool:
            wanted = len(self.disks) - 1 - (session in self._damaged_sessions)
            return sum(map(is_intact, self._files(chunks[owner][session]))) >= wanted

        for owner, session in self._promises.sealed:
            await awaited(f"the replicas of {session} of node {owner}", partial(has_copies, owner, session), PATIENCE_S)

    async def _recovery(self) -> None:
        """Check that each node uses its replica disk and follows the chain, and print what it still reports."""
        await self._promises.agreed(1)
        for number in self.disks:
            await self._resumed(number)
            self._report(f"node {number} reports: {', '.join(sorted(await self._findings(number))) or 'nothing'}")
        self._report(f"automatic repairs: {self.repairs()}")
