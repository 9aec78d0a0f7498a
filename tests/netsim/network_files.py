"""Network files from which simulations take their rules."""

from dataclasses import replace
from pathlib import Path

from consensus.ids import Millis, NodeId
from consensus.params import LeaderRule, Params
from consensus.replicas.terms import StorageTerms
from consensus.signing import KeyPair
from node.network_spec.network_file import TIMINGS, Carrier, Genesis, Mode, NetworkTerms, seal_terms, write_file
from node.network_spec.parameters import timing_of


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


def network_file_with(
    path: Path,
    params: Params,
    *,
    rules: int,
    adoption_era: int,
    rules_3_era: int,
    copies: int,
    lease_d: int,
    rules_4_era: int = 0,
) -> Path:
    """Write a network file with any parameters, rules and storage terms."""
    author = KeyPair.from_seed(bytes(32))
    node = NodeId(author.public)
    timing = timing_of(params, Mode.SANDBOX)
    created = Millis(1_767_225_600_000)
    genesis = Genesis("ours", Mode.SANDBOX, node, created, timing, params.leader_rule, (node,), 0, Carrier.TOR, rules)
    storage = StorageTerms(copies, lease_d * 86_400_000 // (params.slot_ms * params.hour_slots))
    terms = NetworkTerms(
        genesis,
        1,
        created,
        (),
        adoption_era=adoption_era,
        adoption_3_era=rules_3_era,
        adoption_4_era=rules_4_era,
        storage=storage,
    )
    path.write_text(write_file(seal_terms(terms, author), []))
    return path
