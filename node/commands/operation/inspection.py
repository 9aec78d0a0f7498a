"""The `network` commands that look inside the network: peers, ping, lookup and blocks."""

import argparse
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from node.commands.member_ids import PREFIX_DIGITS, complete_id, id_of_name
from node.commands.options import CommandParser, not_logged
from node.control.client import ask
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.network_spec import inspection_calls as calls
from node.text import value_parsers
from node.text.console import Console, clock, format_count, format_time, size

_Title = Callable[[str], str]

_POLL_S: Final = 1.0
_MEMBER_HELP: Final = f"a member's name, at least {PREFIX_DIGITS} digits of its ID, or a libp2p peer ID"
_PEER_ID_START: Final = "12D3KooW"
_SLOT_COLUMNS: Final = (
    "SLOT",
    "UTC",
    "LEADER".ljust(20),
    "RANK".ljust(8),
    "VOTES",
    "ANCHORS",
    "FULL",
    "FINAL",
    "MISSED BY",
)
"""Two are padded, so that the later lines of `--follow` fit below them."""
_NOT_CURRENT: Final = (
    "This node is catching up or reaches no other member, so the others may have published blocks that it lacks."
)


def _titles(home: Home, me: str = "") -> _Title:
    names = PeerNames(home.names)
    return lambda node: "this node" if node == me else names.title(node, PREFIX_DIGITS)


def _table(rows: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]


def _node_of_peer_id(text: str) -> str:
    from consensus.encoding import MalformedError
    from node.overlay.wire import parse_peer_id  # it loads protobuf

    try:
        return parse_peer_id(text).hex()
    except MalformedError:
        raise UsageError(f"{text!r} is not a peer ID: copy all of its 52 letters and digits") from None


def _node_id(home: Home, text: str) -> str:
    if text.startswith(_PEER_ID_START):
        return _node_of_peer_id(text)
    prefix = id_of_name(PeerNames(home.names), text)
    if len(prefix) == 64:
        return prefix
    known = ask(home.path, calls.PEERS)
    contacts = ask(home.path, calls.ROUTING_TABLE)["contacts"]
    nodes = {known["node"], *(row["node"] for row in known["peers"]), *(row["node"] for row in contacts)}
    return complete_id(nodes, prefix)


def peers(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the connected peers and the absent members, or describe one of them."""
    home.check()
    known = ask(home.path, calls.PEERS)
    if args.member is not None:
        node = _node_id(home, args.member)
        known["peers"] = [row for row in known["peers"] if row["node"] == node]
        if not known["peers"]:
            raise UsageError(
                f"{args.member} is neither another member nor connected: `lucid-node network peers` lists them"
            )
    if args.member is not None or args.verbose:
        for row in known["peers"]:
            console.say(*_table(list(_peer_details(row, known["time"]))), "")
    else:
        console.say(*_peer_overview(known, _titles(home)))
    if args.member is None and known["traffic"]:
        traffic = [(name, size(one["received"]), size(one["sent"])) for name, one in known["traffic"].items()]
        console.say(*_table([("PROTOCOL", "RECEIVED", "SENT"), *traffic]))
    console.result(known)
    return DONE


def _peer_overview(known: calls.PeerList, title: _Title) -> Iterator[str]:
    states = Counter(row["state"] for row in known["peers"] if not row.get("stranger"))
    yield ", ".join(f"{count:,} {state}" for state, count in states.items()) or "This node knows no other member."
    if strangers := sum(bool(row.get("stranger") and row["connection"]) for row in known["peers"]):
        yield f"Also connected: {format_count(strangers, 'stranger')}, without having joined the network."
    connected = [
        (
            title(row["node"]),
            row["release"] or "unknown",
            _milliseconds(link["round_trip_ms"]),
            clock(max(0, known["time"] - link["since"]) / 1000),
            str(len(link["meshes"])),
            f"{link['score']:g}",
            size(sum(one["received"] + one["sent"] for one in link["traffic"].values())),
            next(iter(row["addresses"]), "unknown"),
            _remark(row),
        )
        for row in known["peers"]
        if (link := row["connection"])
    ]
    if connected:
        yield ""
        yield from _table(
            [("PEER", "RELEASE", "BEST PING", "AGE", "MESHES", "SCORE", "TRAFFIC", "ADDRESS", ""), *connected]
        )
    for row in known["peers"]:
        if row["state"] not in {"connected", "untried"}:
            yield ""
            yield f"{title(row['node'])}: {_state(row)}"
            yield from (f"  {line}" for line in _table(list(_absence(row, known["time"]))))
    if states["untried"]:
        yield ""
        yield "A node needs only some members as peers. `lucid-node network ping MEMBER` tries one of the others:"
        yield from (f"  {title(row['node'])}: {_state(row)}" for row in known["peers"] if row["state"] == "untried")
    yield ""


def _state(row: calls.PeerRow) -> str:
    return ", ".join(filter(None, (row["state"], _remark(row))))


def _remark(row: calls.PeerRow) -> str:
    if row.get("stranger"):
        return f"stranger {row.get('peer_id', '')}".strip()
    return "always on" if row["always_on"] else ""


def _milliseconds(value: float | None) -> str:
    return "unknown" if value is None else f"{value:.1f} ms"


def _peer_details(row: calls.PeerRow, now: int) -> Iterator[tuple[str, str]]:
    yield "node", f"{row['name']} {row['node']}".strip()
    yield "state", _state(row)
    yield "release", row["release"] or "unknown"
    yield from (("address", address) for address in row["addresses"] or ["unknown"])
    if (link := row["connection"]) is None:
        yield from _absence(row, now)
        return
    yield "since", f"{format_time(link['since'])}, dialled by {'this node' if link['dialled'] else 'the peer'}"
    yield "shortest round trip", _milliseconds(link["round_trip_ms"])
    yield "meshes", ", ".join(link["meshes"]) or "none"
    yield "score", f"{link['score']:g}"
    for name, one in link["traffic"].items():
        yield "traffic", f"{name}: {size(one['received'])} received, {size(one['sent'])} sent"


def _absence(row: calls.PeerRow, now: int) -> Iterator[tuple[str, str]]:
    if row["banned_until"]:
        yield "banned until", format_time(row["banned_until"])
    if error := row["last_error"]:
        yield "last error", error["reason"]
        dials = f", after {format_count(error['dials'], 'failed dial')}" if error["dials"] else ""
        yield "at", format_time(error["time"]) + dials
        if error["address"]:
            yield "dialled", error["address"]
    if row["next_attempt"] is None:
        yield "next attempt", "in progress"
    elif row["next_attempt"] > now + 1000:
        yield "next attempt", f"from {format_time(row['next_attempt'])}"
    else:
        yield "next attempt", "when this node needs it; `lucid-node network ping MEMBER` tries now"


def ping(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Ping a member until it has answered `--count` times or fails to."""
    home.check()
    node = _node_id(home, args.member)
    title = _titles(home)(node)
    console.say(f"Pinging {title}. If it is silent, this can take minutes …")
    times, reason = list[float](), None
    while len(times) < args.count and reason is None:
        answer = ask(home.path, calls.PING, calls.PeerArguments(node=node))
        if answer["round_trip_ms"] is None:
            reason = answer["reason"]
            console.say(f"No answer: {reason}")
        else:
            times.append(answer["round_trip_ms"])
            console.say(f"Answer after {_milliseconds(times[-1])}")
    console.result({"node": node, "round_trips_ms": times, "reason": reason})
    return DONE if reason is None else NO


def lookup(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Look a node up in the DHT and show the hops, or list the routing table."""
    home.check()
    title = _titles(home)
    if args.node is None:
        table = ask(home.path, calls.ROUTING_TABLE)
        rows = [(str(one["bucket"]), title(one["node"]), format_time(one["last_answer"])) for one in table["contacts"]]
        console.say(*_table([("BUCKET", "CONTACT", "LAST ANSWER"), *rows]))
        console.say(f"The routing table has {format_count(len(rows), 'contact')}.")
        console.result(table)
        return DONE
    result = ask(home.path, calls.LOOKUP, calls.PeerArguments(node=_node_id(home, args.node)))
    console.say(*_lookup_lines(result, title))
    console.result(result)
    return DONE if result["found"] else NO


def _lookup_lines(result: calls.LookupResult, title: _Title) -> Iterator[str]:
    rows = [
        (
            str(query["hop"]),
            title(query["node"]),
            str(query["distance"]),
            title(query["via"]) if query["via"] else "this node",
            query["outcome"] + (f": {query['reason']}" if query["reason"] else ""),
        )
        for query in result["queries"]
    ]
    if rows:
        yield from _table([("HOP", "ASKED", "DISTANCE", "NAMED BY", "OUTCOME"), *rows])
    target = title(result["node"])
    if result["found"]:
        yield f"Found {target} after {format_count(result['hops'], 'hop')} and {result['ms']:,} ms."
        yield from (f"  {address}" for address in result["addresses"])
    elif any(query["node"] == result["node"] for query in result["queries"]):
        yield f"{target} is known, but did not answer."
    elif result["hops"]:
        yield f"No node that answered knows {target}: it is offline, or not in this network."
    else:
        yield "No node answered: `lucid-node network peers` shows why."


def blocks(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the recent slots, and with `--follow` the new ones."""
    home.check()
    listed = ask(home.path, calls.BLOCKS, calls.BlocksArguments(slots=args.slots))
    title = _titles(home, listed["node"])
    if not listed["is_current"]:
        console.warn(_NOT_CURRENT)
    console.say(*_slot_table(listed["slots"], title))
    console.result(listed)
    if args.follow:
        with suppress(KeyboardInterrupt):
            _follow(home, console, listed, title)
    elif misses := Counter(leader for row in listed["slots"] for leader in row["missed"] or ()):
        console.say("", *_miss_lines(misses, ask(home.path, calls.PEERS)["peers"], title))
    return DONE


def _miss_lines(misses: Counter[str], members: Sequence[calls.PeerRow], title: _Title) -> Iterator[str]:
    """Yield each leader's misses. Those who are still absent come first, with the cause."""
    causes = {row["node"]: row["last_error"] for row in members if row["state"] in {"unreachable", "disconnected"}}
    for node, count in sorted(misses.most_common(), key=lambda miss: miss[0] not in causes):
        absence = f", and is absent now: {cause['reason']}" if (cause := causes.get(node)) else ""
        yield f"{title(node)} missed {format_count(count, 'slot')}{absence}."


def _follow(home: Home, console: Console, listed: calls.SlotList, title: _Title) -> None:
    first = min((row["slot"] for row in listed["slots"]), default=0)
    while True:
        time.sleep(_POLL_S)
        shown, was_current = {row["slot"]: row for row in listed["slots"]}, listed["is_current"]
        listed = ask(home.path, calls.BLOCKS, calls.BlocksArguments(slots=calls.SLOTS_MAX))
        if was_current and not listed["is_current"]:
            console.warn(_NOT_CURRENT)
        rows = [row for row in listed["slots"] if row["slot"] >= first]
        if changed := [row for row in rows if row != shown.get(row["slot"])]:
            console.say(*_change_lines(rows, shown, title))
            console.result({**listed, "slots": changed})


def _change_lines(rows: Sequence[calls.SlotRow], shown: Mapping[int, calls.SlotRow], title: _Title) -> Iterator[str]:
    final = None
    for row, line in zip(rows, _slot_table(rows, title)[1:], strict=True):
        before = shown.get(row["slot"])
        if before is None:
            yield line
        elif (before["block"], before["missed"]) != (row["block"], row["missed"]):
            yield f"{line}  (corrected)"
        elif before["final"] != row["final"] and row["final"]:
            final = row["slot"]
    if final is not None:
        yield f"Final up to slot {final}."


def _slot_table(rows: Sequence[calls.SlotRow], title: _Title) -> list[str]:
    return _table([_SLOT_COLUMNS, *(_slot_cells(row, title) for row in rows)])


def _slot_cells(row: calls.SlotRow, title: _Title) -> tuple[str, ...]:
    content = ("no block needed" if row["missed"] == [] else "no block", "", "", "", "")
    if block := row["block"]:
        rank = "fallback" if block["rank"] is None else str(block["rank"])
        content = (title(block["leader"]), rank, str(block["votes"]), str(block["anchors"]), f"{block['fullness']} %")
    missed = "unknown" if row["missed"] is None else ", ".join(map(title, row["missed"]))
    began = time.strftime("%H:%M:%S", time.gmtime(row["time"] // 1000))
    return str(row["slot"]), began, *content, "yes" if row["final"] else "no", missed


def add_commands(parser: CommandParser) -> None:
    """Add these commands to `lucid-node network`."""
    parser.add_command("peers", "list this node's connections, and why members are unreachable", _define_peers)
    parser.add_command("ping", "test whether a member answers, and how fast", _define_ping)
    parser.add_command("lookup", "find a node through the DHT, or list the routing table", _define_lookup)
    parser.add_command("blocks", "list the recent slots, and who led or missed them", _define_blocks)


def _define_peers(parser: CommandParser) -> None:
    parser.describe(
        not_logged(peers),
        "Shows what the running node knows, without contacting anyone. "
        "A stranger is a libp2p program that is connected but has not joined the network.",
        examples=["lucid-node network peers", "lucid-node network peers Bob"],
    )
    parser.add_argument("member", nargs="?", type=value_parsers.line, metavar="MEMBER", help=_MEMBER_HELP)
    parser.add_argument("--verbose", action="store_true", help="show each peer's meshes and its traffic by protocol")


def _define_ping(parser: CommandParser) -> None:
    parser.describe(
        not_logged(ping),
        "Dials the member if it is not connected, which can take minutes over Tor. Exits with 1 if it does not answer.",
        examples=["lucid-node network ping Bob"],
    )
    parser.add_argument("member", type=value_parsers.line, metavar="MEMBER", help=_MEMBER_HELP)
    parser.add_argument(
        "--count",
        type=lambda text: value_parsers.integer(text, 1, 100, "a number of pings"),
        default=3,
        metavar="N",
        help="the number of pings (default: 3)",
    )


def _define_lookup(parser: CommandParser) -> None:
    parser.describe(
        not_logged(lookup),
        "Shows each node that was asked, and exits with 1 unless the wanted node itself answers. "
        "Without an ID, it lists the routing table.",
        examples=["lucid-node network lookup 3f9a61c2e07b", "lucid-node network lookup"],
    )
    parser.add_argument("node", nargs="?", type=value_parsers.line, metavar="ID", help=f"any whole ID, {_MEMBER_HELP}")


def _define_blocks(parser: CommandParser) -> None:
    parser.describe(
        not_logged(blocks),
        "Shows the branch that the running node follows. A slot can change until it is final.",
        examples=["lucid-node network blocks", "lucid-node network blocks --follow"],
    )
    parser.add_argument(
        "--slots",
        type=lambda text: value_parsers.integer(text, 1, calls.SLOTS_MAX, "a number of slots"),
        default=calls.DEFAULT_SLOTS,
        metavar="N",
        help=f"the number of slots, up to {calls.SLOTS_MAX} (default: {calls.DEFAULT_SLOTS})",
    )
    parser.add_argument(
        "--follow", action="store_true", help="print new and changed slots until Ctrl-C; with --json, a line per update"
    )
