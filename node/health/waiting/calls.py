"""The entries of the list, and the daemon call that returns it."""

from enum import StrEnum
from typing import Annotated, Final, TypedDict

from node.control.declaration import DaemonCall, HttpRoute, NoFields, Time
from node.text.console import format_time


class WaitingCode(StrEnum):
    """The state of a process, as one person sees it. Each is also the code of a finding, and has advice."""

    VOTE = "proposal.vote"
    PROPOSAL_PENDING = "proposal.pending"
    EXECUTE = "proposal.execute"
    ENDORSE = "admission.endorse"
    POOL_PENDING = "pool.pending"
    INSTALL = "revision.install"
    CHANGE_SIGNERS = "signers.change"
    SIGNERS_PENDING = "signers.pending"
    SIGNERS_REPLACED = "signers.replaced"
    NO_TRON_NODES = "signers.no_tron"
    DUE = "payouts.due"
    HELD = "payouts.held"
    ATTEST = "payouts.unattested"
    SIGN = "payouts.unsigned"
    SEND = "payouts.unsent"
    STOPPED = "payouts.stopped"
    PAUSED = "routers.paused"
    ROUTERS_PENDING = "routers.pending"
    APPLY = "routers.apply"
    FILE_OPEN = "signatures.missing"
    KEY_IN_USE = "leaving.key_in_use"


class WaitingItem(TypedDict):
    """One thing that waits for this node's owner, or that the owner waits for."""

    code: Annotated[str, "The code of its finding, such as `proposal.vote`."]
    subject: Annotated[str, "What tells it from others with that code, such as a proposal's ID or a payout period."]
    message: str
    command: Annotated[str | None, "The owner's next step; null while it is someone else's turn."]
    deadline: Annotated[Time | None, "The earliest time at which that step becomes impossible."]


class WaitingList(TypedDict):
    """The result of `waiting`."""

    waiting: Annotated[list[WaitingItem], "The owner's steps first, by deadline."]
    waiting_unknown: Annotated[list[str], "What could not be checked, and why."]


WAITING: Final = DaemonCall(
    "waiting",
    NoFields,
    WaitingList,
    "List the votes, signatures and other steps that wait for this node's owner.",
    http=HttpRoute("GET", "read:sessions", log_as=None),
)


def waiting_item(
    code: WaitingCode, subject: object, message: str, command: str | None = None, deadline: int | None = None
) -> WaitingItem:
    """Return an entry."""
    return {"code": code.value, "subject": str(subject), "message": message, "command": command, "deadline": deadline}


def describe_step(item: WaitingItem) -> str:
    """Return an entry's command and deadline, or an empty string if it has neither."""
    deadline = "" if item["deadline"] is None else f"by {format_time(item['deadline'])}"
    if item["command"] is None:
        return deadline and f"it must be done {deadline}"
    return f"run `{item['command']}` {deadline}".rstrip()
