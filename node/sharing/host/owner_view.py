"""Shows a session's state on the owner's desktop, and executes the commands that the owner clicks there."""

from collections.abc import Callable
from functools import partial
from math import inf
from typing import Final

import trio

from consensus.ids import NodeId
from node.exits import CommandError
from node.sharing.connections.confirmations import ANSWER_S, DRAIN_S
from node.sharing.connections.guests import Guest
from node.sharing.host.host_commands import HostCommand, HostCommandHandler
from node.sharing.indicator import Decision, DesktopView, GuestView, OwnerDesktop, Question
from node.sharing.indicator.view import CONFIRMATION, REQUEST
from pipeline.proofs.rights import CONTROL, Right

NO_INDICATOR: Final = "This desktop shows no indicator, so notifications tell you when a guest joins, leaves or writes."


class OwnerView:
    """The indicator, the notifications and the hotkey of one session.

    With `blocks_input`, guests have no input while a request is shown, so that only the owner can press its buttons.
    With `stays`, the indicator is shown even while no guest is connected.
    """

    def __init__(
        self,
        orders: HostCommandHandler,
        display: str,
        say: Callable[[str], None],
        warn: Callable[[str], None],
        *,
        blocks_input: bool = False,
        stays: bool = False,
    ) -> None:
        self._orders = orders
        self._shared = orders.desktop
        self._say = say
        self._send, self._clicked = trio.open_memory_channel[HostCommand](inf)
        self._blocks_input = blocks_input
        self._stays = stays
        self._unanswered = set[tuple[NodeId, Right]]()
        """The open requests that have blocked guests' input for too long, and are no longer shown."""
        self._chosen: tuple[Right, ...] = ()
        self._chosen_at = 0
        """The requested right that a confirmation is about, and that confirmation's number."""
        stop, revoke = (partial(self._send.send_nowait, HostCommand(word)) for word in ("stop", "deny"))
        self._desktop = OwnerDesktop(display, stop, revoke, self._answer, warn)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Keep the owner's on-screen controls in step with the session until cancelled."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._desktop.run)
            if self._desktop.hotkey:
                self._say(f"{self._desktop.hotkey} revokes all rights at once.")
            if not self._desktop.has_indicator:
                self._say(NO_INDICATOR)
            nursery.start_soon(self._announce_guests)
            nursery.start_soon(self._execute_clicks)
            with self._shared.chat.listen(self._announce_chat):
                task_status.started()
                while True:
                    if self._blocks_input and (request := self._request()):
                        await self._prompt(request)
                    else:
                        self._desktop.show(self.view())
                        await self._shared.changed.wait()

    async def _announce_guests(self) -> None:
        """Announce the guests who connect and disconnect, until cancelled."""
        before = dict[NodeId, Guest]()
        while True:
            now = {guest.node: guest for guest in self._shared.guests}
            news = [f"{guest.title} has connected." for node, guest in now.items() if node not in before]
            news += [f"{guest.title} has disconnected." for node, guest in before.items() if node not in now]
            if news:
                self._desktop.announce("guests", " ".join(news))
            before = now
            await self._shared.changed.wait()

    def _announce_chat(self, guest: Guest, text: str) -> None:
        self._desktop.announce("chat", f"{guest.title} writes: {text}")

    async def _prompt(self, request: tuple[NodeId, Right]) -> None:
        """Show a request, with guests' input blocked, until it is answered or has waited too long."""
        self._desktop.show(self.view()._replace(question=None))
        self._shared.set_prompting(is_prompting=True)
        await self._shared.release()
        await trio.sleep(DRAIN_S)
        with trio.move_on_after(ANSWER_S) as waiting:
            while self._request() == request:
                self._desktop.show(self.view())
                await self._shared.changed.wait()
        if waiting.cancelled_caught:
            self._unanswered.add(request)
        self._desktop.show(self.view()._replace(question=None))
        self._shared.set_prompting(is_prompting=False)

    def view(self) -> DesktopView:
        """Return the session's current state, as the on-screen indicator shows it."""
        grants = self._shared.grants
        rights = grants.labels()
        guests = tuple(
            GuestView(guest.name, guest.node.hex()[:12], () if guest.watches else rights, guest.watches)
            for guest in self._shared.guests
        )
        note = (
            "paused"
            if grants.is_paused
            else "no video"
            if grants.missing
            else "input blocked" * bool(grants.suspension)
        )
        return DesktopView(guests, self._question()[0], note, stays=self._stays)

    def _question(self) -> tuple[Question | None, tuple[Right, ...]]:
        """Return the open confirmation, or else the oldest request and the right that it is for."""
        if (pending := self._orders.confirmations.pending) is not None:
            return Question(pending.number, f"Confirm: {pending.text}", CONFIRMATION), ()
        if (request := self._request()) is None:
            return None, ()
        node, right = request
        guest = next(guest for guest in self._shared.guests if guest.node == node)
        text = f"{guest.title} asks for: {right}. Allow it?"
        key = -self._shared.grants.asked[request]
        return Question(key, text, REQUEST, blocks_input=self._blocks_input), (right,)

    def _request(self) -> tuple[NodeId, Right] | None:
        """Return the oldest request to show. A confirmation hides all of them.

        So does a gap or a pause if requests block input: a lock takes a notification off the screen without closing it.
        """
        grants = self._shared.grants
        is_hidden = grants.is_confirming or (self._blocks_input and (grants.missing or grants.is_paused))
        self._unanswered &= grants.asked.keys()
        waiting = (request for request in grants.asked if request not in self._unanswered)
        return None if is_hidden else next(waiting, None)

    def _answer(self, key: int | bytes, decision: Decision) -> None:
        question, rights = self._question()
        pending = self._orders.confirmations.pending
        if question is None or question.key != key:
            return
        if pending is not None:
            refusal = HostCommand("deny", self._chosen) if self._chosen_at == pending.number else HostCommand("cancel")
            order = refusal if decision == "deny" else HostCommand("confirm", code=pending.code)
        elif decision == "deny":
            order = HostCommand("deny", rights)
        else:
            could_be_a_guest = not self._blocks_input and not CONTROL.isdisjoint(self._shared.allowed)
            order = HostCommand("allow", rights, once=decision == "once", interactive=could_be_a_guest)
        self._send.send_nowait(order)

    async def _execute_clicks(self) -> None:
        async for order in self._clicked:
            try:
                if "confirmation" in await self._orders.execute(order) and self._orders.confirmations.pending:
                    self._chosen, self._chosen_at = order.rights, self._orders.confirmations.pending.number
            except CommandError as error:
                self._say(f"Failed: {error}.")
