"""The administrative log, or an export of it, as the argument of `verify`."""

import argparse
import os
from typing import TYPE_CHECKING, Final

from node.commands.visit_files import headline
from node.config import Home
from node.console import Console, format_count, format_time, span
from node.exits import DONE, NO, UnavailableError, UsageError
from node.input_files import open_input

if TYPE_CHECKING:
    from node.admin_log.verification import AdminLogVerdict

OWN_LOG: Final = "log"
_PROBE_BYTES: Final = 64 << 10


def names_admin_log(name: str) -> bool:
    """Return whether an argument is the word `log`, or names a file that starts like an export of a log."""
    if name == OWN_LOG or not os.path.isfile(name):
        return name == OWN_LOG
    with open_input(name, "file") as file:
        start = file.read(_PROBE_BYTES)
    return start.removeprefix(b"\xef\xbb\xbf").startswith(b"{") and b'"actor"' in start and b'"seq"' in start


def run_verify_log(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Verify a log. Exit with 0 if it is intact, has a signature and meets --require, else with 1."""
    from node.admin_log.files import LogPosition

    if args.seen or args.network or args.checkpoint or args.from_network or {*args.require} - {"signer"}:
        raise UsageError("an administrative log has no chunks or anchors: use only --signer and --require signer")
    verdict = _verify(args.what, home)
    is_valid = not verdict.fault_count and verdict.signer is not None
    is_trusted = args.signer is not None and verdict.signer == args.signer.lower()
    is_met = not args.require or (is_trusted and not verdict.unsigned)
    if verdict.fault_count:
        console.say(f"NOT VALID: {format_count(verdict.fault_count, 'fault')}")
        for fault in verdict.faults:
            console.say(f"  {fault}")
        if unlisted := verdict.fault_count - len(verdict.faults):
            console.say(f"  and {unlisted:,} more")
    elif verdict.signer is None:
        console.say("NOT SIGNED: no entry has a signature, so anyone could have written them all.")
        console.say("  A node signs its log while it runs, and after each logged command that unlocks its keys.")
    else:
        for line in headline(args, is_trusted=is_trusted, failure=None if is_met else "--require signer is not met"):
            console.say(line)
        _print_verdict(verdict, console)
        if not is_met:
            console.say("Required: a signature by the key in --signer that covers every entry.")
    console.result(
        {
            "kind": "log",
            "valid": is_valid,
            "entries": verdict.entries,
            "first": None if verdict.first is None else verdict.first["seq"],
            "cursor": LogPosition.of(verdict.last).cursor,
            "signer": verdict.signer,
            "signer_trusted": is_trusted,
            "unsigned": verdict.unsigned,
            "longest_unsigned_ms": verdict.longest_unsigned_ms,
            "faults": verdict.faults,
            "fault_count": verdict.fault_count,
            "ok": is_valid and is_met,
        }
    )
    return DONE if is_valid and is_met else NO


def _verify(name: str, home: Home) -> "AdminLogVerdict":
    from node.admin_log.verification import verify_folder, verify_lines

    if name != OWN_LOG:
        with open_input(name, "file") as file:
            return verify_lines(file)
    home.check()
    verdict = verify_folder(home.admin_log, home.node_id)
    if not verdict.entries and not verdict.fault_count:
        raise UnavailableError(f"{home.admin_log} has no entries: either nothing was logged yet, or it was deleted")
    return verdict


def _print_verdict(verdict: "AdminLogVerdict", console: Console) -> None:
    first, last = verdict.first, verdict.last
    assert first is not None
    assert last is not None
    console.say(f"  log      entries {first['seq']:,} to {last['seq']:,}")
    console.say(f"  signer   {verdict.signer}")
    console.say(f"  time     {format_time(first['at'])} to {format_time(last['at'])}, by the node's own clock")
    console.say(f"  signed   each entry within {span(verdict.longest_unsigned_ms)}")
    if verdict.unsigned:
        console.say(
            f"  UNSIGNED the last {format_count(verdict.unsigned, 'entry', 'entries')}, which prove nothing yet"
        )
    console.say("  proven: no signed entry was changed, removed or reordered without the signer's key")
    console.say("  not proven: that no later entries existed, or that the signer logged everything")
