"""connect: somebody else's desktop in this machine's browser, by an invitation."""

import argparse
import os
import signal
from contextlib import suppress
from typing import Any

import trio

from node.commands.again import agreeing, agreement_to_use, invited, wait_until_ended
from node.config import Home, display
from node.console import Console
from node.control.client import NoDaemonError, answers, ask, start_hint
from node.exits import DONE, CheckFailedError, UnavailableError, UsageError
from node.input_files import contents
from node.sharing.invitation import TEXT_CHARACTERS_MAX, Invitation, read
from node.sharing.rdp_guest import RdpVisit
from node.sharing.reconnect_grants import GuestAgreement
from node.sharing.viewer import Visit, visit
from node.value_parsers import decoded
from pipeline.session import cause


def connect(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node connect INVITATION`: exit 1 when the desktop's owner lets nobody in, or ends the visit."""
    if (args.invitation is None) is (args.again is None):
        raise UsageError("name an invitation, or come by an agreement with --again: `lucid-node again` lists them")
    given = None if args.invitation is None else _given(args.invitation)
    home.check()
    if not answers(home.path):
        raise UnavailableError(f"the way leads through this home's node, and it does not run: {start_hint(home)}")

    def asked(call: str, facts: dict[str, Any], fd: int | None) -> dict[str, Any]:
        try:
            return ask(home.path, call, facts, fd=fd)
        except NoDaemonError as error:
            raise UnavailableError(str(error)) from error

    kept = None if given else agreement_to_use(args, home)
    invitation = given or invited(args, home, asked, kept)

    async def stay() -> None:
        stop, opens = trio.Event(), args.browser and display() is not None
        async with trio.open_nursery() as nursery:

            async def signals() -> None:
                with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as received:
                    async for _ in received:
                        stop.set()

            nursery.start_soon(signals)
            one = (RdpVisit if args.rdp else Visit)(asked, invitation, told, agreeing(home, asked, invitation))
            one.name = args.name or ""
            if kept is not None:
                nursery.start_soon(_leave_when_ended, home, kept.agreement, one)
            await visit(one, browser=opens and not args.rdp, stop=stop)
            nursery.cancel_scope.cancel()

    def told(sentence: str, url: str = "") -> None:
        console.say(sentence)
        if url:
            console.result({"url": url, "session": invitation.session, "node": invitation.host})
        elif console.as_json and args.rdp:  # there is no page to show the policy, the question and the phrase
            console.warn(sentence)

    try:
        trio.run(stay)
    except* (CheckFailedError, UnavailableError) as group:
        raise cause(group) from None
    return DONE


async def _leave_when_ended(home: Home, agreement: GuestAgreement, current: Visit) -> None:
    reason = await wait_until_ended(home, agreement)
    current.refusal = current.refusal or reason
    current.ended.set()


def _given(text: str) -> Invitation:
    """The invitation in a text, or in the file of that name."""
    if os.path.isfile(text):
        data = contents(text, 2 * TEXT_CHARACTERS_MAX, "invitation")
        with suppress(ValueError):  # it is no text, and no invitation
            text = decoded(data)
    return read(text)
