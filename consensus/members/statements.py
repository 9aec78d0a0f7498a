"""The rules that combine the statements of a node's witnesses into its work for an epoch.

Rules 1 take the lower median. Rules 2 take the upper median, so that a node and the witnesses that attest its work are
a majority of the node and all its witnesses. The two differ only for an even number of witnesses.

With three witnesses, one denial and one absence look the same as one false statement and one that the node omitted. The
node's recent work decides between them: a single statement counts for up to three quarters of it. A denier then gains
at most a third, and an ally can only slow the decline of work that two witnesses once attested.

Rules 4 accept any report with a statement. Its work is provisional until the epoch is settled (see `attestation`).

Source: docs/internals/protocol.md §4.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

from consensus.ids import NodeId
from consensus.members.tally import Tally, Work, median, quorum
from consensus.params import RULES_1, RULES_4

StatementRule: TypeAlias = Callable[[Sequence[Work], int], Work | None]
"""Returns the work that statements prove, given the number of selected witnesses, or None if they are too few."""

LONE_WITNESSES: Final = 3
"""The number of witnesses at which a single statement counts in part."""
LONE_PERCENT: Final = 75
"""The part of a node's highest recent work that a single statement can prove."""


def statements_needed(rules: int, witnesses: int) -> int:
    """Return how many statements a report must contain under a version of the rules."""
    if rules == RULES_1:
        return quorum(witnesses)
    return 1 if rules >= RULES_4 or witnesses <= LONE_WITNESSES else (witnesses + 1) // 2


def statement_rule(rules: int, tally: Tally, node: NodeId, span: int) -> StatementRule:
    """Return the rule for a node's report. Its recent work is that of the last `span` epochs in `tally`."""
    if rules >= RULES_4:
        return _provisional
    return median if rules == RULES_1 else partial(_combine, rules, tally, node, span)


def _provisional(stated: Sequence[Work], _witnesses: int) -> Work | None:
    """Return the upper median of the statements that were made."""
    if not stated:
        return None
    return Work(*(sorted(values)[len(stated) // 2] for values in zip(*stated, strict=True)))


def _combine(rules: int, tally: Tally, node: NodeId, span: int, stated: Sequence[Work], witnesses: int) -> Work | None:
    """Return the work that a node's witnesses agree on, or None if too few have stated any.

    A witness without a statement counts as stating no work, so a node gains nothing by leaving out a low one. Each
    quantity is the upper median by itself. With three witnesses, a single statement may count instead, capped as the
    module's docstring explains.
    """
    if len(stated) < statements_needed(rules, witnesses):
        return None
    padded = [*stated, *[Work(0, 0, 0)] * (witnesses - len(stated))]
    agreed = Work(*(sorted(values)[witnesses // 2] for values in zip(*padded, strict=True)))
    if witnesses != LONE_WITNESSES:
        return agreed
    recent = (epoch.get(node) for epoch in tally.epochs[-span:])
    limit = max((credit.witnessed for credit in recent if credit), default=0) * LONE_PERCENT // 100
    lone = [Work(min(work.storage, limit), 0, work.uptime) for work in stated]
    return max(agreed, *lone, key=lambda work: work.storage * work.uptime)
