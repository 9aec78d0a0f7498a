"""What is voted on in the network, and this node's account taking part in it: proposals, votes, executions.

    govern ── tried on the head: may this account, and for how many coins? ──→ outbox ──→ in a block ──→ in a final one

A call that is asked for again while it is on its way is followed, and not made twice. Source: docs/protocol.md §12.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from consensus.ids import Address, Digest, Millis, keccak256
from node.chain.contract_calls import Order, calldata
from node.chain.execution.genesis import PLACES
from node.chain.execution.transactions import FEE_WEI, intrinsic_gas
from node.chain.follower import Chain
from node.chain.governance import (
    DELAY,
    EXECUTION,
    VOTING,
    BallotCount,
    Proposal,
    ProposalState,
    Support,
    change_of,
    execution_of,
    parameters,
    proposal_id,
    proposals,
    refusal,
    rotate_signers,
    set_parameter,
    signers_of,
    tallies,
    voters,
)
from node.chain.outbox import IN_BLOCK, CallState, Outbox
from node.control.server import Control, Request
from node.exits import CheckFailedError, UnavailableError, UsageError

GOVERNANCE: Final = "governance"
"""What the outbox knows these calls by, with a hash of what they say."""
WORDS_MAX: Final = 2_000
"""Characters of a proposal's description."""
_ENDS: Final = {
    ProposalState.ACTIVE: VOTING,
    ProposalState.LOCKED: VOTING + DELAY,
    ProposalState.READY: VOTING + DELAY + EXECUTION,
}
"""The last block in which a proposal stands so, counted from the one before its own."""


class Governing:
    """The votes of one account."""

    def __init__(self, chain: Chain, outbox: Outbox, now: Callable[[], Millis]) -> None:
        self._chain, self._outbox, self._now = chain, outbox, now

    def offer(self, control: Control) -> None:
        """Add the calls to the table."""
        control.add("governance", self._standing)
        control.add("govern", self._govern)

    async def _standing(self, _request: Request) -> Mapping[str, Any]:
        """Parameters, signers, and what is voted on."""
        executor, head, account = self._chain.executor, self._chain.head, self._outbox.address
        height = await self._height()
        listed = await proposals(self._chain, height)
        counts = await tallies(executor, head, listed, account)
        eligible, may_vote = await voters(executor, head, height, account)
        return {
            "block": height,
            "account": account,
            "eligible": eligible,
            "may_vote": may_vote,
            "parameters": await parameters(executor, head),
            "signers": await signers_of(executor, head),
            "proposals": [
                self._told(one, count, height, *await voters(executor, head, one.snapshot, account))
                for one, count in zip(listed, counts, strict=True)
            ],
        }

    async def _height(self) -> int:
        _, said, *_ = await self._chain.rpc("eth_blockNumber", "[]")
        return int(said.strip('"'), 16)

    def _told(self, one: Proposal, count: BallotCount, height: int, eligible: int, may_vote: bool) -> Mapping[str, Any]:
        """A proposal; `until` is the earliest time at which its state can end, since a slot has one block or none."""
        last = one.snapshot + _ENDS[count.state] if count.state in _ENDS else None
        ahead_ms = 0 if last is None else 1_000 * self._chain.executor.law.slot_s * max(0, last - height)
        return {
            "proposal": one.name,
            "proposer": one.proposer,
            "description": one.description.decode(errors="replace"),
            "change": change_of(one.target, one.data),
            "state": count.state.name.lower(),
            "until_block": last,
            "until": None if last is None else self._now() + ahead_ms,
            "for": count.in_favour,
            "against": count.against,
            "abstain": count.abstaining,
            "eligible": eligible,
            "carries": count.carries(eligible),
            "may_vote": may_vote,
            "voted": count.has_voted,
        }

    # ------------------------------------------------------------------ taking part

    async def _govern(self, request: Request) -> Mapping[str, Any]:
        """Propose, vote or execute, and wait until that is in a final block; with `look` say only what it would take."""
        name, data = await self._asked(request)
        account = self._outbox.address
        key = (GOVERNANCE, keccak256(data))
        status = self._outbox.status(key)
        if status is not None and status.state in (CallState.FINAL, CallState.FAILED):
            await self._outbox.let_go(key)  # what the contracts say of it now counts
            status = None
        facts: dict[str, Any] = {
            "proposal": name,
            "account": account,
            "takes": None,
            "block": None,
            "final": False,
        }
        if status is None:
            order = await self._tried(data)
            facts["takes"] = str(order.gas * FEE_WEI)
            await request.progress(facts)
            if request.args.get("look") is True:
                return facts
            await self._outbox.want(key, order, self._now())
        for states in (IN_BLOCK, (CallState.FINAL, CallState.FAILED)):
            status = await self._outbox.reach(key, states)
            if status.state is CallState.FAILED:
                raise CheckFailedError(
                    "the contracts refused it in its block: `lucid-node governance list` shows what has changed"
                )
            facts |= {"block": status.block, "final": status.state is CallState.FINAL}
            await request.progress(facts)
            if facts["final"]:
                break
        return facts

    async def _asked(self, request: Request) -> tuple[Digest, bytes]:
        """The proposal that a request is about, and the call that it wants; raises Usage."""
        match request.text("do"):
            case "propose":
                (target, data), words = await self._change(request), _words(request.text("description", ""))
                made = Proposal(Digest(b""), self._outbox.address, target, data, words.encode(), 0)
                name = await proposal_id(self._chain.executor, self._chain.head, made)
                return name, calldata("Governance", "propose", target, data, words)
            case "vote":
                support = Support.__members__.get(request.text("support").upper())
                if support is None:
                    raise UsageError("a vote is for, against or abstain")
                name = (await self._found(request)).name
                return name, calldata("Governance", "vote", name, support)
            case "execute":
                found = await self._found(request)
                return found.name, execution_of(found)
            case _:
                raise UsageError("the argument do is propose, vote or execute")

    async def _change(self, request: Request) -> tuple[Address, bytes]:
        """The change that is proposed, once its target would take it: nobody should vote on what cannot be done."""
        signers, value = request.args.get("signers"), request.args.get("value")
        if isinstance(signers, list) and len(signers) == 3:
            change = rotate_signers([*map(_address, signers)])
        elif isinstance(value, int) and 0 <= value < 1 << 256:
            change = set_parameter(await self._parameter(request.text("parameter")), value)
        else:
            raise UsageError("a proposal has a parameter and its value, or three signers")
        made = await self._chain.executor.tried(self._chain.head, *change, PLACES["Governance"])
        if not made.ok:
            raise UsageError(_why(*refusal(made)))
        return change

    async def _parameter(self, said: str) -> str:
        """The parameter that is meant, however its words are parted and written; raises Usage."""
        names = [str(one["name"]) for one in await parameters(self._chain.executor, self._chain.head)]
        wanted = "".join(filter(str.isalnum, said)).lower()
        for name in names:
            if name.lower() == wanted:
                return name
        raise UsageError(f"there is no parameter {said!r}: there are {', '.join(names)}")

    async def _found(self, request: Request) -> Proposal:
        """The proposal whose id begins so; raises Usage."""
        begins = request.text("proposal").lower()
        listed = await proposals(self._chain, await self._height())
        found = [one for one in listed if begins and one.name.hex().startswith(begins)]
        if len(found) != 1:
            many = "several proposals begin" if found else "no proposal begins"
            raise UsageError(f"{many} with {begins!r}: `lucid-node governance list` shows them")
        return found[0]

    async def _tried(self, data: bytes) -> Order:
        """The call with the gas for it, after a look at whether it would be taken now; raises Refuted, Unavailable."""
        account = self._outbox.address
        made = await self._chain.executor.tried(self._chain.head, PLACES["Governance"], data, account)
        if not made.ok:
            raise CheckFailedError(_why(*refusal(made)))
        order = Order(PLACES["Governance"], data, intrinsic_gas(data) + made.gas_used * 3 // 2)
        _, wei = await self._chain.account_of(account)
        if wei < order.gas * FEE_WEI:
            raise UnavailableError(
                f"the account 0x{account.hex()} has {wei / 10**18:.6g} coins, and this takes {order.gas * FEE_WEI / 10**18:.6g} "
                "at the most: a node is given some with each ERA for which it registers"
            )
        return order


def _address(text: object) -> Address:
    try:
        found = bytes.fromhex(str(text))
    except ValueError:
        found = b""
    if len(found) != 20:
        raise UsageError(f"{text} is no account: that is 40 hex digits")
    return Address(found)


def _words(text: str) -> str:
    if len(text) > WORDS_MAX:
        raise UsageError(f"a description has at most {WORDS_MAX} characters, and this one {len(text)}")
    return text.encode(errors="replace").decode()  # a terminal can hand over bytes that are no text


_MAY_NOT: Final = (
    "this account may not vote: that takes a node which names it, was registered for three complete MONTHs and up for 80 % of them, "
    "and has earned LUCID by publishing"
)


def _why(error: str, said: Sequence[Any]) -> str:
    """Why the contracts refuse a call, with the mend."""
    match error, said:
        case "NotEligible", _:
            return _MAY_NOT
        case "OpenAlready", (other,):
            return f"this account's proposal {other.hex()[:8]} is still voted on: an account has one at a time"
        case "ProposalExists", _:
            return "this account proposed the same in the same words before: describe it in others"
        case "VotedAlready", _:
            return "this account has voted on that, and a vote is for good"
        case (("NotActive" | "NotReady"), (_, state)):
            wanted = "voted on" if error == "NotActive" else "executed"
            return f"this proposal cannot be {wanted} now: it is {ProposalState(state).name.lower()}"
        case "OutOfBounds", (key, value, low, high):
            return f"{key.rstrip(bytes(1)).decode()} can be {low} to {high}, and not {value}"
        case "NoSigner", _:
            return "the account 0x00…0 signs nothing: name three others"
        case "SignerTwice", (who,):
            return f"{who} is named twice: payouts have three signers"
        case _:
            return "the contracts refuse this call"
