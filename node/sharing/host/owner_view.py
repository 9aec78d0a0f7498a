"""Shows a session's state on the owner's desktop, and executes the commands that the owner clicks there."""

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from math import inf
from typing import Final

import trio

from consensus.ids import NodeId
from node.exits import CommandError
from node.sharing.connections.confirmations import DRAIN_S
from node.sharing.connections.guest_list import GuestState, ListedGuest
from node.sharing.connections.guest_rights import Level
from node.sharing.connections.guests import Guest
from node.sharing.host.host_commands import HostCommand, HostCommandHandler
from node.sharing.host.link_offer import LinkOffer
from node.sharing.indicator import Decision, DesktopView, GuestView, OwnerDesktop, Question
from node.sharing.indicator.view import (
    ADMISSION,
    CONFIRMATION,
    REPLY_BY_COMMAND,
    REQUEST,
    ChatView,
    Pointer,
    SharedArea,
    Shortcut,
)
from node.tor.reachability import AddressState
from pipeline.proofs.rights import CONTROL, Right

ANSWER_S: Final = 60.0
"""How long a question may block the input of all guests. It stays open at the terminal afterwards."""
_ELSEWHERE: Final = "`lucid-node shares` and the web UI can also admit guests and end the session."
NO_INDICATOR: Final = (
    "This desktop shows no indicator, so notifications tell you when a guest joins, leaves or writes, "
    f"and their buttons admit or refuse a guest who waits. {_ELSEWHERE}"
)
NO_DISPLAY: Final = f"There is no indicator, because neither DISPLAY nor WAYLAND_DISPLAY is set. {_ELSEWHERE}"
NO_MARKERS: Final = "This desktop cannot show where a guest points: ask them to describe the place."
REUSED: Final = "Someone tried a link that was already used. If that was your guest, someone else has their link."
UNREACHABLE: Final = "The link is not reachable, so guests cannot join or return. Lucid keeps trying."
"""It leaves out the cause, which may name paths or bridges, because guests can see the indicator."""
REACHABLE: Final = "The link is reachable now."
REPLY_IN_WEB_UI: Final = "To reply, choose Lucid in the application menu."
STARTS_WITH_GUEST: Final = "The recording starts when you admit a guest. First close what they should not see."
CHAT_SHOWN: Final = 3
POINTER_S: Final = 0.03
"""The least time between two moves of the markers."""
_STATES: Final = {GuestState.INVITED: "has not agreed yet", GuestState.WAITING: "waiting", GuestState.AWAY: "away"}

_Subject = tuple[NodeId, Right | None]
"""What a question is about: a guest's request for a right, or without one the guest's admission."""


def _called(guest: Guest | ListedGuest) -> str:
    """Name a guest for someone who may be listening, to whom an ID at the start says nothing."""
    short = guest.node.hex()[:12]
    return f"“{guest.name}” (unverified, {short})" if guest.name else short


class OwnerView:
    """The indicator, the notifications, the markers and the hotkey of one session.

    With `blocks_input`, guests have no input while a question is shown, so that only the owner can press its buttons.
    Otherwise an answer that a guest could have pressed needs a confirmation, during which they have no input.
    With `stays`, the indicator is shown even while there is no guest. `area` is None if guests see another display.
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
        area: SharedArea | None = None,
        offer: LinkOffer | None = None,
    ) -> None:
        self._orders = orders
        self._shared = orders.desktop
        self._say = say
        self._send, self._clicked = trio.open_memory_channel[Callable[[], Awaitable[object]]](inf)
        self._blocks_input = blocks_input
        self._stays = stays
        self._area = area
        self._offer = offer
        self._unanswered = set[_Subject]()
        """The open questions that have blocked guests' input for too long, and are no longer shown."""
        self._blocking: _Subject | None = None
        """The question for which guests' input is blocked and has drained."""
        self._declining = dict[int, HostCommand]()
        """What cancelling a confirmation means, by its number, if that confirmation is about a request."""
        stop, revoke = (partial(self._submit, HostCommand(word)) for word in ("stop", "deny"))
        shortcuts: dict[Shortcut, Callable[[], None]] = {
            "copy": partial(self._send.send_nowait, offer.copy) if offer else lambda: None,
            "record": partial(self._submit, HostCommand("record")),
            "reply": lambda: self._submit(HostCommand("reply", interactive=self._shared.grants.someone_has_control)),
            "dismiss": self._shared.dismiss_chat,
        }
        self._desktop = OwnerDesktop(display, stop, revoke, self._answer, warn, shortcuts=shortcuts, area=area)

    @property
    def has_indicator(self) -> bool:
        """Whether the desktop shows the indicator. It is known once `run` has started."""
        return self._desktop.has_indicator

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Keep the owner's on-screen controls in step with the session until cancelled."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._desktop.run)
            if self._desktop.hotkey:
                self._say(f"{self._desktop.hotkey} revokes all rights at once.")
            if not self._desktop.has_indicator:
                self._say(NO_INDICATOR)
            nursery.start_soon(self._announce_changes)
            nursery.start_soon(self._announce_outages)
            nursery.start_soon(self._execute_clicks)
            nursery.start_soon(self._follow_pointers)
            nursery.start_soon(self._orders.attention.follow, self._desktop.note_page_focus)
            with self._shared.chat.listen(self._announce_chat):
                task_status.started()
                while True:
                    if subject := self._subject_to_block_for():
                        await self._prompt(subject)
                    else:
                        self._desktop.show(self.view())
                        await self._shared.changed.wait()

    # ------------------------------------------------------------------ news and pointers

    async def _announce_changes(self) -> None:
        """Announce the recording, who comes and goes, second uses of links, and the offered link, until cancelled."""
        before, reused, offered = dict[NodeId, Guest](), 0, ""
        was_waiting = True
        while True:
            now = {guest.node: guest for guest in self._shared.guests}
            news = [f"{_called(guest)} has connected." for node, guest in now.items() if node not in before]
            news += [f"{_called(guest)} has disconnected." for node, guest in before.items() if node not in now]
            if news:
                self._desktop.announce("guests", " ".join(news))
            if was_waiting and not self._orders.awaits_guest:
                self._desktop.announce_recording("Lucid is recording this session from now on.")
            was_waiting = self._orders.awaits_guest
            if self._shared.reused > reused:
                self._desktop.announce("reused", REUSED)
            if (offer := " ".join(self._offer.describe()[0]) if self._offer else "") not in {"", offered}:
                self._desktop.announce("link", offer)
            before, reused, offered = now, self._shared.reused, offer
            await self._shared.changed.wait()

    async def _announce_outages(self) -> None:
        """Announce the start and the end of each outage of the link, until cancelled."""
        while True:
            for state, text in (AddressState.UNREACHABLE, UNREACHABLE), (AddressState.REACHABLE, REACHABLE):
                while not self._is_link(state):
                    await self._shared.changed.wait()
                self._desktop.announce("reachability", text)

    def _is_link(self, state: AddressState) -> bool:
        return self._shared.reachability is not None and self._shared.reachability.state is state

    def _announce_chat(self, guest: Guest, text: str) -> None:
        advice = REPLY_IN_WEB_UI if self._orders.open_chat else REPLY_BY_COMMAND
        self._desktop.announce("chat", f"{_called(guest)} writes: {text} ({advice})")
        self._desktop.show(self.view())

    async def _follow_pointers(self) -> None:
        """Move the markers until cancelled. Where there are none, the indicator says who is pointing."""
        while self._area is not None:
            pointed = self._shared.pointed
            if self._desktop.has_markers:
                self._desktop.point(dict(self._pointers()))
            else:
                self._desktop.show(self.view())
            await trio.sleep(POINTER_S)
            await pointed.wait()

    def _pointers(self) -> Iterator[tuple[bytes, Pointer]]:
        for guest in self._shared.guest_list:
            if position := self._shared.pointers.get(guest.node):
                yield guest.node, Pointer(guest.name or guest.node.hex()[:12], *position)

    # ------------------------------------------------------------------ what is shown

    def view(self) -> DesktopView:
        """Return the session's current state, as the on-screen indicator shows it."""
        shared = self._shared
        guests = tuple(self._guest_view(guest) for guest in shared.guest_list if guest.state is not GuestState.ENDED)
        awaits_guest = self._orders.awaits_guest
        notices, label = self._offer.describe() if self._offer else ((), "")
        question = self._question()
        contested = {guest.node for guest in shared.guest_list if guest.is_contested and not guest.ending}
        notices += (UNREACHABLE,) * self._is_link(AddressState.UNREACHABLE)
        notices += (REUSED,) * bool(contested and not (question and question.key in contested))
        notices += (NO_MARKERS,) * bool(self._area and shared.pointers and not self._desktop.has_markers)
        notices += (STARTS_WITH_GUEST,) * bool(awaits_guest and self._area)
        unread = [*shared.chat.unread][-CHAT_SHOWN:]
        return DesktopView(
            guests,
            question,
            self._note(),
            stays=self._stays,
            notices=notices,
            copy_label=label,
            awaits_guest=awaits_guest,
            chat=tuple(ChatView(line["name"] or f"Guest {line['from'][:12]}", line["text"]) for line in unread),
            can_reply=self._orders.open_chat is not None,
            is_separate=self._area is None,
        )

    def _note(self) -> str:
        grants = self._shared.grants
        if self._orders.awaits_guest:
            return "not recording"
        if grants.is_paused:
            return "paused"
        if grants.missing:
            return "no video"
        return "input blocked" if grants.suspension else "recording"

    def _guest_view(self, guest: ListedGuest) -> GuestView:
        rights = self._shared.grants.labels(guest.node) if guest.is_approved and not guest.watches else ()
        is_unmarked = self._area and guest.node in self._shared.pointers and not self._desktop.has_markers
        state = "pointing" if is_unmarked else _STATES.get(guest.state, "")
        # The ID of a guest by link only serves to tell guests apart.
        is_named = guest.link and guest.name and len([*self._shared.guest_list]) == 1
        return GuestView(guest.name, "" if is_named else guest.node.hex()[:12], rights, guest.watches, state)

    def _question(self) -> Question | None:
        """Return the open confirmation, or else the next question once no guest can press its buttons unnoticed."""
        if (pending := self._orders.confirmations.pending) is not None:
            return Question(pending.number, f"Confirm: {pending.text}", CONFIRMATION, is_in_web_ui=pending.is_relayed)
        subject = self._subject()
        if subject is None or self._subject_to_block_for() not in {None, self._blocking}:
            return None
        node, right = subject
        guest = self._shared.guest_list.get(node)
        assert guest is not None
        is_blocking = subject == self._blocking
        if right is not None:
            key = -self._shared.grants.asked[node, right]
            return Question(key, f"{_called(guest)} asks for: {right}. Allow it?", REQUEST, is_blocking)
        offered = {"refuse", *self._levels(guest)}
        # The notification about a second use is held back while this one is open, which is when it matters.
        text = f"{guest.question}. {REUSED}" if guest.is_contested else guest.question
        return Question(node, text, tuple(choice for choice in ADMISSION if choice[0] in offered), is_blocking)

    def _levels(self, guest: ListedGuest) -> list[Level]:
        """List the levels that give a guest something more than the one below, in this session."""
        possible = set[Right]() if guest.watches else {*self._shared.possible}
        if not possible & CONTROL:  # both other levels are offered as control
            return [Level.WATCH]
        return [*Level] if possible & Level.FULL.rights - CONTROL else [Level.WATCH, Level.CONTROL]

    def _subject(self) -> _Subject | None:
        """Return what to ask about: the first guest who waits, or else the oldest request. A confirmation hides all."""
        grants = self._shared.grants
        subjects: list[_Subject] = [(guest.node, None) for guest in self._shared.guest_list.waiting]
        subjects += grants.asked
        self._unanswered &= {*subjects}
        # A lock takes a notification off the screen without closing it, and that must not keep input blocked.
        is_hidden = grants.missing or grants.is_paused
        shown = (s for s in subjects if not (self._blocks_for(s) and (is_hidden or s in self._unanswered)))
        return None if grants.is_confirming else next(shown, None)

    def _blocks_for(self, subject: _Subject) -> bool:
        """Return whether input is blocked while a question is shown. Admission need not hurry if nobody has input."""
        return self._blocks_input and (subject[1] is not None or self._shared.grants.someone_has_control)

    def _subject_to_block_for(self) -> _Subject | None:
        subject = self._subject()
        return subject if subject and self._blocks_for(subject) else None

    async def _prompt(self, subject: _Subject) -> None:
        """Show a question, with guests' input blocked, until it is answered or has waited too long."""
        self._desktop.show(self.view())
        self._shared.set_prompting(is_prompting=True)
        await self._shared.release()
        await trio.sleep(DRAIN_S)
        self._blocking = subject
        with trio.move_on_after(ANSWER_S) as waiting:
            while self._subject_to_block_for() == subject:
                self._desktop.show(self.view())
                await self._shared.changed.wait()
        if waiting.cancelled_caught:
            self._unanswered.add(subject)
        self._blocking = None
        self._desktop.show(self.view())
        self._shared.set_prompting(is_prompting=False)

    # ------------------------------------------------------------------ what is clicked

    def _answer(self, key: int | bytes, decision: Decision) -> None:
        question, subject = self._question(), self._subject()
        if question is None or question.key != key:
            return
        if (pending := self._orders.confirmations.pending) is not None:
            declining = self._declining.get(pending.number, HostCommand("cancel"))
            self._submit(declining if decision == "deny" else HostCommand("confirm", code=pending.code))
        elif subject is not None:
            could_be_a_guest = not question.blocks_input and self._shared.grants.someone_has_control
            self._decide(subject, decision, could_be_a_guest=could_be_a_guest)

    def _decide(self, subject: _Subject, decision: Decision, *, could_be_a_guest: bool) -> None:
        node, right = subject
        order = HostCommand("", node=node.hex(), interactive=could_be_a_guest)
        if right is not None:
            do = "deny" if decision == "deny" else "allow"
            self._submit(order._replace(do=do, rights=(right,), once=decision == "once", only=True))
        elif decision == "deny":  # dismissing a notification must not spend the guest's link
            self._unanswered.add(subject)
            self._shared.send_status()
        elif decision != "refuse":
            self._submit(order._replace(do="admit", level=Level(decision)))
        elif could_be_a_guest:
            text = f"Refuse {_called(self._shared.guest_list.find(order.node))}?"
            order = HostCommand("refuse", node=order.node)
            self._send.send_nowait(partial(self._orders.confirmations.open, order, text))
        else:
            self._submit(order._replace(do="refuse"))

    def _submit(self, order: HostCommand) -> None:
        self._send.send_nowait(partial(self._execute, order))

    async def _execute(self, order: HostCommand) -> None:
        result = await self._orders.execute(order)
        if "confirmation" in result and order.only and (pending := self._orders.confirmations.pending):
            self._declining = {pending.number: HostCommand("deny", order.rights, node=order.node, only=True)}

    async def _execute_clicks(self) -> None:
        async for act in self._clicked:
            try:
                await act()
            except CommandError as error:
                self._say(f"Failed: {error}.")
