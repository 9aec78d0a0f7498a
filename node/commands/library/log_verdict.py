"""The output of `verify` for the administrative log, or for an export of it."""

from node.admin_log.files import LogPosition
from node.admin_log.verification import AdminLogVerdict
from node.commands.library.visit_files import headline
from node.proofs.verify import LogVerification, VerifyRequest
from node.text.console import Console, format_count, format_time, span


def print_log_verdict(request: VerifyRequest, result: LogVerification, console: Console) -> None:
    """Print the verdict on a log, as text or JSON."""
    verdict = result.verdict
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
        failure = None if result.ok else "--require signer is not met"
        for line in headline(request, bytes.fromhex(verdict.signer), is_trusted=result.is_trusted, failure=failure):
            console.say(line)
        _print_details(verdict, console)
        if not result.ok:
            console.say("Required: a signature by the key in --signer that covers every entry.")
    console.result(
        {
            "kind": "log",
            "valid": result.valid,
            "entries": verdict.entries,
            "first": None if verdict.first is None else verdict.first["seq"],
            "cursor": LogPosition.of(verdict.last).cursor,
            "signer": verdict.signer,
            "signer_trusted": result.is_trusted,
            "unsigned": verdict.unsigned,
            "longest_unsigned_ms": verdict.longest_unsigned_ms,
            "faults": verdict.faults,
            "fault_count": verdict.fault_count,
            "ok": result.ok,
        }
    )


def _print_details(verdict: AdminLogVerdict, console: Console) -> None:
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
