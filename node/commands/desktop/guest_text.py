"""What both `share` and `shares` print about links and guests."""

from functools import partial
from typing import Final

from node.commands.qr import render_qr
from node.console import Console, span

STATES: Final = {
    "invited": "has not agreed to the recording",
    "waiting": "waits for you to admit them",
    "admitted": "admitted",
    "away": "away, can return",
    "ended": "ended",
}
"""The words for each `GuestState`."""


def print_invitation(console: Console, text: str, *, is_link: bool, watches: bool, lasts_ms: float) -> None:
    """Print a link or an invitation with its QR code."""
    guest = f"one {'view-only ' if watches else ''}guest"
    console.draw(partial(render_qr, text if is_link else text.upper()))
    if is_link:
        console.say(f"Link for {guest}, to be opened in Tor Browser within {span(lasts_ms)}:", "", f"  {text}", "")
    else:
        console.say(f"Invitation for {guest}, valid for {span(lasts_ms)}:", "", f"  lucid-node connect {text}", "")


def format_code_question(text: str, code: str) -> str:
    """Ask the owner to confirm a grant with a code that no guest can have typed."""
    return f"{text} Guests' input is blocked. Type {code} to confirm, or press Enter to cancel."
