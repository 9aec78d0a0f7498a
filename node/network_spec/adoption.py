"""Whether a node's stored chain still allows a date for adopting consensus rules 2.

The two rules disagree about every block from the adoption on. A node that learns the date late can discard such blocks
and fetch the right ones, unless a quorum has voted for them: it would then undo finality, and voters that have built on
those votes could never vote again. The chain keeps its rules in that case, and the founder must sign a later date.

Source: docs/protocol.md §7.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from consensus.machine.participant import ConsensusParticipant
from consensus.params import RULES_1
from node.network_spec.consensus_rules import law_of, parameter_problem, rules_of
from node.network_spec.network_file import NetworkTerms
from node.network_spec.timeline import calendar_of, era_start
from node.store import Key
from pipeline.clock import wall_ms


@dataclass(frozen=True, slots=True)
class StoredChain:
    """A node's chain on disk. `rows` contains the table of branches, and `get` reads any row."""

    rows: Mapping[tuple[str, Any], bytes]
    get: Callable[[str, Key], bytes | None]

    def followed_terms(self, terms: NetworkTerms) -> NetworkTerms:
        """Return the terms that the node must follow: without the adoption, if its chain has passed it by."""
        unchanged = replace(terms, adoption_era=0)
        return unchanged if terms.adoption_era and self.has_passed(unchanged, terms.adoption_era) else terms

    def has_passed(self, terms: NetworkTerms, era: int) -> bool:
        """Return whether a quorum has voted for a stored block of an era, or a later one, that is valid under `terms`.

        This replays the blocks since the last snapshot, but only once the era has begun.
        """
        now = wall_ms()
        if now < era_start(terms, era) or parameter_problem(terms.genesis) is not None:
            return False
        calendar = calendar_of(terms)
        participant = ConsensusParticipant(
            *rules_of(law_of(terms)), calendar.began, None, self.rows, lambda table, key: self.get(table, (key,))
        )
        if terms.rules_2_era is None and participant.finalised.root.checkpoint.rules != RULES_1:
            return False  # the snapshot shows that the chain has left rules 1
        participant.start(now)
        head = participant.head()
        first = era * calendar.era_hours
        # The era's first checkpoint is the same block under both rules, so votes for it say nothing about them.
        justified = participant.tree.state(head.justified.block)
        return head.final.hour >= first or (justified is not None and justified.slot >= first * calendar.hour_slots)
