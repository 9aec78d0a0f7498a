"""What the daemons of a devnet have done: the peers that they found, the blocks that they led, and their copies."""

from dataclasses import dataclass
from typing import Final

from consensus.params import SERVER_RANK
from node.health.calls import STATUS
from node.sessions.onchain.anchor_evidence import load_block
from node.store.reading import read_only
from node.testbed.cli_runner import ask_in_thread
from node.testbed.devnet import Devnet, DevNode
from node.text.console import size

_EXAMPLE_BLOCKS: Final = 3


@dataclass(frozen=True, slots=True)
class NodeActivity:
    """One daemon's status."""

    node: str
    peers: int
    contacts: int
    replicas: int
    replica_bytes: int


@dataclass(frozen=True, slots=True)
class LedBlock:
    """A block, and the node that proposed it."""

    slot: int
    leader: str
    is_fallback: bool


@dataclass(frozen=True, slots=True)
class DevnetActivity:
    """Every node's status, and the owner's chain with the oldest block first."""

    owner: str
    nodes: list[NodeActivity]
    blocks: list[LedBlock]

    def lines(self) -> list[str]:
        """Return a table of the nodes, followed by the newest blocks."""
        lines = ["node      peers  DHT contacts  blocks led  stores"]
        for row in self.nodes:
            led = sum(block.leader == row.node for block in self.blocks)
            copies = (
                "the original"
                if row.node == self.owner
                else f"copies of {row.replicas} files, {size(row.replica_bytes)}"
            )
            lines.append(f"{row.node[:8]}{row.peers:>7}{row.contacts:>14}{led:>12}  {copies}")
        for height, block in list(enumerate(self.blocks, 1))[-_EXAMPLE_BLOCKS:]:
            role = "the fallback proposer" if block.is_fallback else "an elected leader"
            lines.append(f"block {height} in slot {block.slot}: by {block.leader[:8]}, {role}")
        if {block.leader for block in self.blocks} == {self.nodes[0].node}:
            lines.append("Only the founder has led so far: the others are elected once their work has been credited.")
        return lines


async def survey_activity(net: Devnet, owner: DevNode) -> DevnetActivity:
    """Query the running daemons. Raises CommandError."""
    statuses = [await ask_in_thread(node.home.path, STATUS) for node in net.nodes]
    nodes = [
        NodeActivity(
            status["node"], len(status["peers"]), status["contacts"], status["replicas_held"], status["replica_bytes"]
        )
        for status in statuses
    ]
    with read_only(owner.home.store) as reader:
        headers = [load_block(reader, height).header for height in range(1, reader.count("chain") + 1)]
    blocks = [LedBlock(header.slot, header.entity.hex(), header.rank == SERVER_RANK) for header in headers]
    return DevnetActivity(owner.node.hex(), nodes, blocks)
