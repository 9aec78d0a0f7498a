"""The options that select sessions for `sessions`, `search`, `label`, `hold`, `export` and `delete`."""

import argparse
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from node.commands import date_options
from node.commands.options import CommandParser, SingleValue
from node.exits import ErrorId, NotFoundError, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.search.selecting import select_sessions
from node.sessions.archive.status import sources_with_more
from node.sessions.listing import STATES, ListedSession, Selection, SessionList, is_changeable
from node.sessions.workstations import THIS, Workstation, is_node_prefix, source_workstations, workstation_of
from node.text import value_parsers
from node.text.console import Console, format_count
from node.text.ordinary_text import fold_text

if TYPE_CHECKING:
    from node.sessions.local_fallback import NodeCaller

_VALUES: Final = (
    *("last", "on", "since", "until", "longer_than", "shorter_than", "state"),
    *("label", "search", "recorder", "guest", "containing"),
)
_IDS_SHOWN: Final = 5


def has_filters(args: argparse.Namespace) -> bool:
    """Return whether any filter was given."""
    return bool(args.all or args.held or any(getattr(args, name) is not None for name in _VALUES))


def read_filters(args: argparse.Namespace, page: int | None = None) -> Selection:
    """Build the selection from the options, limited to a `page` by default. Raise UsageError if they conflict."""
    if args.last is not None and args.all:
        raise UsageError("--all and --last N cannot be combined: use one of them")
    _refuse_empty(args, "recorder", "guest", "containing")
    spans = [span for span in (args.on, (args.since, args.until)) if span is not None]
    ends = [end for _, end in spans if end is not None]
    return Selection(
        begin=max(begin or 0 for begin, _ in spans),
        end=min(ends, default=None),
        longer_s=args.longer_than,
        shorter_s=args.shorter_than,
        label=fold_text(args.label or ""),
        search=fold_text(args.search or ""),
        states=frozenset(args.state or ()),
        held=args.held,
        last=page if args.last is None and not args.all else args.last,
        recorders=frozenset(map(fold_text, args.recorder or ())),
        guest=args.guest or "",
        words=args.containing or "",
    )


def matching_sessions(
    args: argparse.Namespace, caller: "NodeCaller", console: Console, *, is_local: bool = False
) -> list[ListedSession]:
    """Return the sessions that a command is to change or export, the newest last. Raise CommandError without any."""
    _refuse_empty(args, "label", "search")
    wanted = replace(read_filters(args), is_local=is_local)
    caller.home.check()
    listed = select_sessions(caller.home, wanted, caller)
    rows = listed.rows
    in_local_time = replace(read_filters(argparse.Namespace(**vars(args) | args.local_dates)), is_local=is_local)
    if in_local_time != wanted:
        _warn_of_local_time(console, rows, select_sessions(caller.home, in_local_time, caller).rows)
    warn_of_omissions(caller.home, wanted, listed, console)
    if behind := sources_with_more(caller.home, wanted):
        console.warn(
            f"recordings of {', '.join(behind)} have not arrived, and may match too: "
            "`lucid-node archive status` says why; repeat this command afterwards"
        )
        console.json_warnings["not_arrived_from"] = behind
    if not rows:
        if args.since is not None and args.until is not None and args.since >= args.until:
            raise NotFoundError("--since is later than --until: swap the dates", ErrorId.DATES_REVERSED)
        raise NotFoundError("no session matches: `lucid-node sessions` lists all", ErrorId.SESSION_NOT_FOUND)
    return rows


def _refuse_empty(args: argparse.Namespace, *names: str) -> None:
    for name in names:
        given = getattr(args, name)
        texts = [given] if isinstance(given, str) else given or []
        if not all(map(fold_text, texts)):  # such as an accent on its own
            raise UsageError(f"an empty --{name} would match every session: give a text, or use --all")


def warn_of_omissions(home: Home, wanted: Selection, listed: SessionList, console: Console) -> None:
    """Warn if the filters may have left out sessions that the user meant."""
    if listed.undecided:
        console.warn(
            f"{_name(listed.undecided)} may match too, but the filters cannot tell for a session that is still open, "
            "not indexed or on another device: name any that you mean"
        )
        console.json_warnings["undecided"] = listed.undecided
    if not wanted.recorders and not wanted.search:
        return
    names = PeerNames(home.names).all()
    if wanted.search in map(fold_text, names.values()):
        console.warn(
            "--search reads only labels, notes and holds: to select by that name, use --recorder or --guest instead"
        )
    seen = [Workstation(*named) for named in names.items()]
    seen += [workstation_of(row["stored_on"]) for row in listed.rows if row["stored_on"]]
    for name in sorted(wanted.recorders - {THIS}):
        if not is_node_prefix(name, name) and not any(each.is_called(name) for each in seen):
            known = ", ".join(dict.fromkeys([*(each.title for each in source_workstations(home)), THIS]))
            console.warn(
                f"no matching session is from a workstation {name!r}: this library has {known} "
                f"(the name {THIS!r} selects this node's own sessions)"
            )


def _warn_of_local_time(console: Console, utc_rows: list[ListedSession], local_rows: list[ListedSession]) -> None:
    in_utc, in_local = ({row["session"] for row in rows if is_changeable(row)} for rows in (utc_rows, local_rows))
    if in_utc == in_local:
        return
    only_utc, only_local = sorted(in_utc - in_local), sorted(in_local - in_utc)
    changes = [f"{verb} {_name(ids)}" for verb, ids in (("leave out", only_utc), ("add", only_local)) if ids]
    console.warn(
        f"dates are in UTC, and this computer's time zone would {' and '.join(changes)}: "
        "choose with --time-zone local or --time-zone UTC"
    )
    console.json_warnings["time_zone_warning"] = {"only_utc": only_utc, "only_local": only_local}


def _name(sessions: list[str]) -> str:
    shown = ", ".join(session[:12] for session in sessions[:_IDS_SHOWN])
    return f"{format_count(len(sessions), 'session')} ({shown}{', …' if len(sessions) > _IDS_SHOWN else ''})"


def add_filters(parser: CommandParser, all_help: str = "all sessions", *, only_lists: bool = False) -> None:
    """Add the filter options. A command that changes sessions refuses a repeated filter instead of dropping one."""
    once = "store" if only_lists else SingleValue
    filters = parser.add_argument_group("filters")
    filters.add_argument(
        "--last", metavar="N", action=once, type=value_parsers.count, help="only the newest N sessions"
    )
    filters.add_argument("--all", action="store_true", help=all_help)
    filters.add_argument(
        "--on",
        metavar="DATE",
        action=once,
        type=date_options.span,
        help="running on this day or in this month: 2026-12-31, 2026-12, yesterday, FROM..TO",
    )
    _add_shared_filters(parser, filters, once)
    filters.add_argument(
        "--search",
        metavar="TEXT",
        action=once,
        help="with this text in the label, a note or the reason for a hold, or at the start of the ID",
    )
    filters.add_argument(
        "--containing", metavar="WORDS", action=once, help="in which `lucid-node search WORDS` finds something"
    )


def add_search_filters(parser: CommandParser) -> None:
    """Add the filters that `search` has. Its own options take the place of the others."""
    _add_shared_filters(parser, parser.add_argument_group("filters"), "store")
    parser.set_defaults(last=None, all=False, on=None, search=None, containing=None)


def _add_shared_filters(
    parser: CommandParser, filters: argparse._ArgumentGroup, once: str | type[argparse.Action]
) -> None:
    filters.add_argument(
        "--since",
        metavar="DATE",
        action=once,
        type=date_options.since,
        help='running at this time or later: 2026-12-31, "2026-12-31 14:30", "7 days"',
    )
    filters.add_argument(
        "--until", metavar="DATE", action=once, type=date_options.until, help="running at this time or earlier"
    )
    filters.add_argument(
        "--longer-than",
        metavar="TIME",
        action=once,
        type=value_parsers.duration,
        help="longer than this, such as 90s, 5m or 1h30m",
    )
    filters.add_argument(
        "--shorter-than", metavar="TIME", action=once, type=value_parsers.duration, help="shorter than this"
    )
    filters.add_argument(
        "--state",
        metavar="STATE",
        type=value_parsers.words_of(*STATES),
        action="extend",
        help=f"in one of these states, separated by commas: {', '.join(STATES)}",
    )
    filters.add_argument("--held", action="store_true", help="on legal hold")
    filters.add_argument(
        "--label", metavar="TEXT", action=once, help="with this text in the label, ignoring case and accents"
    )
    filters.add_argument(
        "--recorder",
        "--workstation",
        metavar="NAME",
        action="append",
        help=f"recorded by the workstation with this name or ID prefix, or by `{THIS}` node; can be repeated",
    )
    filters.add_argument(
        "--guest",
        metavar="NAME",
        action=once,
        help="visited by a guest or device with these whole words in its name, or with this ID prefix",
    )
    date_options.add_time_zone(parser)
