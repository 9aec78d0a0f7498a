"""The `status` command: a one-screen summary of the node, read from disk if the node is not running."""

import argparse
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from typing import Final

from consensus.replicas.placement import REPLICAS
from node.alerts.findings import DUPLICATE_IDENTITY
from node.backup.checks.results import describe_check
from node.backup.upkeep import BACKUP
from node.commands.epochs import EpochFormatter, epoch_number, joined_epoch_formatter
from node.commands.options import CommandParser, not_logged
from node.commands.traffic_text import traffic_lines
from node.exits import DONE, UNAVAILABLE, USAGE
from node.files.failures import activity_for
from node.health.calls import ChainStatus
from node.health.clock_status import describe_clock
from node.health.finality import adoption_findings, describe_finality, describe_tolerance, is_stalled
from node.health.isolation import ISOLATED, reaches_no_member, without_dial_errors
from node.health.network_summary import NetworkSummary, describe_storage, summarise_network
from node.health.status import (
    NodeStatus,
    RunningStatus,
    StoppedStatus,
    StoredStatus,
    describe_overdue,
    pending_settings_notice,
    restart_notice,
    status_of,
)
from node.health.verdict import NodeVerdict, status_verdict
from node.health.waiting.calls import WaitingCode, describe_step
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.network_spec.calls import FinalityStatus
from node.network_spec.credit_limit import describe_uncredited
from node.network_spec.stage_revisions import describe_spans
from node.payouts.multisig.treasury_view import read_view
from node.sessions.calls import IndexSummary, SessionRow
from node.sessions.keys.missing_keys import KEYS_MISSING
from node.sessions.protection import LEVELS, KnownBackups, Protection, describe_protection, describe_totals
from node.sessions.storage.own_lease import describe_own_lease
from node.store.compaction import should_compact
from node.text.amounts import format_amount, format_coins
from node.text.console import Console, format_count, format_local_time, size
from node.volunteering.explanations import describe_handover, describe_refusals, describe_stalled_repairs

LOW_BYTES: Final = 1_000_000_000
MEMBERS_LISTED: Final = 8
"""The members that get a line each, the absent ones first."""
NO_NETWORK: Final = "none joined yet: `lucid-node network join FILE` joins one"
LEDGER: Final = {
    "none": "this network has no payouts",
    "sandbox": "payouts use test USDT, which has no value",
    "mainnet": "payouts use real USDT on TRON's mainnet",
    "unknown": "unknown",
}


def status(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the status. Exit with 3 if no daemon is running or it is not taking part in its network."""
    backups = KnownBackups.load(home.backups)
    status = status_of(home, backups)
    if not status["running"]:
        lines = [*_stopped_lines(status, backups)]
    elif not status["network"]:
        lines = [*_standalone_lines(status, backups)]
    else:
        lines = [*_running_lines(home, status, backups)]
    if status["running"] and (pending := pending_settings_notice(home)):
        lines.append(f"settings   {pending}")
    lines += _waiting_lines(status)
    if args.verbose:
        lines += ["", *_detail_lines(home, status)]
    verdict = status_verdict(home, status)
    for line in _after_verdict(verdict, lines):
        console.say(line)
    if status["running"] and (notice := restart_notice(status)):
        console.warn(notice)
    no_network = {} if status["network"] else {"network": None, "network_id": None}
    console.result({**status, **no_network, "verdict": asdict(verdict)})
    if status["network_damage"]:
        return USAGE
    return DONE if status["running"] else UNAVAILABLE


def _after_verdict(verdict: NodeVerdict, lines: list[str]) -> list[str]:
    """Put the verdict first. Its details include the remedy, so they replace it unless a later line has them."""
    is_repeated = any(without_dial_errors(verdict.details) in line for line in lines)
    return [*filter(None, (verdict.sentence, verdict.remedy if is_repeated else verdict.details)), "", *lines]


def _epoch_formatter(home: Home, status: RunningStatus) -> EpochFormatter:
    return epoch_number if status["network_damage"] else joined_epoch_formatter(home)


def _labelled(label: str, lines: Iterable[str]) -> Iterator[str]:
    for index, line in enumerate(lines):
        yield f"{'' if index else label:<11}{line}"


def _running_lines(home: Home, status: RunningStatus, backups: KnownBackups) -> Iterator[str]:
    """Describe the members, voters, space, earnings and copies, and every problem."""
    summary = summarise_network(home, status)
    is_isolated = not status["network_damage"] and reaches_no_member(home, status)
    chain = status["chain"]
    finality = None if chain is None else chain.get("finality")  # absent from a daemon of an earlier release
    if finality is not None and (problem := finality.get("own_problem")):
        yield f"PROBLEM    {problem['message']}"
    elif chain is not None and is_stalled(chain, status["hour"]):
        since = _epoch_formatter(home, status)(chain["final_hour"])
        yield f"PROBLEM    nothing has become final since {since}: `lucid-node network peers` shows who is absent"
    yield from _labelled("upgrade", (finding.message for finding in adoption_findings(home, status)))
    if status.get("identity_twice"):
        yield f"DUPLICATE  {DUPLICATE_IDENTITY}"
    yield f"network    {status['network']} ({status['mode']})"
    yield from _labelled("members", _member_lines(summary, status.get("dial_errors", {}), is_isolated=is_isolated))
    if finality is not None:
        yield from _labelled("voters", [summary.voters, *_voter_notes(finality, is_isolated=is_isolated)])
    if chain is not None:
        yield from _chain_problems(chain, _epoch_formatter(home, status))
    yield from _replica_lines(status)
    if summary.checks:
        yield f"checks     {summary.checks}"
    yield from _labelled("earnings", _earnings_lines(home, status))
    yield from _sessions(status, backups)
    yield from _outdated_holders(status)
    if "traffic" in status and status["traffic"]["limit"]:
        yield from _labelled("traffic", (line.strip() for line in traffic_lines(status["traffic"])))
    yield from _service_lines(status)
    yield f"node       {status['node']}"
    yield from _attention_lines(status)
    yield from _failure_lines(status)


def _member_lines(summary: NetworkSummary, dial_errors: dict[str, str], *, is_isolated: bool) -> Iterator[str]:
    yield summary.attendance
    shown = sorted(summary.members, key=lambda one: (one.is_connected, one.node not in dial_errors))[:MEMBERS_LISTED]
    titles = [f"{one.name} ({one.node[:ID_DIGITS]})" if one.name else one.node[:ID_DIGITS] for one in shown]
    width = max(map(len, titles), default=0)
    for title, member in zip(titles, shown, strict=True):
        yield f"{title:<{width}}  {member.state}"
        if member.node in dial_errors:
            yield f"{'':<{width}}  last dial: {dial_errors[member.node]}"
    if more := len(summary.members) - len(shown):
        yield f"and {more:,} more: `lucid-node network members` lists them"
    elif shown and not any(member.name for member in shown):
        yield "`lucid-node name ID NAME` gives a member a name"
    if dial_errors:
        yield "`lucid-node network peers` shows when and where each dial failed"
    if is_isolated:
        yield ISOLATED


def _voter_notes(finality: FinalityStatus, *, is_isolated: bool) -> list[str]:
    """Return what finality waits for or is at risk from, without the rules and the theory of quorums."""
    _rules, *notes = describe_finality(finality, is_isolated=is_isolated)
    return [note for note in notes if note != describe_tolerance(finality["voters"])]


def _earnings_lines(home: Home, status: RunningStatus) -> Iterator[str]:
    account = status.get("account")
    balance = "" if account is None else f"{format_coins(account['lucid'], 2)} LUCID in this node's account; "
    yield balance + LEDGER[status["ledger"]]
    if (view := read_view(home)) and (tron := view["tron"]):
        due, usdt = sum(own["due"] or 0 for own in tron["own"]), sum(own["usdt"] for own in tron["own"])
        if due or usdt:
            yield (
                f"{format_amount(due)} USDT are due to you and {format_amount(usdt)} are in this node's TRON account, "
                f"as of {format_local_time(tron['checked'])}: `lucid-node earnings` shows details"
            )
    yield from describe_spans(status["ledgers"])


def _detail_lines(home: Home, status: NodeStatus) -> Iterator[str]:
    """Yield the lines of --verbose, none of which reports a problem."""
    if status["running"]:
        yield from (f"address    {address}" for address in status["addresses"])
        yield from (f"libp2p     {address}" for address in status.get("libp2p_addresses", ()))
        if status["network"]:
            yield from _network_details(status, _epoch_formatter(home, status))
    if _has_network(status):
        yield f"replicas   {status['replicas_held']:,} stored for others"
    yield from _disk_usage_lines(status)


def _network_details(status: RunningStatus, when: EpochFormatter) -> Iterator[str]:
    routing = f"{status['mesh']} in the mesh, {status['contacts']} in the routing table"
    yield f"peers      {len(status['peers'])} connected, {routing}"
    yield f"directory  {format_count(status['directory'], 'node')}, {status['holders']} of them offering storage"
    if (chain := status["chain"]) is not None:
        yield from _chain_details(chain, when)
        finality: FinalityStatus | None = chain.get("finality")
        if finality is not None and not finality.get("own_problem"):
            notes = _voter_notes(finality, is_isolated=False)
            yield from _labelled("finality", (line for line in describe_finality(finality) if line not in notes))
    if (account := status.get("account")) is not None:
        yield (
            f"account    0x{account['address']}: {format_coins(account['lucid'], 2)} LUCID, coins for gas "
            f"{format_coins(account['wei'], 6)}; {format_count(status['transactions_waiting'], 'transaction')} pending"
        )
    yield f"traffic    {size(status['bytes_in'])} in, {size(status['bytes_out'])} out on open connections"
    if "traffic" in status:  # a daemon that was started before an update does not report this
        yield from traffic_lines(status["traffic"])
    index: IndexSummary | None = status.get("index")
    if index is not None and index["pages"]:
        yield (
            f"index      {format_count(index['pages'], 'page')} ({size(index['bytes'])}), "
            f"{index['copies']} of {index['copies_wanted']} copies"
        )
    yield from _queue_lines(status)


def _queue_lines(status: RunningStatus) -> Iterator[str]:
    queues = status["queues"]
    offsets = status["offsets"]
    yield (
        f"queues     gossip {queues['gossip_ours']} + {queues['gossip_others']} relayed, disk {queues['disk']}, "
        f"replicas {queues['sought']} sought + {queues['waiting']} waiting, {queues['arriving']} in, "
        f"{queues['leaving']} out"
    )
    each = [
        (
            f"{name} of {format_count(log['authors'], 'node')}, {format_count(log['entries'], 'entry', 'entries')} "
            "from this node"
        )
        for name, log in offsets.items()
    ]
    yield f"logs       {'; '.join(each)}"


def _standalone_lines(status: RunningStatus, backups: KnownBackups) -> Iterator[str]:
    yield f"node       {status['node']}"
    yield f"network    {NO_NETWORK}"
    yield from _service_lines(status)
    yield from _disk_lines(status)
    yield from _sessions(status, backups)
    yield from _attention_lines(status)
    yield from _failure_lines(status)


def _service_lines(status: RunningStatus) -> Iterator[str]:
    if (tor := status["tor"]) is not None:
        reason = f": {tor['reason']}" if tor["reason"] else ""
        yield f"tor        {tor['state']}, version {tor['version'] or 'unknown'}{reason}"
        if (is_reachable := tor.get("reachable")) is not None and tor["state"] in {"up", "degraded"}:
            yield f"address    {'reachable' if is_reachable else 'not confirmed by a connection through Tor'}"
    if (rpc := status.get("rpc")) is not None:
        yield f"rpc        {rpc['address']}{' and ' + rpc['onion'] + ':8545' if rpc['onion'] else ''}"
    if (web := status.get("web")) is not None:
        yield f"web UI     {web['address']}{' and http://' + web['onion'] + '/' if web['onion'] else ''}"


def _failure_lines(status: RunningStatus) -> Iterator[str]:
    if failures := status.get("failures"):
        parts = ", ".join(f"{part} {count}" for part, count in failures.items())
        yield f"failed     {parts}: restarted each time; see `part.failed` or `request.failed` in the node's log"


def _chain_details(chain: ChainStatus, when: EpochFormatter = epoch_number) -> Iterator[str]:
    yield (
        f"chain      slot {chain['slot']}, head {chain['head'][:8]} of slot {chain['head_slot']}, "
        f"height {chain['height']}, final checkpoint {chain['final_block'][:8]}"
    )
    yield f"           final up to {when(chain['final_hour'])}, justified up to {when(chain['justified_hour'])}"
    yield f"           era {chain['era']}: {chain['registered']} registered, {chain['voters']} voting"
    yield f"leader     {chain['leader'][:8]} of slot {chain['next_slot']}: {chain['why']}"
    if not _is_clock_disputed(chain):
        yield f"clock      {describe_clock(chain)}"


def _is_clock_disputed(chain: ChainStatus) -> bool:
    return not chain["on_time"] or bool(chain.get("clock_dissenters"))


def _chain_problems(chain: ChainStatus, when: EpochFormatter = epoch_number) -> Iterator[str]:
    silent = chain.get("silent_until_hour")  # a daemon that was started before an update does not report this
    if silent:
        yield f"chain      not signing before {when(silent)}: it first checks that its keys are not in use elsewhere"
    elif silent == 0:
        yield (
            "chain      not signing: its keys have signed on this chain before, "
            "and it has not reached a peer with the chain"
        )
    if chain["hours_behind"] and "own_problem" not in chain.get("finality", ()):  # which has its own line
        yield (
            f"chain      catching up on {format_count(chain['hours_behind'], 'epoch')} (hours on mainnet) without "
            "blocks: "
            "nothing is validated or signed until then"
        )
    if _is_clock_disputed(chain):
        yield f"clock      {describe_clock(chain)}"


def _stopped_lines(status: StoppedStatus, backups: KnownBackups) -> Iterator[str]:
    yield f"node       {status['reason']}"
    yield f"network    {status['network'] or ('unknown' if status['network_damage'] else NO_NETWORK)}"
    yield from _replica_lines(status) if _has_network(status) else _disk_lines(status)
    yield from _sessions(status, backups)
    yield from _attention_lines(status)


def _has_network(status: NodeStatus) -> bool:
    return bool(status["network"] or status["network_damage"])


def _disk_lines(status: NodeStatus) -> Iterator[str]:
    free = status.get("home_disk_free", status["disk_free"])  # a daemon of an earlier release reports only one disk
    if free < LOW_BYTES:
        is_refusing = status["network"] and status["replica_bytes_most"] and not status["replica_room"]
        taken = "; no more replicas are accepted" if is_refusing else ""
        yield (f"disk       {size(free)} free{taken}: free some space, or remove sessions with `lucid-node delete`")


def _replica_lines(status: NodeStatus) -> Iterator[str]:
    yield f"storing    {describe_storage(status)}"
    unused = status["replica_bytes_most"] - status["replica_bytes"]
    if unused > 0 and 0 < status["replica_room"] < unused:  # a paused or full disk has its own message
        yield f"           only {size(status['replica_room'])} more will fit on their disk"
    for line in describe_uncredited(status["replica_bytes_most"], status["replicas_held"], status["replica_bytes"]):
        yield f"           {line}"
    if "handover" in status and not status.get("leaving"):  # a daemon of an earlier release does not report it
        yield from _labelled("handover", describe_handover(status["handover"]))
    yield from _disk_lines(status)
    if not status["running"]:
        return
    if status.get("excluded"):
        undo = f"lucid-node network exclude --undo {status['node'][:ID_DIGITS]}"
        yield f"excluded   the voters have excluded this node from storage: they can end that with `{undo}`"
    if status.get("leaving"):
        yield from _labelled("leave", _departure_lines(status))
    yield from _labelled("repairs", describe_stalled_repairs(status.get("stalled_repairs", []), status["node"]))
    if status.get("replicas_leaving"):
        yield (
            f"deleting   {format_count(status['replicas_leaving'], 'replica')} of deleted sessions still on storage "
            "nodes "
            "that have not been reached"
        )


def _departure_lines(status: RunningStatus) -> Iterator[str]:
    if status.get("departure_waits") == [] and any(
        item["code"] == WaitingCode.KEY_IN_USE for item in status["waiting"]
    ):
        yield "this node has handed everything over, but keep its key until nothing depends on it (see below)"
    elif status.get("departure_waits") == []:
        yield "this node has handed everything over, and can be switched off"
    else:
        yield "this node is leaving: keep it running; `lucid-node leave --stay` cancels"
    yield from (wait["message"] for wait in status.get("departure_waits", ()))


def _sessions(status: NodeStatus, backups: KnownBackups) -> Iterator[str]:
    missing = f", {status['sessions_missing']} not restored yet" if status["sessions_missing"] else ""
    has_network = _has_network(status)
    levels = describe_totals(status["protection"], has_network=has_network)
    count = status["sessions"] if has_network else sum(status["protection"][level] for level in LEVELS)
    yield f"sessions   {count}{': ' if levels else ''}{levels}{missing}"
    wanted = status.get("copies_wanted", REPLICAS)  # a daemon that was started before an update does not report it
    most = status.get("network_copies") or REPLICAS
    # Until another storage node is known, `wanted` is a default that says nothing about the members.
    if wanted < REPLICAS or (wanted < most and status["sessions_replicated"]):
        yield (
            f"copies     the aim is {wanted} of each session, one on each other member that offers disk space and may "
            f"store it; up to {most} as more members join"
        )
    if lease := status.get("lease"):
        yield f"lease      {describe_own_lease(lease)}"
    if status["replicas_owed"] and has_network:
        yield (
            f"pending    {format_count(status['replicas_owed'], 'replica')} of "
            f"{format_count(status['chunks_owed'], 'chunk')} "
            "waiting for storage nodes"
        )
    if status["running"] and (status["replicas_owed"] or wanted < most):
        yield from (f"refused    {line}" for line in describe_refusals(status.get("refusals", {}), status["node"]))
    for row in status["newest"]:
        copies = _copies(row, backups.protection(row), has_network=has_network)
        yield f"  {row['session'][:12]}  {format_local_time(row['started'])}  {row['state']:<10}  {copies}"


def _copies(row: SessionRow, protection: Protection | None, *, has_network: bool) -> str:
    """Say where a session is stored."""
    if protection is None:
        return "its records are kept"
    if has_network:
        return f"{safety(row)}; {describe_protection(protection)}" if protection["backups"] else safety(row)
    gone = f"; {format_count(row['missing'], 'chunk is', 'chunks are')} missing here" if row["missing"] else ""
    return describe_protection(protection) + gone


def _outdated_holders(status: RunningStatus) -> Iterator[str]:
    """Warn if too few storage nodes run a version that can list the index's pages for a restore."""
    index: IndexSummary | None = status.get("index")
    if index is None:  # a daemon that was started before an update
        return
    current = status["holders_current"]
    outdated = status["holders_outdated"]
    if outdated and (current < index["copies_wanted"] or index["durable_copies"] < index["copies"]):
        yield (
            f"upgrade    {outdated} of {format_count(current + outdated, 'other storage node')} run an older version "
            "of "
            "Lucid: ask their operators to upgrade. Such a node stores at most 10 GB of yours, refuses to repair "
            "old chunks after the network has grown, and cannot help a restore once your node has been offline "
            "for 390 days"
        )


def safety(row: SessionRow) -> str:
    """Summarise how well a session is replicated."""
    gone = f", {row['missing']} not on this disk" if row["missing"] else ""
    if not row["chunks"]:
        return "no chunks"
    # A restore finds a session's chunks through its records, which are replicated after it is sealed.
    is_unlisted = row["copies"] == row["copies_wanted"] and not row["filed"]
    pending = "; they count once the list of its chunks, which a restore needs, is copied too" if is_unlisted else ""
    return f"{row['copies']} of {row['copies_wanted']} copies, {format_count(row['chunks'], 'chunk')}{gone}{pending}"


def _disk_usage_lines(status: StoredStatus) -> Iterator[str]:
    """Describe the disk usage of the record store and the chain, which grow over the years."""
    first = status.get("chain_first") or 1
    free = status["store_free"]
    chain = status["chain_bytes"]
    if should_compact(status["store_bytes"], free):
        yield (
            f"files      {size(free)} of the record store's {size(status['store_bytes'])} are unused and will be "
            "reclaimed when the node starts"
        )
    if chain:
        since = "not pruned" if first == 1 else f"from block {first:,}"
        yield f"files      chain {size(chain)} ({since}), record store {size(status['store_bytes'])}"


def _backup_lines(status: NodeStatus) -> Iterator[str]:
    if (backup := status["backup"]) is not None:
        made = f"{format_local_time(backup['made'])} at {backup['place']}" if backup["made"] else "none yet"
        is_incomplete = backup["trouble"] and "backup.failed" not in status["backup_warnings"]
        faults = f"; it is incomplete: {backup['trouble']}" if is_incomplete else ""
        yield f"backup     {backup['late'] or made + faults}"
    for check in status["backup_checks"]:
        yield f"backup     {check['name']}: {describe_check(check)}"
    for warning in status["backup_warnings"].values():
        yield f"backup     {warning}"


def _attention_lines(status: NodeStatus) -> Iterator[str]:
    if status["alerts"]:
        yield f"alerts     {', '.join(status['alerts'])}: `lucid-node alerts` shows details"
    if status["records_behind"] and not status["running"]:
        yield "records    the store is out of date: run `lucid-node recover`"
    for damage in filter(None, (status["network_damage"], status["damage"])):
        yield f"damage     {damage}"
    for activity, message in status["failed_work"].items():
        if activity != activity_for("upkeep", BACKUP.name) or "backup.failed" not in status["backup_warnings"]:
            yield f"failed     {message}"
    if status["keys_missing"]:
        yield f"keys       {KEYS_MISSING}"
    if status["unknown_files"]:
        files = f"{format_count(status['unknown_files'], 'sealed file')} ({size(status['unknown_bytes'])})"
        yield f"unknown    {files} kept without a record: `lucid-node recover` shows details"
    yield from _backup_lines(status)
    if status["retention_overdue"]:
        yield f"retention  {describe_overdue(status['retention_overdue'])}"
    if status["retention_due"]:
        yield (
            f"retention  {format_count(status['retention_due'], 'session')} will be deleted within a day: "
            "`lucid-node doctor` says which, and `lucid-node hold SESSION` keeps one"
        )


def _waiting_lines(status: NodeStatus) -> Iterator[str]:
    for item in status["waiting"]:
        yield f"{'to do' if item['command'] else 'waiting':<11}{item['message']}"
        if step := describe_step(item):
            yield f"{'':<11}{step}"
    yield from _labelled("waiting", status["waiting_unknown"])


def define_status(parser: CommandParser) -> None:
    """Define `lucid-node status`."""
    parser.describe(
        not_logged(status),
        "Begins with one sentence: that all is well, or the worst problem with its remedy. "
        "If the node is not running, shows the state on disk and exits with 3. A damaged network file gives 2. "
        "With --json, `backup_checks` has each destination's last check and its coverage.",
        examples=["lucid-node status", "lucid-node status --json"],
    )
    parser.add_argument(
        "--verbose", action="store_true", help="also show addresses, the chain, gas, traffic and queues"
    )
