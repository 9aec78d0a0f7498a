"""The requests that the daemon sends to the execution worker, and conversions to and from their plain values.

Both processes import this module, so it must not import the EVM.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Generic, ParamSpec, TypeVar

from consensus.blocks.payload import PayloadAttributes
from consensus.ids import Address, Digest, SessionId
from consensus.rewards.facts import BlockReward

_Arguments = ParamSpec("_Arguments")
_Result_co = TypeVar("_Result_co", covariant=True)

PlainTerms = Sequence[Any]
"""The result of `encode_terms`."""
BlockTime = tuple[int, int]
"""A block's number and timestamp."""
AnchoredRow = tuple[SessionId, Address, BlockTime, BlockTime, BlockTime | None]
"""A session, its owner, and the blocks with its opening, its latest head or else its opening, and its close."""
CallRow = tuple[str, int, bytes, Sequence[Digest]]
"""The kind and number of a contract call for a session, its transaction, and the chunks that it commits to."""
RpcReply = tuple[int, str, str | None]
"""0, the result as JSON and None; or an error's code, message and optional data."""


class Verb(str, Generic[_Arguments, _Result_co]):  # noqa: SLOT000 - Generic stores the type arguments in the instance
    """A request's name, with the types of its arguments and result, by which mypy checks its callers and handler.

    Only plain values cross between the processes. A tuple arrives as a list, so unpack it.
    """

    def handled_by(self, handler: Callable[_Arguments, _Result_co]) -> dict[str, Callable[..., Any]]:
        """Return this verb's entry for the worker's table of handlers."""
        return {self: handler}


class Verbs:
    """The execution worker's requests. Their handlers describe them. A leading Digest names a payload."""

    BUILD: Final = Verb[[PlainTerms, Sequence[bytes], Sequence[bytes], int], tuple[Digest, bytes]]("build")
    VALIDATE: Final = Verb[[PlainTerms, Digest, bytes], None]("judge")
    VALIDATE_OLD: Final = Verb[[PlainTerms, Digest, bytes], None]("judge_old")
    REPLAY: Final = Verb[[bytes], None]("replay")
    KNOWN: Final = Verb[[Digest], bool]("known")
    FOLLOW: Final = Verb[[Digest], None]("follow")
    PRUNE: Final = Verb[[int, int, bool], int]("prune")

    ACCOUNTS: Final = Verb[[Digest, Sequence[Address]], list[tuple[int, bytes]]]("accounts")
    CALL: Final = Verb[[Digest, Address, Address, bytes], tuple[bool, bytes, int]]("call")
    CALLS: Final = Verb[[Digest, Address, Sequence[bytes]], list[bytes | None]]("calls")
    LOCATIONS: Final = Verb[[Sequence[bytes]], list[tuple[Digest, int, int, bool] | None]]("places")
    RECEIPTS: Final = Verb[[Digest], bytes]("receipts")
    RPC: Final = Verb[[str, str, Mapping[str, Digest]], RpcReply]("rpc")

    ANCHORED: Final = Verb[[int, int], list[AnchoredRow]]("anchored")
    SESSION_STATE: Final = Verb[[SessionId], tuple[int, bool, int] | None]("session_state")
    SESSION_CALLS: Final = Verb[[SessionId, int], tuple[list[CallRow], int | None]]("session_calls")

    BLOCKS_BETWEEN: Final = Verb[[int, int], tuple[int, int, Digest | None, int]]("between")
    ACCOUNTS_IN: Final = Verb[[int, int], list[list[bytes]]]("named_in")
    APPROVALS_IN: Final = Verb[[int, int, Address], list[list[bytes]]]("approvals_in")
    BALANCES: Final = Verb[[Digest, int, Sequence[Address]], list[bytes]]("balances")
    ALLOWANCES: Final = Verb[[Digest, Sequence[tuple[Address, Address]]], list[bytes]]("allowances")

    HISTORY_START: Final = Verb[[], int]("history_start")
    OLD_RECEIPTS: Final = Verb[[Sequence[Digest], int], list[bytes]]("old_receipts")
    OLD_PAYLOADS: Final = Verb[[Sequence[bytes], Sequence[bytes]], None]("old_payloads")


def encode_terms(terms: PayloadAttributes) -> PlainTerms:
    """Convert the attributes that the consensus prescribes for a payload to plain values for the worker."""
    return list(terms)


def decode_terms(value: PlainTerms) -> PayloadAttributes:
    """Convert plain values back to the attributes that the consensus prescribes for a payload."""
    parent, slot, seed, recipient, root, grants, payout, siblings, *rules = value
    return PayloadAttributes(
        Digest(parent),
        slot,
        Digest(seed),
        Address(recipient),
        Digest(root),
        tuple(map(Address, grants)),
        None if payout is None else BlockReward(payout[0], Address(payout[1]), payout[2]),
        tuple(siblings),
        *rules,  # a daemon from before rules 2 sends none
    )


def encode_uint256(number: int) -> bytes:
    """Encode an integer of up to 256 bits as 32 big-endian bytes."""
    return number.to_bytes(32, "big")


def number_of(data: bytes) -> int:
    """Decode a big-endian integer."""
    return int.from_bytes(data, "big")
