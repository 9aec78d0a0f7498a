"""Validation results for incoming messages, and the reasons why a record cannot be included in a block.

A sender is not at fault for a failure that depends on the branch or the time, because the same record may be valid on
another branch or a moment later.
"""

from enum import StrEnum
from typing import Final


class Acceptance(StrEnum):
    """The validation result for a gossip message, as defined by gossipsub v1.1 ("Extended Validators")."""

    ACCEPT = "accept"
    """Valid: delivered and forwarded."""
    IGNORE = "ignore"
    """Dropped without a penalty: a duplicate, too old, irrelevant or not yet verifiable."""
    REJECT = "reject"
    """Invalid: dropped, and the sender is penalised because an honest peer would not have forwarded it."""


class Reason(StrEnum):
    """The reason why a record cannot be included."""

    OTHER_CHECKPOINT = "vote targets another checkpoint"
    NOT_JUSTIFIED = "vote's source checkpoint is not justified"
    OTHER_SUCCESSORS = "vote's successors do not match the checkpoint"
    SECOND_VOTE = "duplicate vote"
    NO_VOTER = "vote from a node that is not a voter"
    VOTE_UNSIGNED = "vote has an invalid signature"
    OUT_OF_TIME = "report is outside its inclusion window"
    UNKNOWN_EPOCH = "report is for an unknown epoch"
    UNREGISTERED = "report from an unregistered node"
    SECOND_REPORT = "duplicate report"
    REPORT_UNSIGNED = "report has an invalid signature"
    STATEMENT_OF_NOBODY = "statement from a witness that was not selected"
    STATEMENT_UNSIGNED = "statement has an invalid signature"
    FEW_WITNESSES = "report has too few witness statements"
    OTHER_ERA = "registration is not for the next era"
    SECOND_REGISTRATION = "duplicate registration"
    EXPELLED = "registration from an expelled node"
    STALE_CHECKPOINT = "registration's checkpoint is too old or on another branch"
    NO_VRF_KEY = "registration has an invalid VRF key"
    REGISTRATION_UNSIGNED = "registration has an invalid signature"
    NO_WORK = "registration's proof of work is below the current difficulty"
    LITTLE_WORK = "registration's proof of work is below the minimum difficulty"
    NO_ENDORSEMENTS = "this network's rules have no endorsements"
    ENDORSER_NO_VOTER = "endorsement from a node that is not a voter"
    STALE_ENDORSEMENT = "endorsement is too old or from a future epoch"
    DECIDED = "endorsement asks for what the voters have already decided"
    SECOND_ENDORSEMENT = "duplicate endorsement"
    MANY_ENDORSEMENTS = "voter has too many undecided endorsements"
    ROSTER_FULL = "the voters have decided on the maximum number of nodes"
    ENDORSEMENT_UNSIGNED = "endorsement has an invalid signature"
    NO_CONTRADICTION = "evidence contains no conflicting messages"
    KNOWN_FAULT = "evidence against a node that is already expelled"
    EVIDENCE_UNSIGNED = "evidence is not signed by the accused"
    NO_UNCLE = "uncle is not for a recent slot in which its rank was skipped"
    SECOND_UNCLE = "duplicate uncle"
    UNCLE_INVALID = "uncle has an invalid header"


BLAMED: Final = frozenset(
    {
        Reason.VOTE_UNSIGNED,
        Reason.NO_VRF_KEY,
        Reason.REGISTRATION_UNSIGNED,
        Reason.LITTLE_WORK,
        Reason.ENDORSEMENT_UNSIGNED,
    }
)
"""The reasons for which the sender is penalised, because they hold on every branch and at any time.

Report keys and an era's difficulty depend on the branch.
"""
