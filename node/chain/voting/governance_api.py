"""Handlers that list governance proposals, and that propose, vote and execute with the node's account.

    govern ── dry run on the head: is it allowed, and at what cost? ──→ outbox ──→ in a block ──→ finalised

Repeating a request while its transaction is pending waits for that transaction instead of sending another.

Source: docs/internals/protocol.md §12.
"""

import json
from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Any, Final, NamedTuple

from consensus.ids import Address, Digest, Millis, keccak256
from node.chain.contract_calls import Order, calldata
from node.chain.execution.genesis import ADDRESSES, ContractSet
from node.chain.execution.transactions import FEE_WEI, intrinsic_gas
from node.chain.follower import Chain, OldBlocks
from node.chain.outbox import IN_BLOCK, CallState, Outbox
from node.chain.voting import governance_calls
from node.chain.voting.governance import (
    BallotCount,
    Periods,
    Proposal,
    ProposalState,
    Support,
    change_of,
    decode_revert,
    execution_of,
    parameters,
    periods_of,
    proposal_id,
    proposals,
    rotate_signers,
    set_parameter,
    signers_of,
    tallies,
    voters,
)
from node.chain.voting.governed_parameters import describe_parameters, find_parameter, value_problem
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.text.amounts import format_coins
from node.text.console import format_time

GOVERNANCE: Final = "governance"
"""The prefix of the outbox keys of these transactions. The rest of the key is the hash of the call data."""
WORDS_MAX: Final = 2_000
"""The maximum length of a proposal's description, in characters."""
EXPIRED_BLOCKS: Final = 21_600
"""How long an expired proposal is found by its ID, so that a refusal can say when it ended: 30 days on mainnet."""
_TIMED: Final = (ProposalState.ACTIVE, ProposalState.LOCKED, ProposalState.READY)
"""The states that last for the three periods, in order."""


class _Outlook(NamedTuple):
    """What determines every proposal's deadline and effect: the head's block number, the periods and the parameters."""

    height: int
    periods: Periods
    parameters: Sequence[governance_calls.GovernedParameter]


class _GovernanceCall(NamedTuple):
    """A checked request: its proposal, the call data, and why a proposed value would have no effect."""

    proposal: Proposal
    data: bytes
    problem: str | None = None


class GovernanceApi:
    """The governance handlers for one account."""

    def __init__(
        self, chain: Chain, outbox: Outbox, now: Callable[[], Millis], old_blocks: OldBlocks | None = None
    ) -> None:
        self._old_blocks = old_blocks
        self._chain = chain
        self._outbox = outbox
        self._now = now
        self._searched = range(0)
        self._final_open = list[Proposal]()
        """The proposals in the `_searched` blocks, which are final, that were open at the last call."""

    def register(self, control: ControlServer) -> None:
        control.register(governance_calls.GOVERNANCE, self._overview)
        control.register(governance_calls.GOVERN, self._govern)

    async def _overview(self, _request: Request[NoFields]) -> governance_calls.GovernanceOverview:
        """Return the parameters, the payout signers and the proposals."""
        executor = self._chain.executor
        head, height = self._chain.head, self._chain.head_number
        account = self._outbox.address
        periods = await periods_of(executor, head)
        rows = await self._parameters()
        listed = await self._proposals(height, sum(periods))
        eligible, may_vote = await voters(executor, head, height, account)
        overview: governance_calls.GovernanceOverview = {
            "block": height,
            "account": account.hex(),
            "eligible": eligible,
            "may_vote": may_vote,
            "parameters": rows,
            "signers": [signer.hex() for signer in await signers_of(executor, head)],
            "proposals": await self._format_proposals(head, listed, _Outlook(height, periods, rows)),
        }
        if (oldest := await executor.oldest_block()) > max(0, height - sum(periods)):
            overview["begins_block"] = oldest
        return overview

    async def open_proposals(self) -> list[governance_calls.ProposalRow]:
        """Return the proposals that can still take effect. `status` asks often, so final blocks are searched once."""
        executor = self._chain.executor
        head, height, final = self._chain.head, self._chain.head_number, self._chain.final_number
        periods, oldest = await periods_of(executor, head), await executor.oldest_block()
        first = max(oldest, height - sum(periods))
        earlier, start = (self._final_open, self._searched.stop) if first in self._searched else ([], first)
        listed = [*earlier, *(await proposals(self._chain, height, height - start) if start <= height else ())]
        listed = [proposal for proposal in listed if proposal.snapshot + sum(periods) >= height]
        if final >= start:  # a proposal's snapshot is the block before its own
            self._searched = range(first, final + 1)
            self._final_open = [proposal for proposal in listed if proposal.snapshot < final]
        if not listed:
            return []
        rows = await self._format_proposals(head, listed, _Outlook(height, periods, await self._parameters()))
        return [row for row in rows if row["until"] is not None]

    async def _format_proposals(
        self, head: Digest, listed: Sequence[Proposal], outlook: _Outlook
    ) -> list[governance_calls.ProposalRow]:
        executor, account = self._chain.executor, self._outbox.address
        return [
            self._format_proposal(proposal, count, await voters(executor, head, proposal.snapshot, account), outlook)
            for proposal, count in zip(listed, await tallies(executor, head, listed, account), strict=True)
        ]

    async def _parameters(self) -> list[governance_calls.GovernedParameter]:
        executor, participant = self._chain.executor, self._chain.participant
        recorded = await parameters(executor, self._chain.head)
        return describe_parameters(recorded, participant.spec, participant.next()[0], executor.spec)

    def _earliest(self, block: int, height: int) -> int:
        """Return the earliest time of a future block, given that a slot has at most one."""
        return self._now() + 1_000 * self._chain.executor.spec.slot_s * max(0, block - height)

    def _format_proposal(
        self, proposal: Proposal, count: BallotCount, electorate: tuple[int, bool], outlook: _Outlook
    ) -> governance_calls.ProposalRow:
        """Describe a proposal. `until` is the earliest time at which its state can end."""
        eligible, may_vote = electorate
        height, periods, rows = outlook
        last = _last_blocks(proposal, periods).get(count.state)
        change = change_of(proposal.target, proposal.data)
        return {
            "proposal": proposal.name.hex(),
            "proposer": proposal.proposer.hex(),
            "description": proposal.description.decode(errors="replace"),
            "change": change,
            "problem": None if "signers" in change else value_problem(rows, change["parameter"], change["value"]),
            "state": count.state.name.lower(),
            "until_block": last,
            "until": None if last is None else self._earliest(last, height),
            "for": count.in_favour,
            "against": count.against,
            "abstain": count.abstaining,
            "eligible": eligible,
            "carries": count.carries(eligible),
            "may_vote": may_vote,
            "voted": count.has_voted,
        }

    # ------------------------------------------------------------------ transactions

    async def _govern(self, request: Request[governance_calls.GovernArguments]) -> governance_calls.GovernResult:
        """Propose, vote or execute, and wait for finality. With `look`, only report the cost."""
        call = await self._build_call(request)
        account = self._outbox.address
        key = (GOVERNANCE, keccak256(call.data))
        status = self._outbox.status(key)
        if status is not None and status.state in (CallState.FINAL, CallState.FAILED):
            await self._outbox.delete_finished(key)  # check the request against the contracts' current state
            status = None
        result: governance_calls.GovernResult = {
            "proposal": call.proposal.name.hex(),
            "account": account.hex(),
            "takes": None,
            "block": None,
            "final": False,
            "problem": call.problem,
        }
        if status is None:
            order = await self._dry_run(call)
            result["takes"] = str(order.gas * FEE_WEI)
            await request.progress(result)
            if request.args.get("look") is True:
                return result
            await self._outbox.want(key, order, self._now())
        for states in (IN_BLOCK, (CallState.FINAL, CallState.FAILED)):
            status = await self._outbox.reach(key, states)
            if status.state is CallState.FAILED:
                raise CheckFailedError(
                    "the contracts rejected the transaction in its block: "
                    "run `lucid-node governance list` to see what has changed"
                )
            result |= {"block": status.block, "final": status.state is CallState.FINAL}
            await request.progress(result)
            if result["final"]:
                break
        return result

    async def _build_call(self, request: Request[governance_calls.GovernArguments]) -> _GovernanceCall:
        """Return the contract call for a request. Raises UsageError."""
        match request.args["do"]:
            case "propose":
                target, data, problem = await self._change(request)
                words = _check_description(request.text("description", ""))
                made = Proposal(
                    Digest(b""), self._outbox.address, target, data, words.encode(), self._chain.head_number
                )
                made = made._replace(name=await proposal_id(self._chain.executor, self._chain.head, made))
                return _GovernanceCall(made, calldata("Governance", "propose", target, data, words), problem)
            case "vote":
                support = Support.__members__.get(request.text("support").upper())
                if support is None:
                    raise UsageError("a vote must be for, against or abstain")
                proposal = await self._find_proposal(request)
                return _GovernanceCall(proposal, calldata("Governance", "vote", proposal.name, support))
            case "execute":
                proposal = await self._find_proposal(request)
                return _GovernanceCall(proposal, execution_of(proposal))
            case _:
                raise UsageError("the argument do must be propose, vote or execute")

    async def _change(self, request: Request[governance_calls.GovernArguments]) -> tuple[Address, bytes, str | None]:
        """Return the target and data of the proposed change, and why it would have no effect.

        The change is tried on its target first, so that no vote is held on an impossible one.
        """
        signers = request.args.get("signers")
        value = request.args.get("value")
        problem = None
        if signers is not None and len(signers) == 3:
            change = rotate_signers([*map(_address, signers)])
        elif value is not None and 0 <= value < 1 << 256:
            rows = await self._parameters()
            name = find_parameter(rows, request.text("parameter"))["name"]
            change, problem = set_parameter(name, value), value_problem(rows, name, value)
        else:
            raise UsageError("a proposal requires either a parameter and its value, or three signers")
        # Releases 0.1.0 and 0.2.0 propose any value that their contract accepts, so there it is only a warning.
        if problem and self._chain.executor.spec.contracts is not ContractSet.RULES_1:
            raise UsageError(problem)
        made = await self._chain.executor.simulate(self._chain.head, *change, ADDRESSES["Governance"])
        if not made.ok:
            raise UsageError(_explain_refusal(*decode_revert(made)))
        return *change, problem

    async def _proposals(self, height: int, blocks: int) -> list[Proposal]:
        if self._old_blocks is not None:
            await self._old_blocks.fetch(height=height - blocks)
        oldest = await self._chain.executor.oldest_block()
        return await proposals(self._chain, height, min(blocks, height - oldest)) if oldest <= height else []

    async def _find_proposal(self, request: Request[governance_calls.GovernArguments]) -> Proposal:
        """Find a proposal by ID prefix. Raises UsageError."""
        begins = request.text("proposal").lower()
        periods = await periods_of(self._chain.executor, self._chain.head)
        listed = await self._proposals(self._chain.head_number, sum(periods) + EXPIRED_BLOCKS)
        matches = [proposal for proposal in listed if begins and proposal.name.hex().startswith(begins)]
        if len(matches) != 1:
            many = "several proposal IDs start" if matches else "no proposal ID starts"
            raise UsageError(f"{many} with {begins!r}: run `lucid-node governance list` to list them")
        return matches[0]

    async def _dry_run(self, call: _GovernanceCall) -> Order:
        """Dry-run a contract call and return it with its gas limit. Raises CheckFailedError or UnavailableError."""
        account, data = self._outbox.address, call.data
        made = await self._chain.executor.simulate(self._chain.head, ADDRESSES["Governance"], data, account)
        if not made.ok:
            raise CheckFailedError(await self._explain(call.proposal, *decode_revert(made)))
        order = Order(ADDRESSES["Governance"], data, intrinsic_gas(data) + made.gas_used * 3 // 2)
        _, wei = await self._chain.account_of(account)
        if wei < order.gas * FEE_WEI:
            raise UnavailableError(
                f"the account 0x{account.hex()} has {format_coins(wei)} coins, but this costs up to "
                f"{format_coins(order.gas * FEE_WEI)}: "
                "a node receives coins for each era in which it registers, so keep it running and try again then"
            )
        return order

    async def _explain(self, proposal: Proposal, error: str, arguments: Sequence[Any]) -> str:
        """Translate a contract error into a message, with the facts from the chain that it lacks."""
        match error, arguments:
            case "NotEligible", _:
                return await self._explain_ineligible()
            case (("NotActive" | "NotReady"), (_, state)):
                wanted = "voted on" if error == "NotActive" else "executed"
                return f"this proposal cannot be {wanted} now: {await self._explain_state(proposal, state)}"
            case _:
                return _explain_refusal(error, arguments)

    async def _explain_ineligible(self) -> str:
        _, may_vote = await voters(
            self._chain.executor, self._chain.head, self._chain.head_number, self._outbox.address
        )
        if may_vote:
            return _TOO_LATE
        participant = self._chain.participant
        roster = participant.next()[0].checkpoint.roster
        is_admitted = roster is not None and participant.own is not None and participant.own.node in roster.admitted
        return _NOT_YET if is_admitted else _MAY_NOT

    async def _explain_state(self, proposal: Proposal, state: int) -> str:
        """Describe a proposal's state, with the times at which voting and execution start or ended."""
        height = self._chain.head_number
        ends = _last_blocks(proposal, await periods_of(self._chain.executor, self._chain.head))
        voting, timelock, execution = [await self._describe_block(ends[timed], height) for timed in _TIMED]
        return {
            ProposalState.ACTIVE: f"voting is open until {voting}; if it passes, it can be executed after {timelock}",
            ProposalState.DEFEATED: f"it was defeated when voting ended with {voting}",
            ProposalState.LOCKED: f"it passed when voting ended with {voting}, and can be executed after {timelock}",
            ProposalState.READY: f"it passed when voting ended with {voting}, and can be executed until {execution}",
            ProposalState.EXECUTED: "it has already been executed",
            ProposalState.EXPIRED: f"it passed, but expired after {execution}; propose the change again",
        }[ProposalState(state)]

    async def _describe_block(self, number: int, height: int) -> str:
        """Return a block's number with its time, or with its earliest time if it is still to come."""
        if number > height:
            return f"block {number} ({format_time(self._earliest(number, height))} at the earliest)"
        code, reply, *_ = await self._chain.rpc("eth_getBlockByNumber", json.dumps([hex(number), False]))
        block = None if code else json.loads(reply)  # it may have been pruned
        return f"block {number}" + (f" ({format_time(1_000 * int(block['timestamp'], 16))})" if block else "")


def _last_blocks(proposal: Proposal, periods: Periods) -> dict[ProposalState, int]:
    """Return the last block of each of a proposal's timed states."""
    return {state: proposal.snapshot + end for state, end in zip(_TIMED, accumulate(periods), strict=True)}


def _address(text: str) -> Address:
    try:
        decoded = bytes.fromhex(text)
    except ValueError:
        decoded = b""
    if len(decoded) != 20:
        raise UsageError(f"{text} is not an account address: expected 40 hex digits")
    return Address(decoded)


def _check_description(text: str) -> str:
    if len(text) > WORDS_MAX:
        raise UsageError(f"the description is limited to {WORDS_MAX} characters, but has {len(text)}")
    return text.encode(errors="replace").decode()  # arguments from a terminal may not be valid UTF-8


_MAY_NOT: Final = (
    "this account may not propose or vote: its node must be admitted by the voters (under consensus rules 2), which "
    "takes effect in the epoch after the last endorsement, or else be registered for three complete payout periods, be "
    "online for 80 % of that time and have earned LUCID by publishing blocks"
)
_NOT_YET: Final = (
    "this node is admitted, but its account is not eligible yet, which usually takes a few epochs: "
    "keep the node running until `lucid-node governance list` shows it as eligible; "
    "it can vote on proposals made after that"
)
_TOO_LATE: Final = (
    "this account became eligible only after this proposal was made, so it cannot vote on it: "
    "it can make proposals, and vote on all later ones"
)


def _explain_refusal(error: str, arguments: Sequence[Any]) -> str:
    """Translate a contract error into a message with its cause and fix."""
    match error, arguments:
        case "OpenAlready", (other,):
            return (
                f"this account's proposal {other.hex()[:8]} is still open: "
                "an account can have one open proposal at a time"
            )
        case "ProposalExists", _:
            return "this account has already made the same proposal with the same description: change the description"
        case "VotedAlready", _:
            return "this account has already voted on this proposal, and votes cannot be changed"
        case "OutOfBounds", (key, value, low, high):
            return f"{key.rstrip(bytes(1)).decode()} must be between {low} and {high}, not {value}"
        case "NoSigner", _:
            return "the account 0x00…0 cannot be a signer: name three other accounts"
        case "SignerTwice", (who,):
            return f"{who} is listed twice: payouts require three different signers"
        case _:
            return "the contracts reject this call"
