"""Operator strategies: the choices that the rules leave open to a witness, a reporter and a proposer.

`Strategy` is the daemon's behaviour, and each subclass deviates from it in one respect. A strategy sees what its
operator would see: its own identities, the chain and its own unpublished VRF output.
"""

from collections.abc import Sequence
from typing import Final, Protocol

from consensus.members.tally import Work
from consensus.params import PER_MILLE

__all__ = ["Strategy"]


class ElectionPreview(Protocol):
    """A preview of the next leader election, for an operator that knows the seed each proposer would produce."""

    def own(self, entity: bytes) -> bool:
        """Return whether a node belongs to the operator and is online."""

    def lead(self, entity: bytes | None) -> tuple[bool, int]:
        """Return whether the operator leads the next slot if `entity` publishes, and how many first ranks it holds.

        None stands for the next online rank of another operator, as far as that can be predicted.
        """


class Strategy:
    """The honest strategy, which the daemon follows."""

    name = "honest"
    late_header = False
    """Whether the operator publishes the header of a withheld block late, so that the slot does not count as missed."""
    preempts = False
    """Whether the operator publishes in an idle slot at any rank that it holds, before the fallback proposers' turn."""
    overclaim = 0
    """The storage that the operator claims without having it, as a percentage of its real storage."""

    def begin_epoch(self, epoch: int) -> None:
        """Prepare for an epoch, for a strategy that changes with time."""

    def state(self, seen: Work, *, fellow: bool) -> Work | None:
        """Return the work that the operator attests as the witness of a node, or None to attest nothing.

        `seen` is the work that it observed, and `fellow` marks a node of the same operator.
        """
        del fellow
        return seen

    def assemble(self, stated: Sequence[tuple[Work, bool]], needed: int) -> list[Work]:
        """Select the witness statements for the operator's own epoch report.

        Each statement is paired with whether the same operator made it. A report must contain `needed` statements.
        """
        del needed
        return [work for work, _ in stated]

    def includes(self, *, fellow: bool) -> bool:
        """Return whether the operator's blocks include a node's epoch report. `fellow` marks one of its own nodes."""
        del fellow
        return True

    def choose_proposer(self, drawn: Sequence[bytes], look: ElectionPreview) -> bytes | None:
        """Choose which of the operator's nodes publishes a slot's block, or return None to withhold it.

        `drawn` lists the slot's leaders in order, starting with the operator's first one.
        """
        del look
        return drawn[0]


class Collude(Strategy):
    """A cartel whose witnesses inflate each other's work, and report zero or nothing for all other nodes."""

    def __init__(self, name: str, times: int, *, silent: bool, selects: bool = False) -> None:
        self.name = name
        self.times = times
        self.silent = silent
        self.selects = selects

    def state(self, seen: Work, *, fellow: bool) -> Work | None:
        """Return inflated work for a fellow node, and zero or no statement for others."""
        if fellow:
            return Work(seen.storage * self.times, seen.relay * self.times, PER_MILLE)
        return None if self.silent else Work(0, 0, 0)

    def assemble(self, stated: Sequence[tuple[Work, bool]], needed: int) -> list[Work]:
        """Use all statements or, if `selects` is set, those of fellow nodes plus just enough others for a quorum."""
        if not self.selects:
            return [work for work, _ in stated]
        fellows = [work for work, fellow in stated if fellow]
        others = sorted((work for work, fellow in stated if not fellow), reverse=True)
        return fellows + others[: max(0, needed - len(fellows))]


class Overclaim(Strategy):
    """A storage node that keeps claiming replicas which it has deleted, and hopes that its witnesses sample others."""

    def __init__(self, percent: int) -> None:
        self.name = f"claims {percent} % more"
        self.overclaim = percent


class Censor(Strategy):
    """A proposer that omits the reports of all other operators."""

    name = "censor"

    def includes(self, *, fellow: bool) -> bool:
        """Include only the operator's own reports."""
        return fellow


class Preempt(Strategy):
    """A leader that fills idle slots with a transaction of its own, which the leaders before it have not seen."""

    name = "takes idle slots"
    preempts = True


class Withhold(Strategy):
    """A proposer that looks one election ahead and publishes with the identity whose seed suits it best, or withholds.

    It maximises its slots now and next, and then its first ranks in the next slot, since each is another seed to choose
    from.
    """

    name = "withhold"

    def __init__(self, *, late_header: bool) -> None:
        self.late_header = late_header
        self.name = "withhold, header shown late" if late_header else "withhold"

    def choose_proposer(self, drawn: Sequence[bytes], look: ElectionPreview) -> bytes | None:
        """Return the operator's node whose block yields the most slots now and next, None if withholding is better."""
        options: list[bytes | None] = []
        for entity in drawn:
            if not look.own(entity):
                break
            options.append(entity)
        options.append(None)

        def worth(option: bytes | None) -> tuple[int, int]:
            leads, run = look.lead(option)
            return (option is not None) + leads, run

        return max(options, key=worth)


HONEST: Final = Strategy()
