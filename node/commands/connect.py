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
from node.control.client import NoDaemon, answers, ask, start_hint
from node.exits import DONE, Refuted, Unavailable, Usage
from node.hosting.agreements import GuestAgreement
from node.hosting.invitation import TEXT_CHARACTERS_MAX, Invitation, read
from node.hosting.rdp_visit import RdpVisit
from node.hosting.viewer import Visit, visit
from node.input import contents
from node.parsing import decoded
from pipeline.session import cause


def connect(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node connect INVITATION`: exit 1 when the desktop's owner lets nobody in, or ends the visit."""
    if (args.invitation is None) is (args.again is None):
        raise Usage("name an invitation, or come by an agreement with --again: `lucid-node again` lists them")
    given = None if args.invitation is None else _given(args.invitation)
    home.check()
    if not answers(home.path):
        raise Unavailable(f"the way leads through this home's node, and it does not run: {start_hint(home)}")

    def asked(call: str, facts: dict[str, Any], fd: int | None) -> dict[str, Any]:
        try:
            return ask(home.path, call, facts, fd=fd)
        except NoDaemon as error:
            raise Unavailable(str(error)) from error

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
    except* (Refuted, Unavailable) as group:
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
