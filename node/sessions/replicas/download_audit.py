"""Download audits: a node occasionally fetches a replica as a restore would, and replaces a storage node that fails.

node/overlay/replicas/download_schedule.py has the rules, which the simulator shares.
"""

from collections.abc import Callable
from typing import Final

import trio
from blake3 import blake3

from consensus.ids import NodeId
from consensus.merkle import SEGMENT, root
from node.net.host import Host
from node.net.swarm import PeerRejectedError, Swarm
from node.net.transfer import Replica, fetch
from node.overlay.replica_protocol.host_messages import Challenged
from node.overlay.replica_protocol.limits import Shedding
from node.overlay.replicas.download_schedule import AuditDownload, DownloadOutcome, DownloadSchedule
from node.overlay.replicas.inventory import Inventory
from node.runtime.log import EventLog

DEADLINE_S: Final = 2 * 3600.0
"""The timeout of one download, equal to the time that a storage node has to fetch a replica."""
REFUSED_PAUSE_S: Final = 5.0
"""The pause after a refusal, so that the second download does not meet the same passing fault."""


class DownloadAudit:
    """The task that audits the other storage nodes of the chunks that a node owns or holds."""

    def __init__(
        self,
        me: NodeId,
        host: Host,
        inventory: Inventory,
        swarm: Swarm,
        epoch_s: float,
        log: EventLog,
        shedding: Callable[[], Shedding],
    ) -> None:
        self._shedding = shedding
        self._host = host
        self._swarm = swarm
        self._epoch_s = epoch_s
        self._log = log
        self._schedule = DownloadSchedule(me, inventory)
        host.on_fact(Challenged, self._schedule.on_challenged)

    async def run(self) -> None:
        """Audit until cancelled; the host is running."""
        while True:
            await trio.sleep(self._epoch_s)
            if self._shedding() is not Shedding.NONE:
                continue
            for step in self._schedule.run_epoch():
                if isinstance(step, AuditDownload):
                    self._schedule.report(await self._download(step.holder, Replica(step.chunk, step.root, step.size)))
                else:
                    outcome = DownloadOutcome.CORRUPT if step.is_corrupt else DownloadOutcome.REFUSED
                    self._log.warning("replica.rejected", holder=step.holder, chunk=step.chunk, reason=outcome.value)
                    self._host.submit(step)

    async def _download(self, node: NodeId, replica: Replica) -> DownloadOutcome:
        leaves = list[bytes]()
        rest = bytearray()

        async def hash_piece(_at: int, piece: bytes) -> None:
            rest.extend(piece)
            while len(rest) >= SEGMENT:
                leaves.append(blake3(rest[:SEGMENT]).digest())
                del rest[:SEGMENT]

        with trio.move_on_after(min(DEADLINE_S, max(60.0, 2 * self._epoch_s))):
            try:
                await fetch(self._swarm, node, replica, 0, hash_piece)
            except PeerRejectedError:
                await trio.sleep(min(REFUSED_PAUSE_S, self._epoch_s / 100))
                return DownloadOutcome.REFUSED
            is_intact = root([*leaves, *([blake3(rest).digest()] if rest else [])]) == replica.root
            return DownloadOutcome.INTACT if is_intact else DownloadOutcome.CORRUPT
        return DownloadOutcome.TIMED_OUT
