"""The `archive` commands: deliver recordings to an archive, and collect those of workstations."""

import argparse
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from node.commands.confirming import add_yes
from node.commands.library.bundle_files import progress_lines
from node.commands.options import SESSION_HELP, CommandParser, logged, not_logged
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.sessions.archive.links import ArchiveLinks, Counterpart, Side
from node.sessions.archive.status import CounterpartStatus, archive_status
from node.sessions.local_fallback import NodeCaller
from node.text import value_parsers
from node.text.console import Console, format_count, format_time, shell_word, size
from node.upkeep.hosting import is_hosted
from node.wallet.passphrases import public_node_id
from pipeline.proofs.fingerprint import fingerprint

if TYPE_CHECKING:  # the actions are too slow to import for `--help`
    from node.sessions.archive.rounds import RoundResult

_EXAMPLE_KEY = "f0b2d63fd6d6ad4264691b7d02c4489ed9480f78e1bea5113be0414457ff4dc3"


def _own_key(args: argparse.Namespace, home: Home) -> str:
    return (public_node_id(home) or NodeCaller(home, args.passphrase_file).unlock().identity.public).hex()


def status(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show this node's key, its archives and its sources."""
    state, key = archive_status(home), _own_key(args, home)
    console.say(f"This node's key  {key}", f"  fingerprint  {fingerprint(bytes.fromhex(key))}")
    for row in state["archives"]:
        counts = f"{row['sessions']} delivered, {row['waiting']} waiting"
        console.say(f"Archive {row['name']}: {counts}", *_details(row))
        if earlier := row["earlier"]:
            count = format_count(earlier, "earlier recording")
            console.say(f"  it lacks {count}: to deliver those, run `lucid-node archive send --all`")
    for row in state["sources"]:
        counts = f"{format_count(row['sessions'], 'recording')}, {size(row['bytes'] or 0)} of {size(row['limit'])}"
        console.say(f"Source {row['name']}: {counts}", *_details(row))
    if state["archives"] or state["sources"]:
        _warn_if_not_running(home, console)
    else:
        console.say("It delivers to no archive, and collects from no workstation: see `lucid-node archive --help`.")
    console.result({"key": key, **state})
    return DONE


def _details(row: CounterpartStatus) -> Iterator[str]:
    yield f"  fingerprint  {row['fingerprint']}"
    if row["heard"]:
        yield f"  through {row['location']}, last heard at {format_time(row['heard'])}"
    else:
        yield f"  through {row['location']}, not heard from yet: if that lasts, compare fingerprint and place there"
    if row["problem"]:
        yield f"  PROBLEM  {row['problem']}"
    if row["their_problem"]:
        yield f"  it says  {row['their_problem']}"
    if row["warning"]:
        yield f"  WARNING  {row['warning']}"


def _warn_if_not_running(home: Home, console: Console) -> None:
    if not is_hosted(home):
        console.warn("recordings travel by themselves only while Lucid runs here: start it with `lucid-node open`")


def _add(args: argparse.Namespace, home: Home, side: Side, console: Console) -> Counterpart:
    from node.appliance.outdated_units import check_units
    from node.sessions.archive.manage import LinkRequest, add_link

    request = LinkRequest(
        args.key, args.name, args.location, args.limit, args.keys_file or "", b"", args.region, args.addressing
    )
    link, warnings = add_link(home, side, request)
    for warning in warnings:
        console.warn(warning)
    for finding in check_units(home):  # a service may use only the directories that it was installed with
        console.warn(finding.message)
    console.result({"name": link.name, "key": link.key, "location": link.location, "limit": link.limit})
    return link


def add(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Deliver new recordings to an archive."""
    args.name = args.name or (
        ArchiveLinks(home.archive).name(args.key) if args.key in ArchiveLinks(home.archive).keys("to") else "archive"
    )
    link = _add(args, home, "to", console)
    console.say(f"New recordings go to {link.name}, which can watch them. Guests are told its name.")
    console.say(f"  its fingerprint  {fingerprint(bytes.fromhex(link.key))}")
    key = _own_key(args, home)
    console.say(f"On the archive, run `lucid-node archive accept NAME {shell_word(key)} --from PLACE`.")
    if owed := len(ArchiveLinks(home.archive).sessions("owed", link.key)):
        console.say(f"It also gets {format_count(owed, 'recording')} that had not been delivered yet.")
    console.say("Earlier recordings stay here, unless you run `lucid-node archive send --all`.")
    _warn_if_not_running(home, console)
    return DONE


def accept(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Collect the recordings of a workstation."""
    link = _add(args, home, "from", console)
    console.say(f"The recordings of {link.name} are added to this library, up to {size(link.limit)}.")
    console.say(f"  its fingerprint  {fingerprint(bytes.fromhex(link.key))}")
    _warn_if_not_running(home, console)
    return DONE


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Queue earlier sessions if any are named, and deliver now. Exit with 1 if something cannot be delivered."""
    from node.sessions.archive.manage import close_interrupted_sessions, earlier_sessions, find_link, queue_sessions
    from node.sessions.archive.sending import deliver

    home.check()
    links = ArchiveLinks(home.archive)
    keys = [key for key in links.keys("to") if args.archive is None or find_link(home, args.archive) == ("to", key)]
    if not keys:
        raise UsageError("there is no such archive: add one with `lucid-node archive add KEY --to PLACE`")
    if args.all and args.session:
        raise UsageError("name either the sessions or --all")
    for key in keys if args.all or args.session else ():
        chosen = earlier_sessions(home, key, args.session or None)
        question = (
            f"Send {format_count(len(chosen), 'recording')} to {links.name(key)}? Their guests may not have been told."
        )
        if chosen and not console.confirm(question, "nothing was sent", yes=args.yes):
            return NO
        queue_sessions(home, key, chosen)
        console.log_sessions(session.hex() for session in chosen)
    caller = NodeCaller(home, args.passphrase_file)
    close_interrupted_sessions(caller)
    with progress_lines(console) as progress:
        results = deliver(caller, progress=partial(progress, "sent"))
    return _print_round(results, console, "delivered", "waiting for its receipt")


def collect(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Collect now. Exit with 1 if something cannot be collected."""
    from node.sessions.archive import collecting

    home.check()
    if not ArchiveLinks(home.archive).keys("from"):
        raise UsageError("there is no source: add one with `lucid-node archive accept NAME KEY --from PLACE`")
    with progress_lines(console) as progress:
        results = collecting.collect(NodeCaller(home, args.passphrase_file), progress=partial(progress, "collected"))
    return _print_round(results, console, "added", "incomplete")


def _print_round(results: "list[RoundResult]", console: Console, done: str, waiting: str) -> int:
    for result in results:
        rest = f", {len(result.repaired)} repaired" if result.repaired else ""
        rest += f", {result.waiting} {waiting}" if result.waiting else ""
        console.say(f"{result.name}: {format_count(len(result.done), 'recording')} {done}{rest}.")
        if result.problem:
            console.warn(f"{result.name}: {result.problem}")
    rounds = [{name: value for name, value in one._asdict().items() if value or name != "repaired"} for one in results]
    console.result({"rounds": rounds})
    return NO if any(result.problem for result in results) else DONE


def remove(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Stop delivering to an archive, or collecting from a source."""
    from node.sessions.archive.manage import find_link
    from node.sessions.archive.removal import collect_last, remove_link

    side, key = find_link(home, args.name)
    owed = len(ArchiveLinks(home.archive).awaited(key)) if side == "to" else 0
    last = collect_last(NodeCaller(home, args.passphrase_file), key) if side == "from" else None
    question = ""
    if owed:
        question = (
            f"Remove the archive, although retention may then delete {format_count(owed, 'undelivered recording')}?"
        )
    if last is not None and last.problem:
        console.warn(f"{args.name}: {last.problem}")
    if last is not None and last.is_unfinished:
        question = f"Remove {args.name}, although deliveries of it are left in the drop?"
    if question and not console.confirm(question, "nothing was changed", yes=args.yes):
        return NO
    obstacle = remove_link(home, side, key)
    console.say(f"Removed {args.name}. The recordings that were delivered stay in the archive.")
    if owed:
        console.warn(
            f"it never confirmed {format_count(owed, 'recording')}: adding it again under its name delivers them"
        )
    if last is not None and last.problem:
        again = f"lucid-node archive accept NAME {key} --from PLACE"
        console.warn(f"its last deliveries may not have been collected: `{again}` takes them later")
    if obstacle:
        console.warn(f"this node's encrypted files may still be in the drop: {obstacle}")
    console.result({"key": key, "drop_cleared": not obstacle})
    return DONE


def define_archive(parser: CommandParser) -> None:
    """Define `lucid-node archive`."""
    parser.add_command("status", "show this node's key, its archives and its sources", _define_status)
    parser.add_command("add", "on a workstation: deliver new recordings to an archive", _define_add)
    parser.add_command("accept", "on the archive: collect the recordings of a workstation", _define_accept)
    parser.add_command("send", "deliver now, and on request also earlier recordings", _define_send)
    parser.add_command("collect", "collect now", _define_collect)
    parser.add_command("remove", "stop delivering to an archive, or collecting from a workstation", _define_remove)


def _define_status(parser: CommandParser) -> None:
    parser.describe(
        not_logged(status), "The other machine needs the key that this shows.", examples=["lucid-node archive status"]
    )


def _add_place(parser: CommandParser, option: str, limit: str) -> None:
    parser.add_argument(
        "key", metavar="KEY", type=value_parsers.key, help="the key that `lucid-node archive status` shows there"
    )
    parser.add_argument(
        option,
        dest="location",
        metavar="PLACE",
        required=True,
        help="a directory or an S3 bucket's URL that both machines can read and write",
    )
    parser.add_argument("--limit", metavar="SIZE", type=_gigabytes, help=limit)
    parser.add_argument("--keys-file", metavar="FILE", help="the file with the bucket's access key and secret key")
    parser.add_argument(
        "--region", metavar="NAME", default="", help="the bucket's region (default: from the URL or the server)"
    )
    parser.add_argument(
        "--addressing",
        choices=("auto", "path", "virtual"),
        default="auto",
        help="virtual sends requests to BUCKET.HOST, path to HOST/BUCKET (default: auto)",
    )


def _gigabytes(text: str) -> int:
    return value_parsers.size(text, "gb")


def _define_add(parser: CommandParser) -> None:
    parser.describe(
        logged(add),
        "Every new recording is encrypted for the archive, and put into a place that both machines can reach. "
        "Retention keeps a recording until the archive has confirmed it. Run it again to change the settings.",
        examples=[f"lucid-node archive add {_EXAMPLE_KEY} --to /mnt/drop"],
    )
    _add_place(parser, "--to", "how much this node may have there at once (default: 20 GB)")
    parser.add_argument("--name", metavar="NAME", help="the name that guests are told (default: archive)")


def _define_accept(parser: CommandParser) -> None:
    parser.describe(
        logged(accept),
        "Verifies the workstation's recordings, and adds them to this library. Run it again to change the settings.",
        examples=[f"lucid-node archive accept ann {_EXAMPLE_KEY} --from /mnt/drop"],
    )
    parser.add_argument("name", metavar="NAME", help="the name that the library shows for the workstation")
    _add_place(parser, "--from", "how much of this library its recordings may use (default: 200 GB)")


def _define_send(parser: CommandParser) -> None:
    parser.describe(
        logged(send),
        "A running node does this by itself for new recordings. A recording counts as delivered once a later round "
        "finds the archive's receipt. Exits with 1 if something cannot be sent.",
        examples=["lucid-node archive send", "lucid-node archive send --all"],
    )
    parser.add_argument("session", metavar="SESSION", nargs="*", help=SESSION_HELP)
    parser.add_argument("--all", action="store_true", help="also send all recordings from before the archive was added")
    parser.add_argument(
        "--archive", metavar="NAME", help="the archive that gets the earlier recordings (default: each)"
    )
    add_yes(parser)


def _define_collect(parser: CommandParser) -> None:
    parser.describe(
        logged(collect),
        "A running node does this every five minutes. Exits with 1 if something is refused or incomplete.",
        examples=["lucid-node archive collect"],
    )


def _define_remove(parser: CommandParser) -> None:
    parser.describe(
        logged(remove),
        "Delivered recordings stay in the archive, which first collects what waits in the drop. On a workstation, "
        "retention no longer waits for it.",
        examples=["lucid-node archive remove ann"],
    )
    parser.add_argument("name", metavar="NAME", help="its name or key, as `lucid-node archive status` shows them")
    add_yes(parser)
