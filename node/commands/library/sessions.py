"""The `sessions` command: list local sessions and those of paired devices, with their annotations.

Annotations are encrypted on disk. A running daemon supplies them; otherwise they are decrypted if a passphrase file is
available. The command prompts only for `--guest` and `--containing`, because listing sessions needs no keys. The legal
hold flag is not encrypted.
"""

import argparse
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from consensus.ids import Millis
from node.commands.library.session_filters import add_filters, has_filters, read_filters, warn_of_omissions
from node.commands.options import CommandParser, not_logged
from node.control.client import NoDaemonError, ask
from node.exits import DONE, UnavailableError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.search.selecting import select_sessions
from node.sessions.calls import (
    CHAIN_SESSIONS,
    ChainSessionsArguments,
    ChainStorage,
    SessionAnchors,
    SessionHoldRelease,
)
from node.sessions.listing import ListedSession, SessionExtent, extents_of
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.protection import describe_protection
from node.sessions.workstations import workstation_of
from node.text.console import Console, clock, format_count, format_local_time, size

if TYPE_CHECKING:
    from node.wallet.vault import Secrets

PAGE: Final = 20
"""The default number of sessions shown on a terminal."""


def run_sessions(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the sessions that match the filters."""
    home.check()
    if args.chain:
        return _list_chain(args, home, console)
    wanted = read_filters(args, PAGE if console.is_live else None)
    caller = NodeCaller(home, args.passphrase_file)
    listed = select_sessions(
        home, wanted, caller, lambda: caller.secrets or _keys_without_prompt(home, args.passphrase_file)
    )
    warn_of_omissions(home, wanted, listed, console)
    rows, more, annotated, has_local, _ = listed
    has_network = home.network.exists()
    if rows:
        columns = f"{'copies':>7}{'sealed':>12}  chain" if has_network else f"{'sealed':>12}  protection"
        console.say(f"{'session':<14}{'started':<25}{'state':<11}{'length':>8}{'guests':>8}{columns}")
    if not console.as_json:
        for row, extent in zip(rows, extents_of(LocalSessions.of(home), rows), strict=True):
            console.say(*_lines(row, extent, has_network=has_network))
    if not rows:
        console.say(
            "No sessions yet: `lucid-node record` creates one."
            if not has_local and (args.all or not has_filters(args))
            else "No session matches: `lucid-node sessions` lists all."
        )
    if more:
        console.say(f"Showing the newest {len(rows)}. Use --all for the rest, or filters such as --since and --label.")
    if not annotated:
        console.say("Labels and notes are encrypted: use --passphrase-file FILE or start the node to show them.")
    console.result({"sessions": rows, "more": more, "annotations_shown": annotated})
    return DONE


def _keys_without_prompt(home: Home, option: str | None) -> "Secrets | None":
    from node.wallet.passphrases import keys_without_prompt  # slow to load, and rarely needed

    return keys_without_prompt(home, option)


def _on_chain(chain: SessionAnchors | None) -> str:
    """Format a session's state on the chain and its block numbers."""
    if chain is None:
        return ""
    closed = chain["closed"]
    blocks = [chain["opened"]["block"], chain["last_head_block"], None if closed is None else closed["block"]]
    return f"{chain['state']} {'–'.join(str(block) for block in blocks if block is not None)}".rstrip()


def _list_chain(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the sessions that any node opened on the chain."""
    try:
        answer = ask(home.path, CHAIN_SESSIONS, ChainSessionsArguments(hours=args.hours))
    except NoDaemonError as error:
        raise UnavailableError(f"{error}: --chain requires a running node") from error
    rows = answer["sessions"]
    names = PeerNames(home.names)
    owners = [names.title(node) if (node := row.get("node")) else f"0x{row['owner'][:12]}" for row in rows]
    width = max(map(len, owners), default=0) + 2
    if rows:
        console.say(f"{'session':<14}{'owner':<{width}}{'state':<11}{'opened':<34}{'last seen':<34}closed")
    for row, owner in zip(rows, owners, strict=True):
        blocks = [
            _format_block(row["opened_block"], row["opened"]),
            _format_block(row["seen_block"], row["seen"]),
            _format_block(row["closed_block"], row["closed"]),
        ]
        console.say(
            f"{row['session'][:12]:<14}{owner:<{width}}{row['state']:<11}{blocks[0]:<34}{blocks[1]:<34}{blocks[2]}"
        )
        if row["storage"] is not None:
            console.say(f"  {_format_storage(row['storage'])}")
    if not all(row.get("node") for row in rows):
        console.say("An owner that starts with 0x is an account whose node is not known.")
    if begins := answer.get("begins_block"):
        console.say(f"This node's chain starts at block {begins}: sessions that were opened earlier are not listed.")
    elif not rows:
        console.say(f"No session was opened on the chain in the last {args.hours} epochs (hours on mainnet).")
    console.result(answer)
    return DONE


def _format_block(block: int | None, time_ms: int | None) -> str:
    return "–" if block is None or time_ms is None else f"{block} ({format_local_time(Millis(time_ms))})"


def _format_storage(storage: ChainStorage) -> str:
    """Format the chain's storage record of a session."""
    chunks = format_count(storage["chunks"], "chunk")
    copies = storage.get("copies")
    parts = [
        f"{chunks} with receipts from at least {format_count(copies, 'storage node')}"
        if copies
        else f"{chunks}, storage receipts pending",
        "storage challenge passed" if storage["shown"] else "no storage challenge passed yet",
    ]
    if storage["held"] < storage["chunks"]:
        parts.append("a reward requires three storage nodes")
    elif storage["paid_slot"] is not None:
        parts.append(f"reward calculated in slot {storage['paid_slot']}")
    return ", ".join(parts)


def _table_row(row: ListedSession, extent: SessionExtent | None, *, has_network: bool) -> str:
    started = "" if row["started"] is None else format_local_time(row["started"])
    protection = row["protection"]
    figures = where = ""
    if protection is not None:
        copies = f"{row['copies']:>5}/{row['copies_wanted']}" if has_network else ""
        length, guests = ("", "") if extent is None else (clock(extent.length_ms / 1000), str(extent.guests))
        figures = f"{length:>8}{guests:>8}{copies}{size(row['bytes_out'] or 0):>12}"
        where = describe_protection(protection)
    state = _on_chain(row["chain"]) if has_network else where
    former = [f"anchors on {name}" for name in row["former_networks"] or ()]
    columns = f"{figures:<{35 if has_network else 0}}  {'; '.join(filter(None, [state, *former]))}"
    return f"{row['session'][:12]:<14}{started:<24} {row.get('recorder') or row['state']:<11}{columns}".rstrip()


def _lines(row: ListedSession, extent: SessionExtent | None, *, has_network: bool) -> Iterator[str]:
    """Yield a session's table row, followed by its annotations."""
    yield _table_row(row, extent, has_network=has_network)
    if extent is not None and extent.gaps:
        yield f"  {format_count(extent.gaps, 'gap')}"
    if row["device"]:
        yield f"  visit from {row['device']}"
    yield from _origin_lines(row)
    if has_network and (protection := row["protection"]) is not None and protection["backups"]:
        yield f"  {describe_protection(protection)}"
    if (gone := row["deletion"]) is not None and not (row["received"] and row["received"]["source_deletion"] == gone):
        why = f": {gone['reason']}" if gone["reason"] else ""
        by = f"this library's {gone['cause']}" if row["received"] else f"its {gone['cause']}"
        yield f"  deleted at {format_local_time(gone['at'])} by {by}{why}"
    if row["missing"]:
        yield f"  {row['missing']} of {format_count(row['chunks'] or 0, 'chunk')} not on this disk"
    if row["owed"] and row["copies"]:
        yield f"  {format_count(row['owed'], 'replica is', 'replicas are')} waiting for storage nodes"
    yield from _annotation_lines(row)


def _origin_lines(row: ListedSession) -> Iterator[str]:
    """Say where a session came from or is, and which archives have it."""
    if (received := row["received"]) is not None:
        yield f"  recorded by {received['name'] or received['recorder'][:12]}"
        if (gone := received["source_deletion"]) is not None:
            what = "it before it arrived" if row["deletion"] == gone else "the original"
            why = f": {gone['reason']}" if gone["reason"] else ""
            yield f"  its recorder deleted {what}, at {format_local_time(gone['at'])}{why}"
            if row["deletion"] == gone:
                yield "  never arrived: `backup add-sessions` or `import` can still add its recording"
    if row["chunks"] is None and (where := row["stored_on"]) is not None:
        length = "" if where["length_ms"] is None else f", {clock(where['length_ms'] / 1000)} long"
        place = "stored" if "recorder" in where else "recorded"
        by = f"recorded by {workstation_of(where).title}, " if "recorder" in where else ""
        yield f"  {by}{place} on {where['name'] or where['node'][:12]}{length}"
    words = {"delivered": "delivered to", "unconfirmed": "not confirmed by", "deleted": "deleted in"}
    yield from (f"  {words[state]} the archive {name}" for name, state in (row["archives"] or {}).items())


def _annotation_lines(row: ListedSession) -> Iterator[str]:
    if row["label"]:
        yield f"  label {row['label']}"
    reasons = [hold["reason"] for hold in row["holds"] or () if hold["reason"]]
    if row["legal_hold"]:
        states = {"requested": "HOLD REQUESTED, not yet confirmed by its device", "late": "HOLD CAME TOO LATE"}
        yield f"  {states.get(row['hold_state'] or '', 'ON HOLD')}" + (f" ({'; '.join(reasons)})" if reasons else "")
    for hold in row["released_holds"] or ():
        yield f"  {_format_released_hold(hold)}"
    for note in row["notes"] or ():
        first, *rest = note["text"].split("\n")
        yield f"  note  {format_local_time(Millis(note['at']))}  {first}"
        yield from (" " * 33 + line for line in rest)


def _format_released_hold(hold: SessionHoldRelease) -> str:
    """Say who released a hold, when and why."""
    whose = f" ({hold['reason']})" if hold["reason"] else ""
    by = f" by {hold['released_by']}" if hold["released_by"] else ""
    why = f": {hold['release_reason']}" if hold["release_reason"] else ""
    return f"hold{whose} released at {format_local_time(hold['released_at'])}{by}{why}"


def define_sessions(parser: CommandParser) -> None:
    """Define `lucid-node sessions`."""
    parser.describe(
        not_logged(run_sessions),
        "Shows each session's state, length and number of guests, and where it is backed up. In a network, it also "
        "shows the number of replicas and the state on the chain. A terminal shows the newest "
        "20 sessions; a pipe and `--json` get all of them. A session must match every filter that you give. "
        "Times are shown in this computer's time zone. The length is that of the player.",
        "The `chain` column, such as `final 18–49–53`, shows the anchoring state and the numbers of the blocks that "
        "contain the session's opening, latest head and closing. `verify` prints slot numbers instead, which are "
        "higher if some slots had no block. `anchors on NAME` marks final anchors from before a `network move`.",
        examples=[
            "lucid-node sessions",
            "lucid-node sessions --since yesterday --longer-than 5m",
            "lucid-node sessions --on 2026-12 --state open,incomplete",
            "lucid-node sessions --recorder ann --on 2026-10..2026-12",
            "lucid-node sessions --chain",
        ],
    )
    parser.add_argument(
        "--chain",
        action="store_true",
        help="list the sessions that any node opened on the chain, including abandoned ones",
    )
    parser.add_argument(
        "--hours",
        metavar="N",
        type=int,
        default=720,
        help="with --chain: go back this many epochs, which are hours on mainnet (default: 720)",
    )
    add_filters(parser, "all sessions, even on a terminal", only_lists=True)
    parser.keep_abbreviations("--chain")
