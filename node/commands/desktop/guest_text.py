"""What both `share` and `shares` print about links and guests."""

from functools import partial
from typing import Final

from node.commands.qr import render_qr
from node.text.console import Console, span
from node.tor.reachability import AddressState

STATES: Final = {
    "invited": "has not agreed to the recording",
    "waiting": "waits for you to admit them",
    "admitted": "admitted",
    "away": "away, can return",
    "ended": "ended",
}
"""The words for each `GuestState`."""
LINES_BELOW_QR: Final = 10
"""Room for the link and for what `share` prints before a guest arrives."""


def _fitting_qr(text: str, columns: int, *, height: int) -> str | None:
    """Render a QR code unless its top would scroll out of the window, where no camera can read it."""
    code = render_qr(text, columns)
    if code and (lines := code.count("\n") + 1 + LINES_BELOW_QR) > height:
        return f"For a QR code, run `lucid-node shares link` in a window of at least {lines} lines."
    return code


def print_invitation(console: Console, text: str, *, is_link: bool, watches: bool, lasts_ms: float) -> None:
    """Print a link or an invitation with its QR code."""
    guest = f"one {'view-only ' if watches else ''}guest"
    console.draw(partial(_fitting_qr, text if is_link else text.upper(), height=console.window.lines))
    if is_link:
        console.say(f"Link for {guest}, to be opened in Tor Browser within {span(lasts_ms)}:", "", f"  {text}", "")
    else:
        console.say(f"Invitation for {guest}, valid for {span(lasts_ms)}:", "", f"  lucid-node connect {text}", "")


def format_code_question(text: str, code: str) -> str:
    """Ask the owner to confirm a grant with a code that no guest can have typed."""
    return f"{text} Guests' input is blocked. Type {code} to confirm, or press Enter to cancel."


def describe_link(state: str, problem: str) -> str:
    """Say whether guests can open the session's links."""
    if state == AddressState.UNREACHABLE:
        return f"The link is not reachable: {problem}. Lucid keeps trying, and the recording continues."
    sentence = "The link is reachable now" if state == AddressState.REACHABLE else "The link is not reachable yet"
    return f"{sentence} ({problem})." if problem else f"{sentence}."
