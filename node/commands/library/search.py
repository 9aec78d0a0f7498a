"""The `search` command: find text in all sessions, and manage the search index."""

import argparse
from collections.abc import Iterator
from contextlib import suppress

from node.commands.library.session_filters import add_search_filters, has_filters, read_filters, warn_of_omissions
from node.commands.options import SESSION_HELP, CommandParser, logged
from node.control.client import ask
from node.exits import DONE, UNAVAILABLE, CommandError, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.search.calls import (
    KINDS,
    PAGE,
    SEARCH_INDEXING,
    SearchArguments,
    SearchHit,
    SearchIndexStatus,
    SearchResults,
)
from node.search.languages import ocr_state, packages
from node.search.selecting import search_selection, select_sessions
from node.sessions.local_fallback import NodeCaller
from node.text import value_parsers
from node.text.console import Console, clock, format_count, format_time
from pipeline.system_packages import install_command


def search(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Search, or carry out one of the options that manage the index."""
    home.check()
    if args.action is None:
        return _search(args, home, console)
    if args.words:
        raise UsageError(f"--{args.action} manages the index and does not search: leave out the words or the option")
    if args.action in {"on", "off"}:
        return _switch(home, console, enabled=args.action == "on")
    return _index(args, home, console)


def _search(args: argparse.Namespace, home: Home, console: Console) -> int:
    query = " ".join(args.words)
    if args.words and not query.strip():
        raise UsageError("the search text is empty: give one or more words")
    arguments = SearchArguments(
        query=query, content=True, kind=args.kind or "", session=args.session or "", limit=args.limit, after=args.after
    )
    wanted, caller = read_filters(args), NodeCaller(home, args.passphrase_file)
    results = search_selection(home, wanted, arguments, caller)
    if has_filters(args) and (wanted.guest or not results["sessions"]):
        listed = select_sessions(home, wanted, caller)
        warn_of_omissions(home, wanted, listed, console)
        if not listed.rows:
            console.warn("no session matches the filters: `lucid-node sessions` lists all")
    if query:
        for line in _result_lines(results, PeerNames(home.names), is_one_session=bool(args.session)):
            console.say(line)
    for line in _status_lines(results["index"], always=not query):
        console.say(line)
    if is_incomplete := results.get("incomplete"):  # the daemon may be of an earlier release
        console.warn("the result is incomplete, because a part of the search index cannot be read")
    console.result(results)
    return UNAVAILABLE if is_incomplete else DONE


def _result_lines(results: SearchResults, names: PeerNames, *, is_one_session: bool) -> Iterator[str]:
    for session in results["sessions"]:
        short = session["session"][:12]
        started = "" if session["started"] is None else format_time(session["started"])
        device = f"[device {session['device']}] " if "device" in session else ""
        yield f"{short}  {started}  {device}{session['label']}".rstrip()
        for hit in session["hits"]:
            position = "" if hit["second"] is None else clock(hit["second"])
            first, *rest = f"{hit['snippet']} {'' if device else _guest(hit, names)}".strip().split("\n")
            yield f"  {position:>8}  {hit['kind']:<11}  {first}"
            yield from (" " * 25 + line for line in rest)
        if session["more"] and not is_one_session:
            yield f"  This session has more hits: add --session {short}"
    if not results["sessions"]:
        yield "Nothing was found."
    if results["next"]:
        yield f"There are more results: add --after {results['next']}"
    if any(hit["kind"] == "screen" for session in results["sessions"] for hit in session["hits"]):
        yield "On-screen text is read by OCR and can be wrong. Only the recording is proof."


def _guest(hit: SearchHit, names: PeerNames) -> str:
    if hit["guest"] is None:
        return ""
    given = f', unverified name "{hit["guest_name"]}"' if hit["guest_name"] else ""
    return f"[guest {names.title(hit['guest'])}{given}]"


def _status_lines(status: SearchIndexStatus, *, always: bool) -> Iterator[str]:
    if not status["enabled"]:
        yield f"The content of {format_count(status['unindexed'], 'session')} is not searched: the index is off."
        yield "To turn it on: lucid-node search --on"
        return
    if always:
        yield f"The search index is on and covers {format_count(status['indexed'], 'session')}."
    if always and (languages := status.get("languages")):  # the daemon may be of an earlier release
        yield f"On-screen text is read in these languages: {', '.join(languages)}."
    if (missing := status.get("missing_languages")) and not status["ocr_problem"]:
        yield f"To read the language of your locale too: sudo {install_command(packages(missing))}"
    if status["unindexed"]:
        yield f"{format_count(status['unindexed'], 'session is', 'sessions are')} not fully indexed yet:"
    if status["open"]:
        yield f"  {status['open']:,} not closed: a session is indexed after it ends"
    if status["waiting"]:
        how = status["ocr_problem"] or "a running node indexes them, and so does `lucid-node search --index`"
        yield f"  {status['waiting']:,} waiting: {how}"
    elif status["ocr_problem"]:
        yield f"On-screen text cannot be indexed, because {status['ocr_problem']}"
    for failure in status["failures"]:
        yield f"  {failure['sessions']:,} failed, such as {failure['newest'][:12]}: {failure['reason']}"


def _switch(home: Home, console: Console, *, enabled: bool) -> int:
    from node.search.index_switch import switch_index

    languages = home.config().search_languages
    switch_index(home, enabled=enabled)
    with suppress(CommandError):  # a daemon also notices the setting by itself, and none may be running
        ask(home.path, SEARCH_INDEXING)
    problem = ocr_state(languages).problem if enabled else ""
    if enabled:
        console.say("The search index is on. It is encrypted, and can contain anything that was typed in view.")
        console.say("A running node indexes closed sessions in the background. To do it now: lucid-node search --index")
    else:
        console.say("The search index is off and has been removed.")
    if problem:
        console.warn(f"on-screen text will not be indexed, because {problem}")
    console.result({"enabled": enabled, "ocr_problem": problem})
    return DONE


def _index(args: argparse.Namespace, home: Home, console: Console) -> int:
    from node.commands.desktop.recover import run_guarded
    from node.search.indexer import SearchIndexer
    from node.wallet.passphrases import unlock

    if not home.config().search_index:
        raise UsageError("the search index is off: turn it on with `lucid-node search --on`")
    progress = console.progress("search")
    indexer = SearchIndexer(home, unlock(home, args.passphrase_file), progress.show)

    async def run() -> int:
        try:
            outcome = await indexer.run(rebuild=args.action == "rebuild")
        finally:
            progress.end()
        console.say(f"Indexed {format_count(outcome.indexed, 'session')}.")
        for problem in outcome.problems:
            console.warn(problem)
        console.result(outcome._asdict())
        return UNAVAILABLE if outcome.problems else DONE

    return run_guarded(run)


def define_search(parser: CommandParser) -> None:
    """Define `lucid-node search`."""
    parser.describe(
        logged(search),
        "Finds the places that contain all the words, ignoring case and accents. A word also matches a part of a "
        "longer one, and words in double quotation marks match as a phrase. The newest sessions come first. Without "
        "words, the command shows the state of the index.",
        "Labels, notes, holds and bookmarks are always searched. Guests, files, applications, window titles, chat "
        "and on-screen text need the search index, which is off until you turn it on. It can contain anything that "
        "was typed in view. It is encrypted, is deleted with its session, and is not proof.",
        examples=[
            "lucid-node search invoice 4711",
            "lucid-node search '\"final notice\"' --since 2026-12-01",
            "lucid-node search invoice --recorder ann",
            "lucid-node search --kind file setup.exe",
            "lucid-node search --on",
            "lucid-node search --index",
        ],
    )
    parser.add_argument("words", metavar="WORD", nargs="*", help="a word to find; put -- before one that starts with -")
    parser.add_argument("--kind", metavar="KIND", choices=KINDS, help=f"find only one kind of hit: {', '.join(KINDS)}")
    parser.keep_abbreviations("--session")
    parser.add_argument("--session", metavar="SESSION", help=f"list all hits in this session: {SESSION_HELP}")
    parser.add_argument(
        "--limit",
        metavar="N",
        type=value_parsers.count,
        default=PAGE,
        help=f"show this many sessions or, with --session, this many hits (default: {PAGE})",
    )
    parser.add_argument("--after", metavar="CURSOR", default="", help="show the next page, as the previous one says")
    actions = parser.add_argument_group("managing the index").add_mutually_exclusive_group()
    for action, text in {
        "on": "turn the index on",
        "off": "turn the index off and remove it",
        "index": "index the closed sessions now, resuming an interrupted run; exit with 3 if one cannot be indexed",
        "rebuild": "remove the index and build it again",
    }.items():
        actions.add_argument(f"--{action}", dest="action", action="store_const", const=action, help=text)
    add_search_filters(parser)
    parser.keep_abbreviations("--since", "--limit", "--rebuild", "--help", "--home")
