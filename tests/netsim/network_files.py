"""Network files from which simulations take their rules."""

from dataclasses import replace
from pathlib import Path

from consensus.ids import Millis, NodeId
from consensus.params import LeaderRule
from consensus.signing import KeyPair
from node.network_spec.network_file import TIMINGS, Carrier, Genesis, Mode, NetworkTerms, seal_terms, write_file


def network_file(
    path: Path,
    mode: Mode = Mode.SANDBOX,
    rule: LeaderRule = LeaderRule.SORTITION,
    slot_s: int = 60,
    rules: int = 1,
    adoption_era: int = 0,
) -> Path:
    """Write a network file with a custom slot length."""
    author = KeyPair.from_seed(bytes(32))
    usual = TIMINGS[mode]
    vote_ms = usual.vote_ms if 3 * usual.vote_ms < 2_000 * slot_s else 600 * slot_s
    timing = replace(usual, slot_s=slot_s, vote_ms=vote_ms, rank_ms=min(usual.rank_ms, (vote_ms - 1) // 6))
    node = NodeId(author.public)
    genesis = Genesis("ours", mode, node, Millis(1_767_225_600_000), timing, rule, (node,), 0, Carrier.TOR, rules=rules)
    path.write_text(
        write_file(
            seal_terms(
                NetworkTerms(genesis, int(bool(adoption_era)), genesis.created, (), adoption_era=adoption_era), author
            ),
            [],
        )
    )
    return path
