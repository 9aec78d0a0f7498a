"""The `log` commands: search the administrative log, and export it."""

import argparse
import re
import sys
from pathlib import Path
from typing import Final

from node.admin_log.entries import OUTCOMES, AdminEntry
from node.admin_log.export import export_log
from node.admin_log.search import LogQuery, search_log
from node.commands import date_options
from node.commands.options import SESSION_HELP, CommandParser, not_logged
from node.exits import DONE, UsageError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.text import value_parsers
from node.text.console import Console, format_count, format_time
from node.text.ordinary_text import is_ordinary_line
from pipeline import durable

TERMINAL_ROWS: Final = 50
_CURSOR_FILE_BYTES: Final = 1024


def list_entries(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the matching entries, oldest first."""
    home.check()
    query = LogQuery(args.search, args.session or "", args.outcome or "", args.since or 0, args.until)
    limit = args.last or (TERMINAL_ROWS if console.is_live and not args.all else None)
    page = search_log(home.admin_log, query, limit)
    entries = page["entries"][::-1]
    for entry in entries:
        console.say(_format_entry(entry))
    if not entries:
        console.say("The administrative log has no such entries.")
    elif page["next"] is not None:
        console.say(f"Showing the newest {len(entries)}. Use --all for the rest, or filters such as --since.")
    console.result({"entries": entries, "more": page["next"] is not None})
    return DONE


def _format_entry(entry: AdminEntry) -> str:
    """Format an entry on one line. Values are quoted where they could pass for further details or another line."""
    details = []
    for name, value in entry["details"].items():
        text = " ".join(session[:12] for session in value.split()) if name == "session" else value
        if not is_ordinary_line(text) or re.search(r"\s", text):  # not `repr`, which escapes joiners and new emoji
            text = "'" + re.sub(r"['\\]", r"\\\g<0>", text) + "'"
        details.append(f"{name}={text}")
    what = " ".join([entry["action"], *details])
    return f"{format_time(entry['at'])}  {entry['actor']:<20} {entry['via']:<8} {entry['outcome']:<10} {what}"


def export_entries(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write the entries after a cursor as JSON Lines."""
    if console.as_json and args.out is None:
        raise UsageError("the result of --json would be mixed with the entries: add --out FILE, or leave out --json")
    home.check()
    cursor_file = None if args.cursor_file is None else Path(args.cursor_file)
    after = args.after
    if cursor_file is not None and cursor_file.exists():
        after = read_input(cursor_file, _CURSOR_FILE_BYTES, "cursor file", may_be_empty=True).decode(errors="replace")
    export = export_log(home.admin_log, after.strip())
    if args.out is None:
        sys.stdout.buffer.writelines(export.blocks)
        sys.stdout.buffer.flush()
    else:
        with output(args.out) as out:
            out.writelines(export.blocks)
        console.say(f"Wrote {format_count(export.entries, 'entry', 'entries')} to {args.out}.")
    if cursor_file is not None:  # written last, so that a failure repeats entries instead of losing them
        durable.replace(cursor_file, f"{export.cursor}\n".encode())
    console.result({"entries": export.entries, "cursor": export.cursor, "out": args.out})
    return DONE


def define_log(parser: CommandParser) -> None:
    """Define `lucid-node log`."""
    parser.describe(
        not_logged(list_entries),
        "Lists who watched, exported or changed something through the web UI, the API or the command line, and who "
        f"failed to sign in. A terminal shows the newest {TERMINAL_ROWS} entries; a pipe and `--json` get all of them. "
        "Dates are in UTC. `lucid-node verify log` checks the log's signatures.",
        examples=["lucid-node log", 'lucid-node log --search "ann watch" --since "7 days"'],
    )
    parser.add_argument(
        "--search", metavar="TEXT", default="", help="with all these words in the actor, the action or the details"
    )
    parser.add_argument("--session", metavar="SESSION", help=f"about this session: {SESSION_HELP}")
    parser.add_argument("--outcome", choices=OUTCOMES, help="with this outcome")
    parser.add_argument(
        "--since",
        metavar="DATE",
        type=date_options.since,
        help='at this time or later: 2026-12-31, "2026-12-31 14:30", "7 days"',
    )
    parser.add_argument("--until", metavar="DATE", type=date_options.until, help="at this time or earlier")
    parser.add_argument("--last", metavar="N", type=value_parsers.count, help="only the newest N entries")
    parser.add_argument("--all", action="store_true", help="all entries, even on a terminal")
    parser.add_command("export", "write the log as JSON Lines, for a SIEM or an auditor", _define_export)
    date_options.add_time_zone(parser)


def _define_export(parser: CommandParser) -> None:
    parser.describe(
        not_logged(export_entries),
        "Writes every entry with its hash and signature, so that `lucid-node verify FILE` can check the file anywhere. "
        "Exits with 1 if the cursor's entry is no longer in the log.",
        examples=["lucid-node log export --out log.jsonl", "lucid-node log export --cursor-file siem.cursor"],
    )
    parser.add_argument("--out", metavar="FILE", help="the file to create (default: standard output)")
    start = parser.add_mutually_exclusive_group()
    start.add_argument("--after", metavar="CURSOR", default="", help="start after this entry, given as `seq:hash`")
    start.add_argument(
        "--cursor-file",
        metavar="FILE",
        help="start after the cursor in this file, if it exists, and store the next one",
    )
