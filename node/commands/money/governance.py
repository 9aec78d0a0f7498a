"""The `governance` commands: list proposals, and propose, vote and execute with this node's account."""

import argparse
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final

from consensus.ids import Address
from node.accounts.account_names import account_names, format_account, member_names
from node.chain.voting.governance_calls import (
    GOVERN,
    GOVERNANCE,
    GovernanceOverview,
    GovernArguments,
    GovernedParameter,
    ProposalRow,
)
from node.commands.confirming import confirm_irreversible
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.payouts.multisig.signer_advice import stored_removals, stored_signers
from node.payouts.recipients import known_accounts, recipient_problem, refuse_key
from node.text import value_parsers
from node.text.amounts import format_coins
from node.text.console import Console, format_time
from node.text.value_parsers import account
from node.tron.addresses import parse

_DESCRIPTIONS: Final = {
    "slotTimeoutMs": "time to wait for a slot's leader, in ms",
    "cooldownSlots": "slots before a publisher can be elected again",
    "leaderWindowDays": "days of work that count in leader election",
    "baseMbPerSession": "MB that count as one session in a reward",
    "dMinPpm": "sessions per credited node above which the reward rises, in millionths",
    "stabiliserPpm": "share of a reward above 1 LUCID that is minted, in millionths",
    "payoutEpochHours": "hours between payouts",
    "maxChunkBytes": "maximum chunk size, in bytes",
    "policyTimeoutMs": "time to wait for a response to a session's policy, in ms",
}
_ACTIONS: Final = {"propose": "Submitting", "vote": "Voting on", "execute": "Executing"}
DIGITS_MAX: Final = 78
"""The number of decimal digits of the largest uint256."""
_LATER: Final = (
    "A parameter's new value takes effect at the start of an era, after the proposal has been executed: "
    "`lucid-node governance list` then shows when."
)
_PROPOSER_VOTES: Final = "A proposal is not a vote: its proposer also runs `lucid-node governance vote PROPOSAL for`."
_AFTER_EXECUTION: Final = (
    "`lucid-node governance list` shows when it takes effect, and `lucid-node status` any next step."
)
_TREASURY: Final = (
    "The treasury's signers change only after two of them sign the change: "
    "`lucid-node wallet signers --out FILE` writes it."
)


def list_all(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the proposals, the parameters and the payout signers."""
    del args
    home.check()
    overview = ask(home.path, GOVERNANCE)
    names = account_names(home)
    for line in _format_overview(overview, names, _removal_warnings(home, overview, names)):
        console.say(line)
    console.result(overview)
    return DONE


def propose(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Propose a value for a parameter, or three payout signers."""
    proposal = GovernArguments(do="propose", description=args.why)
    match " ".join(args.change).replace("=", " ").replace(",", " ").split():
        case ["signers", *accounts] if len(accounts) == 3:
            proposal["signers"] = signers = [_account(text, home) for text in accounts]
            _check_signers(signers, home)
            remark = _remark_on_signers([*map(parse, signers)], home)
        case [parameter, value] if value.isdecimal() and len(value) <= DIGITS_MAX and parameter != "signers":
            proposal["parameter"] = parameter
            proposal["value"] = int(value)
            remark = _LATER
        case _:
            raise UsageError(
                "invalid proposal: write `PARAMETER N` with a whole number, or `signers ACCOUNT ACCOUNT ACCOUNT`"
            )
    return _submit(args, home, console, proposal, f"{_PROPOSER_VOTES} {remark}")


def _remark_on_signers(signers: list[Address], home: Home) -> str:
    """Return what follows the vote."""
    if stored_removals(home, signers, {}):
        return "Propose the signers that `lucid-node wallet signers` shows on TRON instead."
    return "The treasury on TRON has these signers already." if {*signers} == {*stored_signers(home)[0]} else _TREASURY


def _check_signers(accounts: list[str], home: Home) -> None:
    """Raise UsageError if a proposed signer is an address without a key."""
    known = known_accounts(current_payouts(joined_network(home)))
    for signer in [Address(bytes.fromhex(one)) for one in accounts]:
        refuse_key(signer, recipient_problem(signer, known))


def _account(text: str, home: Home) -> str:
    """Parse an account address in TRON or Ethereum format. Both chains use the same keys."""
    if named := [one for one, name in member_names(home).items() if name.casefold() == text.casefold()]:
        # A registration does not prove that a node has its account's key, so a name cannot stand for one.
        raise UsageError(
            f"{text} is a member's name, and a signer is an account: its node has registered "
            f"{format_account(named[-1], {})}; use that once they have confirmed it with `lucid-node wallet keys`"
        )
    try:
        return parse(text).hex() if text.startswith("T") else account(text)
    except argparse.ArgumentTypeError as error:
        raise UsageError(str(error)) from error


def vote(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Vote on a proposal."""
    return _submit(args, home, console, {"do": "vote", "proposal": args.proposal, "support": args.support})


def execute(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Execute a proposal that has passed."""
    return _submit(args, home, console, {"do": "execute", "proposal": args.proposal}, _AFTER_EXECUTION)


def _doubts(home: Home, action: GovernArguments) -> list[str]:
    """Return why an action would undo or delay the recovery from a stolen key."""
    if not stored_signers(home)[1] or action.get("support", "for") != "for":
        return []
    rows = [row for row in ask(home.path, GOVERNANCE)["proposals"] if row["until"] and "signers" in row["change"]]
    named = {row["proposal"]: {*map(parse, row["change"]["signers"])} for row in rows}
    if action["do"] != "propose":
        chosen = [keys for name, keys in named.items() if name.startswith(action.get("proposal") or "")]
        return [*filter(None, (stored_removals(home, keys, account_names(home)) for keys in chosen))]
    wanted = {*map(parse, action.get("signers") or ())}
    same = [f"proposal {name[:8]} names these signers already: vote on it" for name in named if named[name] == wanted]
    return [*filter(None, [stored_removals(home, wanted, account_names(home))]), *same]


def _submit(args: argparse.Namespace, home: Home, console: Console, action: GovernArguments, remark: str = "") -> int:
    """Submit a governance transaction through the daemon, and print its progress until it is final."""
    home.check()
    if doubts := _doubts(home, action):
        console.warn(*(f"warning: {doubt}" for doubt in doubts))
        if not confirm_irreversible(console, (), "Continue?", "nothing was sent", yes=args.dry_run):
            return NO

    def show_progress(update: Mapping[str, Any]) -> None:
        if update["final"]:
            console.say(f"Block {update['block']} is final: the transaction is confirmed.")
        elif update["block"] is not None:
            console.say(
                f"Included in block {update['block']}, which becomes final in an hour or two on mainnet. "
                "Ctrl-C only stops the wait."
            )
        else:
            console.say(
                f"{_ACTIONS[action['do']]} proposal {update['proposal'][:8]} costs at most "
                f"{format_coins(update['takes'])} coins, paid by this node's account {_name(update['account'], {})}."
            )
            if update.get("problem"):
                console.warn(f"warning: this proposal will have no effect: {update['problem']}")

    result = ask(home.path, GOVERN, action | {"look": args.dry_run}, progress=show_progress)
    if remark and not result.get("problem"):
        console.say(remark)
    if args.dry_run:
        console.say("The contracts would accept this. Nothing was sent.")
    console.result(result)
    return DONE


def _removal_warnings(home: Home, overview: GovernanceOverview, names: Mapping[Address, str]) -> dict[str, str]:
    """Return what is said of removed keys: by proposal, and for the elected signers under the empty name."""
    payouts = current_payouts(joined_network(home))
    keys = {row["proposal"]: [*map(parse, row["change"].get("signers", ()))] for row in overview["proposals"]}
    keys[""] = [*map(parse, overview["signers"])] or [*(payouts.signers if payouts else ())]
    return {name: stored_removals(home, signers, names) for name, signers in keys.items()}


def _format_overview(
    overview: GovernanceOverview, names: Mapping[Address, str], warnings: Mapping[str, str] = MappingProxyType({})
) -> Iterator[str]:
    may = "this node's account is eligible" if overview["may_vote"] else "this node's account is not eligible yet"
    yield f"Accounts that may propose and vote: {overview['eligible']}; {may} ({_name(overview['account'], {})})."
    yield ""
    for proposal in overview["proposals"]:
        yield from _proposal(proposal, {row["name"]: row["in_force"] for row in overview["parameters"]}, names)
        if removed := warnings.get(proposal["proposal"]):
            yield f"          warning: {removed}"
    if begins := overview.get("begins_block"):
        yield f"This node's chain starts at block {begins}: earlier proposals are not listed."
    elif not overview["proposals"]:
        yield "There are no proposals."
    yield ""
    yield from _format_parameters(overview["parameters"])
    yield ""
    signers = (
        ", ".join([_name(signer, names) for signer in overview["signers"]])
        or "those in the network file, because no vote has replaced them"
    )
    yield f"Elected payout signers (2-of-3 multisig): {signers}."
    if removed := warnings.get(""):
        yield f"Warning: {removed}. `lucid-node wallet signers` says whom to elect."
    elif overview["signers"]:
        yield "`lucid-node wallet signers` shows whether the treasury on TRON follows that vote."


def _name(account: str, names: Mapping[Address, str]) -> str:
    return format_account(Address(bytes.fromhex(account.removeprefix("0x"))), names)


def _format_parameters(rows: Sequence[GovernedParameter]) -> Iterator[str]:
    """Format the table of parameters, followed by when pending values take effect and why others are fixed."""
    yield f"{'parameter':<18}{'in force':>10}{'pending':>10}{'minimum':>10}{'maximum':>10}  description"
    for row in rows:
        limits = (None, None) if row["fixed"] else (row["low"], row["high"])
        cells = "".join([f"{'–' if cell is None else cell:>10}" for cell in (row["in_force"], row["pending"], *limits)])
        yield f"{row['name']:<18}{cells}  {_DESCRIPTIONS.get(row['name'], '')}".rstrip()
    fixed: dict[str, list[str]] = {}
    for row in rows:
        if row["pending_from"] is not None:
            start = f"era {row['pending_era']}, {format_time(row['pending_from'])}"
            yield f"{row['name']} becomes {row['pending']} at the start of {start}."
        if row["fixed"] is not None:
            fixed.setdefault(row["fixed"], []).append(row["name"])
    for reason, names in fixed.items():
        yield f"A vote cannot change {', '.join(names)}: {reason}."


def _proposal(one: ProposalRow, values: Mapping[str, int | None], names: Mapping[Address, str]) -> Iterator[str]:
    change = one["change"]
    if "signers" in change:
        what = f"change the payout signers to {', '.join(_name(signer, names) for signer in change['signers'])}"
    else:
        name = change["parameter"]
        before = "" if values.get(name) is None or one["state"] == "executed" else f" from {values[name]}"
        what = f"change {name}{before} to {change['value']}: {_DESCRIPTIONS.get(name, '')}"
    yield f"{one['proposal'][:8]}  {what}"
    if one["description"]:
        yield f"          “{' '.join(one['description'].split())}”"
    yield f"          by {_name(one['proposer'], names)}"
    yield f"          {_state(one)}"
    if one["problem"] is not None:
        yield f"          without effect: {one['problem']}"
    given = f"{one['for']} for, {one['against']} against, {one['abstain']} abstain, of {one['eligible']}"
    own = "you have voted" if one["voted"] else "you may vote" if one["may_vote"] else "you may not vote on it"
    yield f"          {given}{'; ' + own if one['state'] == 'active' else ''}"


def _state(one: ProposalRow) -> str:
    until = "" if one["until"] is None else f"block {one['until_block']}, {format_time(one['until'])} at the earliest"
    name = one["proposal"][:8]
    match one["state"]:
        case "active":
            return f"voting is open until {until}; currently {'passing' if one['carries'] else 'not passing'}"
        case "locked":
            return f"passed; it can be executed after {until}"
        case "ready":
            return f"passed; anyone can execute it until {until}: `lucid-node governance execute {name}`"
        case state:
            return str(state)


def _add_proposal(parser: CommandParser) -> None:
    parser.add_argument(
        "proposal", metavar="PROPOSAL", type=value_parsers.session, help="a prefix of the proposal's ID"
    )


def _add_dry_run(parser: CommandParser) -> None:
    parser.add_argument(
        "--dry-run",
        action="store_true",
        help="check whether this is allowed and show the cost, without sending anything",
    )


def define_governance(parser: CommandParser) -> None:
    """Define `lucid-node governance`."""
    parser.describe(
        None, "`propose`, `vote` and `execute` show the cost, then wait until the transaction is in a final block."
    )
    parser.add_command(
        "list", "list the proposals, their deadlines, and the parameters in force and pending", _define_list
    )
    parser.add_command("propose", "propose a parameter value or new payout signers", _define_propose)
    parser.add_command("vote", "vote on a proposal", _define_vote)
    parser.add_command("execute", "execute a proposal that has passed, after its waiting period", _define_execute)


def _define_list(parser: CommandParser) -> None:
    parser.describe(not_logged(list_all), examples=["lucid-node governance list"])


def _define_propose(parser: CommandParser) -> None:
    parser.describe(
        logged(propose), _LATER, examples=['lucid-node governance propose cooldownSlots 24 --why "spread the rewards"']
    )
    parser.add_argument(
        "change", metavar="CHANGE", nargs="+", help="`PARAMETER N`, or `signers ACCOUNT ACCOUNT ACCOUNT`"
    )
    parser.add_argument("--why", metavar="TEXT", default="", help="a description that other voters see")
    _add_dry_run(parser)


def _define_vote(parser: CommandParser) -> None:
    parser.describe(logged(vote), "A vote cannot be changed.", examples=["lucid-node governance vote 3dac3c75 for"])
    _add_proposal(parser)
    parser.add_argument("support", choices=("for", "against", "abstain"), type=str.lower, help="your vote")
    _add_dry_run(parser)


def _define_execute(parser: CommandParser) -> None:
    parser.describe(logged(execute), _LATER, examples=["lucid-node governance execute 3dac3c75"])
    _add_proposal(parser)
    _add_dry_run(parser)
