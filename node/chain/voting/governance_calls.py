"""Declarations of the daemon calls for on-chain governance."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import Amount, DaemonCall, Hex, HttpRoute, NoFields, Time


class GovernedParameter(TypedDict):
    """A parameter in the registry contract, and its value in the consensus."""

    name: str
    value: Annotated[int, "The value in the registry contract, which need not be in force."]
    usual: Annotated[int, "The registry contract's default value."]
    low: Annotated[int, "The lowest allowed value."]
    high: Annotated[int, "The highest allowed value."]
    in_force: Annotated[int | None, "The value that the network follows; null if the consensus has no such parameter."]
    pending: Annotated[int | None, "The value of an executed proposal that waits for its era."]
    pending_era: Annotated[int | None, "The era from which the pending value is in force."]
    pending_from: Annotated[Time | None, "The start of that era."]
    fixed: Annotated[str | None, "Why a vote cannot change it on this network; null if a vote can."]


class ProposedChange(TypedDict):
    """The change that a proposal makes: a parameter and its value, or new signers."""

    parameter: NotRequired[str]
    value: NotRequired[int]
    signers: NotRequired[Annotated[list[str], "Addresses with the prefix 0x."]]


ProposalRow = TypedDict(
    "ProposalRow",
    {
        "proposal": Hex,
        "proposer": Hex,
        "description": str,
        "change": ProposedChange,
        "problem": Annotated[str | None, "Why the change would not take effect; null if it would."],
        "state": Annotated[str, "`active`, `defeated`, `locked`, `ready`, `executed` or `expired`."],
        "until_block": Annotated[int | None, "The last block of this state."],
        "until": Annotated[Time | None, "The earliest time at which this state can end."],
        "for": int,
        "against": int,
        "abstain": int,
        "eligible": Annotated[int, "Accounts that may vote on it."],
        "carries": Annotated[bool, "Whether the votes so far would pass it."],
        "may_vote": Annotated[bool, "Whether this node's account may vote on it."],
        "voted": bool,
    },
)
"""One proposal and its votes."""


class GovernanceOverview(TypedDict):
    """The result of `governance`."""

    block: int
    account: Hex
    eligible: Annotated[int, "Accounts that may vote."]
    may_vote: bool
    parameters: list[GovernedParameter]
    signers: Annotated[list[Hex], "The elected payout signers."]
    proposals: list[ProposalRow]
    begins_block: NotRequired[Annotated[int, "If this node lacks blocks that the list should cover: its oldest one."]]


GOVERNANCE: Final = DaemonCall(
    "governance",
    NoFields,
    GovernanceOverview,
    "List the governed parameters, the payout signers and the proposals.",
    http=HttpRoute("GET", "read:sessions", log_as=None),
)


class GovernArguments(TypedDict):
    """The arguments of `govern`."""

    do: Annotated[str, "`propose`, `vote` or `execute`."]
    parameter: NotRequired[Annotated[str | None, "To propose: the parameter to change."]]
    value: NotRequired[Annotated[int | None, "To propose: the parameter's new value."]]
    signers: NotRequired[Annotated[list[Hex] | None, "To propose: three new payout signers, instead of a parameter."]]
    description: NotRequired[Annotated[str | None, "To propose: the reason."]]
    proposal: NotRequired[Annotated[str | None, "To vote or execute: the proposal's ID or ID prefix."]]
    support: NotRequired[Annotated[str | None, "To vote: `for`, `against` or `abstain`."]]
    look: NotRequired[Annotated[bool | None, "Only report the cost."]]


class GovernResult(TypedDict):
    """The result of `govern`."""

    proposal: Hex
    account: Hex
    takes: Annotated[Amount | None, "The maximum fee in wei; null if the transaction was already pending."]
    block: int | None
    final: bool
    problem: Annotated[str | None, "Why the proposed value would not take effect; null if it would."]


GOVERN: Final = DaemonCall(
    "govern",
    GovernArguments,
    GovernResult,
    "Propose, vote or execute, and wait until the transaction is finalised.",
    http=HttpRoute("POST", "operate", log_as="govern", verbs=("propose", "vote", "execute")),
)
