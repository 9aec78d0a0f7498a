"""A shared desktop during its recording, and its connected guests.

    recorder ── each recorded frame ──────→ SharedDesktop ──→ guest: frames, as fast as the connection allows
             ←── frame rate, keyframes ──                 ←── guest: input ──→ injected if the owner allows it

A guest sees exactly the bytes that are recorded. A guest's slow connection lowers the recorded frame rate. An
observer's does not: the observer skips to the next keyframe instead. Input is injected only while video is being
recorded (guest_rights.py). entrance.py admits guests, and guest_messages.py handles what they send.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, TypeVar

import trio

from consensus.ids import Millis, NodeId
from node.sharing.clipboards.clipboard import Clipboard
from node.sharing.connections.admission import Invitations
from node.sharing.connections.broadcast import Broadcast, FrameControl
from node.sharing.connections.chat import Chat, chat_text
from node.sharing.connections.guest_rights import Grants
from node.sharing.connections.guests import Guest, LinkGuest
from node.sharing.input.input_queue import InputInjector
from node.sharing.policies.policy import UNRESTRICTED, focused_classes, guest_refusal, matches_any
from node.sharing.protocol import SharingMessageKind
from pipeline.proofs.manifest import Opening, Participant
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import CONTROL, Right, known_rights
from pipeline.sources.x11.monitors import Monitor
from pipeline.stream import Fragment

T = TypeVar("T")

PACE_S: Final = 0.25
QUIET_S: Final = 0.6
"""Guests are checked with the first frame after PACE_S, which needs no wake-up of its own, or else after QUIET_S."""
STATUS_S: Final = 5.0
"""Interval at which guests are sent their connection's latency."""
GAP_PATIENCE_S: Final = 3.0
"""How long input waits for the video to resume, so that a brief capture gap loses no keys."""


class SharedDesktop:
    """The invitations, the connected guests and their rights. Guests may do nothing until the owner allows it."""

    def __init__(
        self,
        opening: Opening,
        pacing: FrameControl,
        hands: InputInjector,
        clipboard: Clipboard,
        fps: int,
        now: Callable[[], Millis],
        audit: Callable[..., None],
        participants: list[Participant],
        policy: Policy = UNRESTRICTED,
        signed: bytes = b"",
        breach: Callable[[str], None] = lambda _what: None,
        *,
        refusals: Mapping[Right, str] | None = None,
        resize: Callable[[int, int], None] | None = None,
        on_used_up: Callable[[Right], None] = lambda _right: None,
    ) -> None:
        """Create the state of one shared session, with no guests yet.

        `audit` is called with the kind and the fields of each audit event. Admitted guests are appended to
        `participants`. `signed` is the signed policy, as sent to guests. `breach` is called to end the session if the
        policy is violated. `refusals` explains the rights that the devices cannot provide. `resize` requests a new
        size without blocking. `on_used_up` is called when a right that was allowed once has ended.
        """
        self.opening = opening
        self.participants = participants
        self.policy = policy
        self.grants = Grants(policy, audit, refusals or {})
        self.guests = list[Guest]()
        self.allowed = self.grants.allowed
        self.signed = signed
        self.breach = breach
        self._came = dict[NodeId, Millis]()
        self._front = ""
        self.broadcast = Broadcast(self.guests, pacing, fps)
        self._hands = hands
        self.clipboard = clipboard
        self.now = now
        self.audit = audit
        self.invitations = Invitations()
        self._gap_patience = 0.0
        self.received = dict[NodeId, dict[str, int]]()
        """Each node's last connection that delivered input, and its message count. The viewer resends the rest."""
        self._monitors: list[Monitor] | None = None
        """The monitors, or None if they must be queried again."""
        self.changed = trio.Event()
        """Set, and replaced, when guests, rights or requests change."""
        self._one_at_a_time = trio.CapacityLimiter(1)
        self._on_used_up = on_used_up
        self.link_guests = dict[NodeId, LinkGuest]()
        """The guests whom the gateway has authenticated."""
        self.resize = resize
        self.chat = Chat(self.guests, now)
        self._checked_at, self._suspension = 0.0, ""
        """When the guests were last checked, and why their input was suspended then."""
        self._until_check = trio.CancelScope()

    @property
    def possible(self) -> list[Right]:
        """The rights that the owner can allow in this session."""
        return [right for right in known_rights(self.policy.rights) if right not in self.grants.refusals]

    # ------------------------------------------------------------------ the owner's commands

    def invite(self, lasts_ms: int, *, watches: bool = False) -> tuple[bytes, Millis]:
        """Create an invitation for the first node that presents it. Return its secret and its expiry time."""
        expires = Millis(self.now() + lasts_ms)
        return self.invitations.add(expires, watches=watches), expires

    def allow(self, right: Right, *, yes: bool = True, once: bool = False) -> None:
        """Allow or deny a right with immediate effect, optionally for one use. Raises PolicyViolationError."""
        if self.grants.change(self.policy, right, yes=yes, once=once):
            self.send_status()

    def say(self, text: str) -> None:
        """Send a chat message from the owner to the guests. Raises UsageError."""
        text = chat_text(text)
        self.audit("chat", node="owner", text=text)
        self.chat.post(None, text)

    def suspend(self, *, is_confirming: bool) -> None:
        """Start or stop dropping guests' input while the owner answers a confirmation prompt."""
        self.grants.is_confirming = is_confirming
        self.send_status()

    def set_prompting(self, *, is_prompting: bool) -> None:
        """Start or stop dropping guests' input while a request is shown on the shared screen."""
        self.grants.is_prompting = is_prompting
        self.send_status()

    def set_withheld(self, reasons: dict[Right, str]) -> None:
        """Note which rights the owner's desktop blocks, and why."""
        if reasons != self.grants.withheld:
            self.grants.withheld = reasons
            self.send_status()

    def set_recording_state(self, *, is_paused: bool, missing: str) -> None:
        """Update the recorder's state. Guests may use the desktop only while it is being recorded."""
        if (is_paused, missing) != (self.grants.is_paused, self.grants.missing):
            # Input typed during a pause is never injected, nor is input for a picture that may have moved.
            if is_paused or self.grants.is_paused or self._hands.needs_video:
                self._gap_patience = trio.current_time()
            elif not self.grants.missing:
                self._gap_patience = trio.current_time() + GAP_PATIENCE_S
            self.grants.is_paused = is_paused
            self.grants.missing = missing
            self.send_status()

    def is_guest(self, node: NodeId) -> bool:
        """Return whether a node is an admitted non-observer whose visit has not ended, even if it is disconnected."""
        return self.invitations.is_guest(node)

    def refusal(self, node: NodeId, right: Right) -> str:
        """Return why a guest's node may not use a right, such as upload, now; an empty string if it may."""
        if not self.is_guest(node):
            return "only a current guest of this desktop may do that, and not an observer"
        if right not in self.allowed:
            return f"the desktop's owner has not allowed this ({right})"
        return "" if self.grants.may(right) else self.grants.withheld.get(right) or self.grants.suspension

    async def wait_until_refused(self, node: NodeId, right: Right) -> str:
        """Wait until a node may no longer use a right, and return the reason."""
        while not (why := self.refusal(node, right)):
            await self.changed.wait()
        return why

    async def wait_changed(self) -> None:
        """Wait until guests, rights or requests may have changed."""
        await self.changed.wait()

    def note_use(self, right: Right) -> None:
        """Note that a guest has used a right, and revoke it if it was allowed once."""
        if right in self.grants.once:
            self.allow(right, yes=False)
            self._on_used_up(right)

    def process_audit(self, trail: bytes) -> None:
        """Inspect new audit trail lines. The session may end if an application that the policy forbids gets focus."""
        for self._front in focused_classes(trail):
            self._check_focused_application()

    def _check_focused_application(self) -> None:
        if self.guests and self.policy.ends and self._front and not matches_any(self._front, self.policy.applications):
            self.breach(f"{self._front} came to the front, which the session's policy does not allow")

    async def enforce_time_limits(self) -> None:
        """Disconnect guests when the policy no longer admits them, until cancelled."""
        while True:
            while not (self.guests and (self.policy.hours or self.policy.visit_s)):
                await self.changed.wait()
            await trio.sleep(1)
            for guest in tuple(self.guests):
                if why := self._policy_refusal(guest.node):
                    await self._disconnect([guest], why)

    def _policy_refusal(self, node: NodeId) -> str:
        now = self.now()
        return guest_refusal(self.policy, node, self._came.get(node, now), now)

    async def close(self, why: str = "the owner of the desktop has ended the session") -> None:
        """Revoke all invitations, and disconnect all guests with immediate effect."""
        self.invitations.clear()
        await self._disconnect(self.guests, why)

    async def end(self, node: NodeId) -> None:
        """End a guest's visit with immediate effect, and revoke the guest's invitations."""
        self.invitations.revoke(node)
        connections = [guest for guest in self.guests if guest.node == node]
        await self._disconnect(connections, "the owner of the desktop has ended your visit")

    async def _disconnect(self, guests: Sequence[Guest], why: str) -> None:
        for guest in tuple(guests):
            guest.enqueue(SharingMessageKind.NO, why)
            self.leave(guest)
        self.send_status()  # a disconnected guest may still have file transfers
        await self.release()

    # ------------------------------------------------------------------ video, sound and clipboard

    def show(self, fragment: Fragment) -> None:
        """Send a recorded frame to the viewers."""
        if self.broadcast.show(fragment):
            self._monitors = None
        if trio.current_time() - self._checked_at >= PACE_S:
            self._until_check.cancel()

    def refresh_monitors(self) -> None:
        """Send guests the list of monitors again, because it may have changed."""
        self._monitors = None
        self._until_check.cancel()

    async def serve_owner(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Send the video to the owner's remote viewer until cancelled. `send` must block while it is busy."""
        await self.broadcast.serve_owner(self.opening.identity, self.now(), send)

    def sound(self, fragment: Fragment) -> None:
        """Send a recorded sound fragment to the guests, if sound is allowed."""
        if self.grants.may(Right.SOUND):
            for guest in self.guests:
                guest.enqueue_sound(fragment.data)

    async def share_clipboard(self, keep: Callable[[bytes], None]) -> None:
        """Send clipboard content to guests while copying is allowed, until cancelled.

        `keep` stores a copied image for guests to download.
        """

        def copied(text: str) -> None:
            if self.grants.may(Right.COPY) and (here := [guest for guest in self.guests if not guest.watches]):
                self.audit("copy", characters=len(text))
                for guest in here:
                    guest.enqueue(SharingMessageKind.COPIED, text)
                self.note_use(Right.COPY)

        def announce(picture: dict[str, int]) -> None:
            for guest in self.guests if self.grants.may(Right.COPY) else ():
                if not guest.watches:
                    guest.enqueue(SharingMessageKind.PICTURE, picture)

        def pictured(picture: bytes) -> None:
            keep(picture)
            announce({"size": len(picture)})

        may_leave = partial(self.grants.may, Right.COPY)
        await self.clipboard.watch(may_leave, copied, pictured, lambda most: announce({"most": most}), self.send_status)

    async def monitor_guests(self) -> None:
        """Monitor the guests' connections and send them status updates, until cancelled."""
        status_at = trio.current_time()
        input_state = self._input_state()
        silent = set[Guest]()
        while True:
            with self._until_check:
                await trio.sleep(QUIET_S)
            self._until_check, self._checked_at = trio.CancelScope(), trio.current_time()
            before = silent
            silent = {guest for guest in self.guests if guest.is_silent and not guest.watches}
            was_suspended, self._suspension = self._suspension, self.grants.suspension
            if silent - before or (self._suspension and not was_suspended):  # a button's release would not arrive
                await self.release()
            if self._monitors is None:
                self._monitors = await self._in_input_thread(self._hands.monitors)
                for guest in self.guests:
                    self._send_monitors(guest)
            if trio.current_time() - status_at >= STATUS_S or self._input_state() != input_state:
                status_at = trio.current_time()
                input_state = self._input_state()
                self.send_status()
            self.broadcast.adapt()

    def _input_state(self) -> dict[str, object]:
        """Return the desktop state needed by a guest who has keyboard or mouse access."""
        hands = self._hands
        return {
            "copies": self.clipboard.copies,
            "owner_active": hands.owner_is_active,
            "lost_keys": hands.lost_keys._asdict(),
        }

    # ------------------------------------------------------------------ guests

    def redeem(self, secret: bytes, node: NodeId) -> bool:
        """Bind an invitation to a node, and return whether it is for an observer. Raises GuestRefusedError."""
        return self.invitations.redeem(secret, node, self.now(), self._policy_refusal(node))

    def join(self, guest: Guest) -> None:
        """Add a guest who has been admitted, and start the video."""
        self._came.setdefault(guest.node, guest.since)
        self.guests.append(guest)
        self._check_focused_application()
        self.audit("guest", node=guest.node.hex(), watches=guest.watches)
        self.send_status()
        self._send_monitors(guest)
        self.broadcast.join(guest)

    def leave(self, guest: Guest) -> None:
        """Remove a guest, and end the rights that were allowed once if it was the last."""
        self.guests.remove(guest)
        self.grants.asked = {key: at for key, at in self.grants.asked.items() if key[0] != guest.node}
        self.audit("left", node=guest.node.hex())
        for right in () if self.guests else tuple(self.grants.once):
            self.note_use(right)
        self.send_status()

    async def wait_out_gap(self) -> None:
        """Wait for missing video to resume, as long as input may be held back for that."""
        if self.grants.missing:
            with trio.move_on_at(self._gap_patience):
                while self.grants.missing:
                    await self.changed.wait()

    async def inject(self, guest: Guest, done: list[Any]) -> None:
        """Inject a guest's input events, each only if it is allowed at that moment."""
        self.broadcast.note_input()
        may = self.grants.may if self._hands.needs_video else self.grants.may_inject
        if self.grants.missing and not self._hands.needs_video:
            done = [
                action for action in done if isinstance(action, list) and action[:1] == ["m"]
            ]  # wakes a blanked screen
        await self._in_input_thread(
            partial(self._hands.inject, done, lambda right: may(right) and guest in self.guests)
        )

    async def release(self) -> None:
        """Release the mouse buttons that guests are holding, for example after a right has been revoked."""
        await self._in_input_thread(self._hands.release)

    async def _in_input_thread(self, act: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(act, limiter=self._one_at_a_time)

    def send_status(self) -> None:
        """Send the current state to the guests, and wake the tasks that wait for `changed`."""
        self.changed.set()
        self.changed = trio.Event()
        if self.grants.suspension != self._suspension:
            self._until_check.cancel()
        for guest in self.guests:
            self.grants.had_control |= not guest.watches and any(map(self.grants.may, CONTROL))
            guest.enqueue(SharingMessageKind.RIGHTS, self.rights_of(guest))
            if self.grants.is_paused and not guest.gets_frames:  # xrdp would keep showing the desktop
                guest.hang_up()

    def rights_of(self, guest: Guest) -> dict[str, object]:
        """Return the content of a RIGHTS message for a guest."""
        grants = self.grants
        refused = {right: why for right, why in grants.withheld.items() if right in grants.allowed} | grants.refusals
        return {
            "allowed": [] if guest.watches else grants.usable(),
            "possible": self.possible,
            **({"refused": refused} if refused else {}),
            "asked": [right for node, right in grants.asked if node == guest.node],
            "guests": len(self.guests),
            "since": guest.since,
            "ms": guest.lag_ms,
            "missing": grants.suspension if grants.is_paused else grants.missing,
            **({"suspended": grants.suspension, "paused": grants.is_paused} if grants.suspension else {}),
            **({} if guest.watches or CONTROL.isdisjoint(grants.allowed) else self._input_state()),
        }

    def _send_monitors(self, guest: Guest) -> None:
        if self._monitors is not None:
            guest.enqueue(SharingMessageKind.MONITORS, [monitor._asdict() for monitor in self._monitors])
