"""Decides, in the owner's place, when the session of a device's visit is over."""

from math import inf
from typing import Final

import trio

from node.access.visiting.endings import RESCUE_OVER, UNANSWERED
from node.access.visiting.reserve import RESCUE_S
from node.sharing.host.desktop import POLICY_S, SharedDesktop
from node.text.console import span

IDLE_WARNING_S: Final = 60


async def wait_for_ending(desktop: SharedDesktop, *, is_rescue: bool) -> str:
    """Return why the session's only guest cannot return to it, once recording on would serve nobody."""
    with trio.move_on_after(RESCUE_S if is_rescue else inf):
        while not (why := _final_refusal(desktop)):
            with trio.move_on_after(POLICY_S if desktop.policy.hours or desktop.policy.visit_s else inf):
                await desktop.wait_changed()
        return why
    return RESCUE_OVER


def _final_refusal(desktop: SharedDesktop) -> str:
    for guest in desktop.guest_list:
        return guest.ending or (UNANSWERED if guest.has_timed_out else desktop.grants.policy_refusal(guest.node))
    return ""


async def end_when_idle(desktop: SharedDesktop, idle_s: int) -> None:
    """Warn a guest who does nothing, and then end the visit. Waiting for admission does not count."""
    while not desktop.guests:
        await desktop.wait_changed()
    node, warning_s = desktop.guests[0].node, min(IDLE_WARNING_S, idle_s / 2)
    desktop.note_activity()
    since = -inf
    while since != desktop.active_at:
        since = desktop.active_at
        await trio.sleep_until(since + idle_s - warning_s)
        if since == desktop.active_at:
            desktop.say(f"This visit ends in {span(1000 * warning_s)} unless you do something.")
            await trio.sleep(warning_s)
    await desktop.end(node, f"this visit has ended, because you did nothing for {span(1000 * idle_s)}: sign in again")
