"""Warns the guests of a virtual desktop before a time limit closes its programs."""

from collections.abc import Callable
from math import inf
from typing import Final

import trio

from consensus.ids import Millis
from node.sharing.host.desktop import SharedDesktop
from node.text.console import span

WARNINGS_MS: Final = (300_000, 60_000)
_CHECK_S: Final = 5.0


async def warn_before_closing(desktop: SharedDesktop, closes_at: Callable[[], float], *, is_application: bool) -> None:
    """Warn five minutes and one minute ahead, until cancelled. `closes_at` returns the current limit in Unix ms.

    A desktop's only application also ends when the policy has shut out everyone who works in it.
    """
    warned = inf

    def is_closed_in(lead_ms: int) -> bool:
        then = Millis(desktop.now() + lead_ms)
        refusals = (desktop.grants.policy_refusal(guest.node, then) for guest in desktop.guests if not guest.watches)
        return then >= closes_at() or (is_application and all(refusals))

    while True:
        await trio.sleep(_CHECK_S)
        if desktop.has_working_guest():
            lead_ms = min(filter(is_closed_in, WARNINGS_MS), default=inf)
            if lead_ms < warned:
                warning = f"Save your work: this desktop closes within {span(lead_ms)}, and its programs with it."
                desktop.say(warning, is_notice=True)
            warned = lead_ms
