"""The storage nodes that deny space to this node's offers, for its own chunks and for those that it repairs.

A refusal lasts while a refused chunk still needs that copy. It says nothing that a node accepts other chunks, because
an index page fits where a recording does not. Nothing is stored: after a restart the offers are repeated.
"""

from collections.abc import Iterator
from typing import Final

from consensus.ids import Digest, NodeId
from node.overlay.replica_protocol.replica_frames import OfferAnswer
from node.overlay.replicas.custody import Custody
from node.overlay.replicas.custody_index import is_short
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.register import PlacementRegistry

_REMEMBERED: Final = 32
"""The most recently refused chunks that are kept for each storage node and owner."""


class Refusals:
    """The space refusals that one node has received."""

    def __init__(self, me: NodeId, custodies: CustodyTable, register: PlacementRegistry) -> None:
        self._me = me
        self._custodies = custodies
        self._register = register
        self._refused: dict[tuple[NodeId, NodeId], dict[Digest, OfferAnswer]] = {}
        """The answers by storage node and owner, the latest last."""

    def note(self, node: NodeId, custody: Custody, answer: OfferAnswer) -> None:
        """Record that a node has denied space to a chunk."""
        chunks = self._refused.setdefault((node, custody.deposit.owner), {})
        chunks.pop(custody.deposit.chunk, None)
        chunks[custody.deposit.chunk] = answer
        if len(chunks) > _REMEMBERED:
            del chunks[next(iter(chunks))]

    def of_own_chunks(self) -> dict[NodeId, OfferAnswer]:
        """Return the nodes that deny space to our own chunks, each with its latest reason."""
        return {node: answer for node, owner, answer in self._lasting() if owner == self._me}

    def of_repairs(self) -> list[tuple[NodeId, NodeId]]:
        """Return each owner whose chunks we cannot repair, with a node whose allowance for them is used up."""
        return [
            (owner, node)
            for node, owner, answer in self._lasting()
            if owner != self._me and answer is OfferAnswer.NOT_CONTRIBUTING
        ]

    def _lasting(self) -> Iterator[tuple[NodeId, NodeId, OfferAnswer]]:
        """Yield the node, owner and answer of the refusals that still cost a copy, and forget the others."""
        for (node, owner), chunks in list(self._refused.items()):
            while chunks and not self._is_needed(node, next(reversed(chunks))):
                chunks.popitem()
            if chunks:
                yield node, owner, next(reversed(chunks.values()))
            else:
                del self._refused[node, owner]

    def _is_needed(self, node: NodeId, chunk: Digest) -> bool:
        custody = self._custodies.peek(chunk)
        if custody is None or node in custody.ring or node not in self._register.entities:
            return False
        return is_short(custody, self._register.copies_sought(custody.deposit.owner))
