"""status: how the node does, on one screen; of a node that does not run, what its disk says."""

import argparse
from collections.abc import Iterator, Mapping
from typing import Any, Final

from node.alerts.findings import TWICE
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, counted, moment, size
from node.exits import DONE, UNAVAILABLE
from node.health.status import status_of
from node.sessions.missing_keys import KEYS_MISSING
from node.store.compaction import is_worth_it

LOW_BYTES: Final = 1_000_000_000
LEDGER: Final = {
    "none": "this network pays nothing out",
    "sandbox": "payouts are a test: what is called USDT here is worth nothing",
    "mainnet": "payouts are real USDT, on TRON's mainnet",
}


def status(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node status`: exit 3 when no daemon runs, or one that does not take part in its network."""
    facts = status_of(home)
    for line in _awake(facts) if facts["running"] else _asleep(facts):
        console.say(line)
    console.result(facts)
    return DONE if facts["running"] else UNAVAILABLE


def _awake(facts: Mapping[str, Any]) -> Iterator[str]:
    yield f"node       {facts['node']}"
    yield f"network    {facts['network']} ({facts['mode']}), HOUR {facts['hour']}"
    yield f"money      {LEDGER[facts['ledger']]}"
    if (tor := facts["tor"]) is not None:
        reason = f": {tor['reason']}" if tor["reason"] else ""
        yield f"tor        {tor['state']}, version {tor['version'] or 'unknown'}{reason}"
    for address in facts["addresses"]:
        yield f"address    {address}"
    if (rpc := facts.get("rpc")) is not None:
        yield f"rpc        {rpc['address']}{' and ' + rpc['onion'] + ':8545' if rpc['onion'] else ''}"
    if (web := facts.get("web")) is not None:
        yield f"page       {web['address']}{' and http://' + web['onion'] + '/' if web['onion'] else ''}"
    yield f"peers      {len(facts['peers'])} connected, {facts['mesh']} in the mesh, {facts['contacts']} in the table"
    yield f"directory  {counted(facts['directory'], 'node')}, {facts['holders']} of them with room for others' recordings"
    if (chain := facts["chain"]) is not None:
        yield from _chain(chain)
    if facts.get("identity_twice"):
        yield f"TWICE      {TWICE}"
    if (account := facts.get("account")) is not None:
        yield (
            f"account    0x{account['address']}: {int(account['lucid']) / 10**18:,.2f} LUCID, coins for gas "
            f"{int(account['wei']) / 10**18:.6f}; {counted(facts['transactions_waiting'], 'transaction waits', 'transactions wait')}"
        )
    yield f"traffic    {size(facts['bytes_in'])} in, {size(facts['bytes_out'])} out, of the connections that are up"
    queues, offsets = facts["queues"], facts["offsets"]
    yield (
        f"queues     gossip {queues['gossip_ours']} + {queues['gossip_others']} relayed, disk {queues['disk']}, "
        f"replicas {queues['sought']} sought + {queues['waiting']} waiting, {queues['arriving']} in, {queues['leaving']} out"
    )
    each = [
        f"{name} of {counted(log['authors'], 'node')}, {counted(log['entries'], 'entry', 'entries')} ours"
        for name, log in offsets.items()
    ]
    yield f"logs       {'; '.join(each)}"
    yield from _holding(facts)
    yield from _sessions(facts)
    yield from _index(facts)
    yield from _wanted(facts)
    if failures := facts.get("failures"):
        parts = ", ".join(f"{part} {count}" for part, count in failures.items())
        yield f"failed     {parts}: begun anew each time; `part.failed` in the node's log says why"


def _chain(chain: Mapping[str, Any]) -> Iterator[str]:
    yield (
        f"chain      slot {chain['slot']}, head {chain['head'][:8]} of slot {chain['head_slot']}, height {chain['height']}; "
        f"justified HOUR {chain['justified_hour']}, final HOUR {chain['final_hour']}"
    )
    yield f"           ERA {chain['era']}: {chain['registered']} registered, {chain['voters']} vote"
    yield f"leader     {chain['leader'][:8]} of slot {chain['next_slot']}: {chain['why']}"
    silent = chain.get("silent_until_hour")  # which a daemon that was begun before an update does not say
    if silent:
        yield f"           signs nothing before HOUR {silent}: its keys may sign elsewhere, and it listens first"
    elif silent == 0:
        yield "           signs nothing: its keys signed on this chain, and it has reached nobody who has it"
    if chain["hours_behind"]:
        yield f"           {counted(chain['hours_behind'], 'HOUR without a block is', 'HOURs without a block are')} still to be followed: until then nothing is judged or signed"
    yield f"clock      {_clock(chain)}"


def _clock(chain: Mapping[str, Any]) -> str:
    offset, samples = chain["clock_offset_ms"], chain["clock_samples"]
    if offset is None:
        known = "of no three peers, nor of the Server, is the time known"
    else:
        known = f"{-offset:+,} ms to the median of {samples} peers" if samples > 1 else f"{-offset:+,} ms to the Server"
    return known if chain["on_time"] else f"{known}: this node neither proposes nor votes until it is within 5 s"


def _asleep(facts: Mapping[str, Any]) -> Iterator[str]:
    yield f"node       {facts['reason']}"
    yield f"network    {facts['network'] or 'none joined yet: `lucid-node network join FILE` joins one'}"
    yield from _holding(facts)
    yield from _sessions(facts)
    yield from _wanted(facts)


def _holding(facts: Mapping[str, Any]) -> Iterator[str]:
    room = f" of {size(facts['replica_bytes_most'])}" if facts["replica_bytes_most"] else ""
    yield f"holding    {counted(facts['replicas_held'], 'replica')} for others, {size(facts['replica_bytes'])}{room}"
    if facts["disk_free"] < LOW_BYTES:
        taken = "" if facts["replica_room"] or not facts["replica_bytes_most"] else "; no more replicas are taken"
        yield f"disk       {size(facts['disk_free'])} free{taken}: free some space, or `lucid-node delete` sessions"
    if facts.get("leaving"):
        may = (
            "it holds nothing for others any more, and may be switched off"
            if not facts["replicas_held"]
            else "it may not be switched off yet"
        )
        yield f"leave      this node leaves for good; {may}: `lucid-node leave` tells more, --stay takes it back"
    if facts.get("replicas_leaving"):
        yield f"leaving    {counted(facts['replicas_leaving'], 'replica')} of deleted sessions still at holders that were not reached yet"


def _sessions(facts: Mapping[str, Any]) -> Iterator[str]:
    missing = f", {facts['sessions_missing']} not brought back yet" if facts["sessions_missing"] else ""
    yield f"sessions   {facts['sessions']}, {facts['sessions_replicated']} of them replicated{missing}"
    if facts["replicas_owed"]:
        yield f"owed       {counted(facts['replicas_owed'], 'replica')} of {counted(facts['chunks_owed'], 'chunk')} to be taken by others"
    for row in facts["newest"]:
        yield f"  {row['session'][:12]}  {moment(row['started'])}  {row['state']:<10}  {safety(row)}"


def _index(facts: Mapping[str, Any]) -> Iterator[str]:
    """Describe how safe the session index is, and warn if too few holders run a version that keeps it findable."""
    index = facts.get("index")
    if index is None:  # a daemon that was started before an update
        return
    if index["pages"]:
        yield f"index      {counted(index['pages'], 'page')} ({size(index['bytes'])}), {index['copies']} of {index['copies_wanted']} copies"
    current, outdated = facts["holders_current"], facts["holders_outdated"]
    if outdated and (current < index["copies_wanted"] or index["durable_copies"] < index["copies"]):
        yield (
            f"upgrade    {outdated} of {counted(current + outdated, 'other holder')} run an older version of Lucid: ask their operators to upgrade. "
            "Such a holder stores at most 10 GB of yours, refuses to repair old chunks after the network has grown, "
            "and cannot help a restore once your node has been offline for 390 days"
        )


def safety(row: Mapping[str, Any]) -> str:
    """How safe a session is, in a few words."""
    if row["state"] == "deleted":
        return "its records stay"
    gone = f", {row['missing']} not here" if row["missing"] else ""
    if not row["chunks"]:
        return "no chunks"
    # A restore finds a session's chunks through its records, which are replicated after it is sealed.
    pending = (
        "; its records are not replicated yet" if row["copies"] == row["copies_wanted"] and not row["filed"] else ""
    )
    return f"{row['copies']} of {row['copies_wanted']} copies, {counted(row['chunks'], 'chunk')}{gone}{pending}"


def _kept(facts: Mapping[str, Any]) -> Iterator[str]:
    """What the home's own files take, which grow with the years."""
    first, free, chain = facts.get("chain_first") or 1, facts["store_free"], facts["chain_bytes"]
    if is_worth_it(facts["store_bytes"], free):
        yield f"files      {size(free)} of the records' {size(facts['store_bytes'])} are free: given back when the node starts"
    if chain:
        since = "whole" if first == 1 else f"from block {first:,} on"
        yield f"files      the network's chain, {since}: {size(chain)} beside the records' {size(facts['store_bytes'])}"


def _wanted(facts: Mapping[str, Any]) -> Iterator[str]:
    yield from _kept(facts)
    if facts["alerts"]:
        yield f"alerts     {', '.join(facts['alerts'])}: `lucid-node alerts` says more"
    if facts["records_behind"] and not facts["running"]:
        yield "records    are older than this home: `lucid-node recover` brings them up to date"
    if facts["keys_missing"]:
        yield f"keys       {KEYS_MISSING}"
    if facts["unknown_files"]:
        files = f"{counted(facts['unknown_files'], 'sealed file')} ({size(facts['unknown_bytes'])})"
        yield f"unknown    {files} in no record, and kept: `lucid-node recover` tells more"
    if (backup := facts["backup"]) is not None:
        made = f"{moment(backup['made'])} at {backup['place']}" if backup["made"] else "none yet"
        failed = f"; the last try failed: {backup['trouble']}" if backup["trouble"] else ""
        yield f"backup     {backup['late'] or made + failed}"
    if facts["retention_due"]:
        yield f"retention  {counted(facts['retention_due'], 'session')} will be deleted within a day: `lucid-node hold SESSION` keeps one"
    for month in facts["payouts_unattested"]:
        yield f"payouts    of MONTH {month} wait for the compliance key: `lucid-node payout attest --approved FILE`"
    for month in facts["payouts_unsigned"]:
        yield f"payouts    of MONTH {month} wait for a signature: `lucid-node payout sign` shows them first"


def define_status(parser: CommandParser) -> None:
    """Define `lucid-node status`."""
    parser.describe(
        status,
        "If the node is not running, shows the state on disk and exits with 3.",
        examples=["lucid-node status", "lucid-node status --json"],
    )
