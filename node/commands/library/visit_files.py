"""The output of `verify` for a visit file: a guest's copy of what the owner of a desktop sent."""

from collections.abc import Iterator, Sequence
from itertools import zip_longest

from node.proofs.verify import VerifyRequest, VisitVerification
from node.text.console import Console, shell_word, size
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.visit_verdict import ChatLine, VisitVerdict, format_utc


def print_visit_verdict(request: VerifyRequest, result: VisitVerification, console: Console) -> None:
    """Print the verdict on a visit file, as text or JSON."""
    verdict = result.verdict
    if verdict.fault is not None and verdict.fault.part == "packaging":
        console.say(f"NOT CHECKED: {request.name}: {verdict.fault.reason}.")
    elif verdict.fault is not None:
        console.say(f"NOT VALID: {request.name} is not a visit file, or it was changed, converted or cut off.")
        console.say(f"  {verdict.fault.part}: {verdict.fault.reason}")
        if verdict.valid_start:
            console.say(f"Its first {verdict.valid_start:,} bytes are signed and unchanged. To keep only those, run:")
            name, copy = shell_word(request.name), shell_word(f"{request.name}.signed.mp4")
            console.say(f"  head -c {verdict.valid_start} < {name} > {copy}")
    else:
        assert verdict.statement is not None
        failure = None if result.ok else "--require signer is not met"
        for line in headline(request, verdict.statement.owner, is_trusted=result.is_trusted, failure=failure):
            console.say(line)
        _print_details(verdict, result.not_proven, console)
        if not result.ok:
            console.say("Required: a trusted signer. Either --signer is missing, or it names another key.")
    console.result(
        {
            **verdict.to_json(),
            "signer_trusted": result.is_trusted,
            "not_proven": result.not_proven,
            "required": "signer" if request.require else None,
            "ok": result.ok,
        }
    )


def headline(request: VerifyRequest, signer: bytes, *, is_trusted: bool, failure: str | None) -> Iterator[str]:
    """Yield the first lines of the verdict on an intact session, bundle or visit file, with the worst news first."""
    if failure is not None:
        yield f"NOT ACCEPTED: {failure}."
    if is_trusted:
        yield "Intact, and signed by the key that you trust."
    elif request.signer is None:
        yield (
            f"Intact. The signer was not checked: their fingerprint is {fingerprint(signer)}. "
            "Ask the owner for theirs, and give it with --signer."
        )
    else:
        yield "DIFFERENT SIGNER: intact, but NOT signed by the key that you gave with --signer."
        yield f"The signer's fingerprint is {fingerprint(signer)}, but you gave {request.signer}."
        if (group := _only_different_group(fingerprint(signer), request.signer)) is not None:
            yield f"Only group {group} differs, which is probably a typing error: ask the owner to read it again."
        if "signer" not in request.require:
            yield "This alone does not change the exit code: add --require signer to exit with 1."


def _only_different_group(actual: str, given: str) -> int | None:
    pairs = enumerate(zip_longest(actual.split(), given.split()), 1)
    different = [number for number, (one, other) in pairs if one != other]
    return different[0] if len(different) == 1 else None


def _print_details(verdict: VisitVerdict, not_proven: Sequence[str], console: Console) -> None:
    statement = verdict.statement
    assert statement is not None
    console.say(f"  visit    a guest's copy of what the owner sent, {size(verdict.size)} checked")
    console.say(f"  session  {statement.session.hex()}")
    console.say(f"  signer   {statement.owner.hex()}, the desktop's owner")
    console.say(f"  guest    {statement.guest.hex()}, by {'link' if statement.by_link else 'node'}")
    for note in verdict.notes:
        console.say(f"  noted: {note}")
    for line in verdict.chat:
        console.say(f"  chat     {_describe_chat(line)}")
    for shown in verdict.proven:
        console.say(f"  proven: {shown}")
    for missing in not_proven:
        console.say(f"  not proven: {missing}")


def _describe_chat(line: ChatLine) -> str:
    """Format a chat line. The quotes keep a name from passing for a message."""
    sender = "owner" if line.sender == "owner" else f"guest {line.sender[:12]}"
    name = f" ({line.name!r})" if line.name else ""
    return f"{format_utc(line.at)} {sender}{name}: {line.text!r}"
