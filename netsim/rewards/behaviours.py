"""Behaviours: strategies from a designer's own Python file, which only `run --behaviour` can name.

Each decision is validated, so that a mistake in the file is not reported as a weakness of the rules.
"""

from collections import Counter
from collections.abc import Sequence

from consensus.members.tally import Work
from consensus.params import PER_MILLE
from netsim.behaviour_files import blaming
from netsim.catalogue import UnknownScenarioError
from netsim.rewards.strategies import HONEST, ElectionPreview, Strategy


class CheckedBehaviour(Strategy):
    """A designer's strategy, whose decisions are validated and compared with the honest ones."""

    def __init__(self, file: str, behaviour: type[Strategy]) -> None:
        self.file = file
        self.name = behaviour.__name__
        self.deviations = 0
        """The number of decisions that an honest node would not have made."""
        with blaming(file):
            self.inner = behaviour()

    def _require(self, is_valid: bool, rule: str, returned: object) -> None:
        if not is_valid:
            raise UnknownScenarioError(f"{self.file}: {self.name}.{rule}, not {returned!r}")

    def begin_epoch(self, epoch: int) -> None:
        """Announce the epoch, and adopt the behaviour's attributes for it."""
        inner = self.inner
        with blaming(self.file):
            inner.begin_epoch(epoch)
        self._require(_is_count(inner.overclaim), "overclaim must be a whole percentage", inner.overclaim)
        self.overclaim, self.preempts, self.late_header = inner.overclaim, inner.preempts, inner.late_header
        self.deviations += bool(self.overclaim or self.preempts)

    def state(self, seen: Work, *, fellow: bool) -> Work | None:
        """Return the behaviour's statement, which must be one that a witness can sign."""
        with blaming(self.file):
            work = self.inner.state(seen, fellow=fellow)
        is_valid = work is None or _is_statement(work)
        self._require(is_valid, "state must return None or Work of whole numbers, with an uptime of 0 to 1000", work)
        self.deviations += work != seen
        return work

    def assemble(self, stated: Sequence[tuple[Work, bool]], needed: int) -> list[Work]:
        """Return the behaviour's selection. It cannot forge or repeat a statement."""
        received = Counter(HONEST.assemble(stated, needed))
        with blaming(self.file):
            chosen = [Work(*work) for work in self.inner.assemble([*stated], needed)]
        self._require(Counter(chosen) <= received, "assemble must return statements that it received", chosen)
        self.deviations += len(chosen) < len(stated)
        return chosen

    def includes(self, *, fellow: bool) -> bool:
        """Return whether the behaviour includes a report."""
        with blaming(self.file):
            is_included = self.inner.includes(fellow=fellow)
        self._require(isinstance(is_included, bool), "includes must return True or False", is_included)
        self.deviations += not is_included
        return is_included

    def choose_proposer(self, drawn: Sequence[bytes], look: ElectionPreview) -> bytes | None:
        """Return the behaviour's proposer, which must be one of its own leaders."""
        with blaming(self.file):
            proposer = self.inner.choose_proposer([*drawn], look)
        is_valid = proposer is None or (proposer in drawn and look.own(proposer))
        self._require(is_valid, "choose_proposer must return None or one of its own leaders", proposer)
        self.deviations += proposer != drawn[0]
        return proposer


def _is_statement(work: object) -> bool:
    return isinstance(work, Work) and all(map(_is_count, work)) and work.uptime <= PER_MILLE


def _is_count(value: object) -> bool:
    return isinstance(value, int) and value >= 0
