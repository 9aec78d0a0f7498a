"""What waits in the network's own decisions: proposals, admissions, pools and new network files."""

from collections.abc import Iterator, Mapping, Sequence

from consensus.ids import Address, Millis
from node.chain.pool_calls import PoolOverview
from node.chain.voting.governance_calls import ProposalRow
from node.health.finality import name_members
from node.health.waiting.calls import WaitingCode, WaitingItem, waiting_item
from node.home.peer_names import ID_DIGITS
from node.network_spec.calls import MemberList
from node.network_spec.network_file import NetworkTerms, period_start, stages_of
from node.network_spec.timeline import era_start
from node.text.console import format_time
from node.tron.addresses import format_address


def proposal_items(
    proposals: Sequence[ProposalRow],
    account: Address,
    names: Mapping[Address, str],
    removed: Mapping[str, str] | None = None,
) -> Iterator[WaitingItem]:
    """Yield the open proposals that an account has made or may vote on.

    `removed` has a warning for each proposal that names a key which was taken off the treasury.
    """
    for row in proposals:
        if not row["may_vote"] and row["proposer"] != account.hex():
            continue
        name, until = row["proposal"][:8], row["until"]
        title = f"proposal {name}, to {_describe_change(row, names)},"
        if warning := (removed or {}).get(row["proposal"]):
            is_open = row["state"] == "active" and row["may_vote"] and not row["voted"]
            against = f"lucid-node governance vote {name} against" if is_open else None
            code = WaitingCode.VOTE if is_open else WaitingCode.PROPOSAL_PENDING
            yield waiting_item(code, row["proposal"], f"{title} should not pass or be executed: {warning}", against)
        elif row["state"] == "active" and row["may_vote"] and not row["voted"]:
            command = f"lucid-node governance vote {name} for|against|abstain"
            yield waiting_item(WaitingCode.VOTE, row["proposal"], f"{title} waits for your vote", command, until)
        elif row["state"] == "active":
            outlook = "passing" if row["carries"] else "not passing"
            message = f"{title} is {outlook} so far; voting ends at {format_time(until or 0)} at the earliest"
            yield waiting_item(WaitingCode.PROPOSAL_PENDING, row["proposal"], message)
        elif row["state"] == "locked":
            message = f"{title} has passed, and can be executed from {format_time(until or 0)} at the earliest"
            yield waiting_item(WaitingCode.PROPOSAL_PENDING, row["proposal"], message)
        elif row["state"] == "ready":
            message = f"{title} has passed, and expires unless a member executes it"
            yield waiting_item(
                WaitingCode.EXECUTE, row["proposal"], message, f"lucid-node governance execute {name}", until
            )


def with_open_proposal(item: WaitingItem, proposals: Sequence[ProposalRow]) -> WaitingItem:
    """Stop asking members to propose the signers on TRON once one has. A second proposal would split the vote."""
    for row in proposals if item["code"] == WaitingCode.SIGNERS_REPLACED else ():
        signers = sorted(signer.removeprefix("0x").lower() for signer in row["change"].get("signers", ()))
        if " ".join(signers) == item["subject"]:
            facts = item["message"].partition(". ")[0]
            return item | {
                "message": f"{facts}. Proposal {row['proposal'][:8]} elects the new signers",
                "command": None,
            }
    return item


def _describe_change(row: ProposalRow, names: Mapping[Address, str]) -> str:
    change = row["change"]
    if "signers" not in change:
        return f"change {change['parameter']} to {change['value']}"
    signers = [Address(bytes.fromhex(signer.removeprefix("0x"))) for signer in change["signers"]]
    return f"make {', '.join(names.get(signer) or format_address(signer) for signer in signers)} the payout signers"


def endorsement_items(known: MemberList) -> Iterator[WaitingItem]:
    """Yield the undecided requests about members that this voter has not answered."""
    finality, me = known["finality"], known["node"]
    if not finality["is_voter"]:
        return
    for row in known["members"]:
        is_excluded = row.get("excluded")
        requests = (
            (row["admit"], "admit {} as a voter", "admit"),
            (row.get("admit_no_vote", []), "admit {} without a vote", "admit --no-vote"),
            (row["dismiss"], "dismiss {}", "dismiss"),
            (
                row.get("storage_endorsers", []),
                "let {} store replicas again" if is_excluded else "exclude {} from storage",
                "exclude --undo" if is_excluded else "exclude",
            ),
        )
        for voters, wish, verb in requests:
            if voters and me not in (*voters, row["node"]):
                asking, member = name_members(finality, voters), name_members(finality, [row["node"]])
                message = f"{asking} asked to {wish.format(member)}; this needs your endorsement if you agree"
                command = f"lucid-node network {verb} {row['node'][:ID_DIGITS]}"
                yield waiting_item(WaitingCode.ENDORSE, f"{verb} {row['node']}", message, command, row.get("lapses"))


def pool_items(pools: PoolOverview) -> Iterator[WaitingItem]:
    """Yield the pool that this node has joined, if too few of its signers have done so."""
    pool = pools["joined"]
    if pool is None or pool["expelled"] or pool["registered_next"] or pools["works_for"] == pool["pool"]:
        return
    message = (
        f"pool {pool['pool'][:8]} is not registered yet, which needs {pool['threshold']} of its signers: "
        "`lucid-node pool show` prints the code with which they join"
    )
    yield waiting_item(WaitingCode.POOL_PENDING, pool["pool"], message, deadline=pools["next_era"])


def revision_items(held: NetworkTerms, newest: NetworkTerms, now: Millis) -> Iterator[WaitingItem]:
    """Yield the newer network file that the node has fetched. Its deadline is the first change that it dates."""
    dates = [era_start(newest, era) for _, era in {*newest.adoptions} - {*held.adoptions}]
    stages = stages_of(newest)[len(stages_of(held)) :]
    dates += [period_start(newest, stage.period) for stage in stages]
    message = f"the members have a newer network file{', which changes the payouts' if stages else ''}"
    deadline = min((date for date in dates if date > now), default=None)
    yield waiting_item(WaitingCode.INSTALL, newest.sequence, message, "lucid-node network update", deadline)
