"""A synthetic history of signed voter handovers, one per mainnet era, whose rows are created when they are read."""

from functools import cache
from typing import Final

from consensus.blocks.block import BlockHeader, block_id
from consensus.blocks.finality import Point, Vote, Voter, sign_vote, voters_root
from consensus.history.handover_log import HandOverLog
from consensus.history.proof import ChainProof, Finality, HandOver, TrustPoint, spell_voters
from consensus.history.prover import certify
from consensus.ids import Digest, Network, NodeId
from consensus.params import MAINNET
from consensus.records import pack
from consensus.signing import KeyPair, digest

NETWORK: Final = Network(bytes(range(32)))
ERAS_PER_YEAR: Final = 365.25 / 7


def _name(*numbers: int) -> Digest:
    return digest("test", NETWORK, repr(numbers).encode())


class LongHistory:
    """The same `size` nodes vote throughout, with new keys in each era. They vote in different slots."""

    def __init__(self, size: int, rules: int, eras: int) -> None:
        self.size, self.rules, self.eras = size, rules, eras
        self.reads = 0
        self.hand_over = cache(self._hand_over)
        self._keys = cache(self._era_keys)
        self.log = HandOverLog(self._row)
        self.genesis = TrustPoint(NETWORK, NodeId(_name(0)), 0, Digest(NETWORK), spell_voters(self.voters(0)), rules)

    def _era_keys(self, era: int) -> dict[NodeId, KeyPair]:
        return {NodeId(_name(number)): KeyPair.from_seed(_name(number, era)) for number in range(self.size)}

    def voters(self, era: int) -> list[Voter]:
        """Return the voters of an era."""
        return [Voter(node, key.public) for node, key in self._keys(era).items()]

    def finality(self, era: int, point: Point, successors: list[Voter]) -> Finality:
        """Return the votes of an era's voters that finalise a checkpoint."""
        root = voters_root(successors, NETWORK, self.rules)
        before, after = (Point(epoch, _name(epoch, 0, 0)) for epoch in (point.hour - 1, point.hour + 1))
        certificates = []
        for source, target in ((before, point), (point, after)):
            votes = [
                sign_vote(Vote(node, *source, *target, root, _name(at % (MAINNET.hour_slots - 2))), key, NETWORK)
                for at, (node, key) in enumerate(self._keys(era).items())
            ]
            certificates.append(certify(votes, self.voters(era)))
        return Finality(*certificates)

    def _hand_over(self, number: int) -> HandOver:
        epoch = (number + 1) * MAINNET.era_hours
        successors = self.voters(number + 1)
        finality = self.finality(number, Point(epoch, _name(epoch, 0, 0)), successors)
        return HandOver(finality, spell_voters(successors), self.rules)

    def _row(self, _table: str, key: bytes) -> bytes | None:
        self.reads += 1
        number = int.from_bytes(key, "big")
        return pack(self.hand_over(number)) if number < self.eras else None

    def bare_proof(self, era: int) -> ChainProof:
        """Return the proof of a block in the middle of an era as a node stores it, without handovers."""
        epoch = era * MAINNET.era_hours + MAINNET.era_hours // 2
        nothing = Digest(bytes(32))
        slot = epoch * MAINNET.hour_slots - 1
        header = BlockHeader(slot, 0, nothing, self.genesis.server, bytes(80), nothing, nothing, nothing)
        finality = self.finality(era, Point(epoch, block_id(header, NETWORK)), self.voters(era))
        return ChainProof(0, self.genesis.block, (), (header,), finality)
