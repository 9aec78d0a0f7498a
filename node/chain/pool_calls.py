"""Declarations of the daemon calls for pools."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, HttpRoute, NoFields, Time


class PoolRow(TypedDict):
    """A pool's terms."""

    pool: Hex
    threshold: Annotated[int, "The number of signers that must sign."]
    signers: list[Hex]
    members: list[Hex]
    account: Annotated[Hex, "The account that receives the pool's rewards."]


class RegisteredPool(PoolRow):
    """A pool that is registered for the current era. `members` lists the nodes whose work counts for it."""

    expelled: bool
    blocks: Annotated[int, "Blocks with content that it published within the period that decides its weight."]
    missed: Annotated[int, "Slots that it missed in that period."]


class JoinedPool(PoolRow):
    """The pool that this node has joined."""

    code: Annotated[str, "The terms, as the other members pass them to `pool join`."]
    registered_next: Annotated[bool, "Whether the pool is registered for the next era."]
    expelled: bool
    on_standby: Annotated[list[Hex], "The signers that can sign now. Known only to signers."]


class PoolOverview(TypedDict):
    """The node's own pool and the registered pools."""

    node: Hex
    joined: JoinedPool | None
    works_for: Annotated[Hex | None, "The pool for which this node's work counts in the current era."]
    names_next: Annotated[Hex | None, "The pool that this node's registration for the next era names."]
    has_registered: Annotated[bool, "Whether this node is registered for the next era."]
    next_era: Time
    pools: list[RegisteredPool]


class CreatePoolArguments(TypedDict):
    """The terms of a new pool. This node is always a signer."""

    signers: list[Hex]
    members: NotRequired[list[Hex]]
    threshold: NotRequired[Annotated[int, "By default the smallest majority of the signers."]]
    account: NotRequired[Annotated[Hex, "By default this node's account."]]


class JoinPoolArguments(TypedDict):
    """The pool to join."""

    code: str
    look: NotRequired[Annotated[bool, "Only check the code and return its terms."]]


POOLS: Final = DaemonCall(
    "pools",
    NoFields,
    PoolOverview,
    "Show this node's pool and the registered pools.",
    http=HttpRoute("GET", "read:sessions", log_as=None),
)
CREATE_POOL: Final = DaemonCall("create_pool", CreatePoolArguments, JoinedPool, "Create a pool and join it.")
JOIN_POOL: Final = DaemonCall("join_pool", JoinPoolArguments, JoinedPool, "Accept a pool's terms.")
LEAVE_POOL: Final = DaemonCall("leave_pool", NoFields, PoolOverview, "Leave this node's pool.")
