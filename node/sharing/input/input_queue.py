"""Decides whether a guest's next input event is applied, waits, or is lost. It does no I/O and reads no clock.

The desktop applies a prefix of what each guest did: in order, once, with its pauses, and within AGE_MAX_S. After a
loss it applies nothing more of that guest's input until the guest continues. `node.sharing.connections.guest_input`
carries out the decisions.
"""

from collections import OrderedDict
from collections.abc import Mapping
from itertools import islice
from math import dist, inf
from typing import Final, NamedTuple

from node.sharing.clipboards.clipboard import TEXT_BYTES_MAX
from node.sharing.input.events import DesktopState, InputEvent, Stamp
from node.sharing.input.input_stream import BREAK, END, FETCH, RESUME_S, SETTLE, InputStream, UnnumberedStream
from node.sharing.input.pauses import NEAR_PIXELS, PAUSE_MAX_S, TYPING_S
from pipeline.proofs.rights import Right

AGE_MAX_S: Final = 20.0
"""The time from a guest's action until it is applied. The frame that the guest saw can be up to twice as old."""
UPLOAD_AGE_MAX_S: Final = 120.0
"""The same for input that has waited for the upload of a pasted image or of pasted files."""
LATE_S: Final = 2.0
"""Older input was held up: even a still desktop sends a frame every 500 ms."""
REACTION_S: Final = PAUSE_MAX_S
"""A change of focus this soon after a guest's click or command key is taken to be its effect."""
OLDER_VIEWER_GAP_S: Final = 3.0
"""Viewers up to release 0.4.0 discard the keys of a longer gap."""
DOUBLE_CLICK_S: Final = 0.3
SPLIT_CLICK_S: Final = 0.4
"""GTK and Qt take presses that are further apart for single clicks."""
SEPARATE_CLICKS_S: Final = 1.0
"""Presses this far apart are single clicks with any usual setting."""
LONG_PRESS_S: Final = LATE_S
"""A button that is down for this much longer than the guest held it has repeated, or has opened a menu."""
BATCH_KEYS: Final = 32
"""The number of waiting characters that are typed after one look at the desktop."""

TOO_OLD: Final = f"it was held up for more than {AGE_MAX_S:.0f} seconds"
OWNER_MOVED_ON: Final = "the owner clicked or switched windows meanwhile"
OWNER_TOOK_OVER: Final = "the owner used the desktop during a drag"
OTHER_GUEST: Final = "another guest was using the desktop"
FOCUS_MOVED: Final = "another window became active while it was held up"
INTERRUPTED: Final = "input was blocked meanwhile"
NO_VIDEO: Final = "there was no live video of the desktop"
NO_KEY: Final = "the desktop has no key for one of the keys or characters"
SPLIT_CLICK: Final = "a delay split a double click"
STRETCHED_CLICK: Final = "a delay turned a click into a long press"
LATE_COPY: Final = "{} does not respond, and may still copy over what was pasted"
NOT_ON_CLIPBOARD: Final = "what was pasted did not reach the desktop's clipboard"
NOT_SENT: Final = "the viewer could not send some of it"
"""The viewer shows its own reason instead, which the desktop does not learn: it need not have been a paste."""
TOO_LONG: Final = f"the clipboard accepts up to {TEXT_BYTES_MAX // 1000} kB of text"


class Apply(NamedTuple):
    """Apply an event, and then call `InputQueue.note_applied`."""

    event: InputEvent
    is_queued: bool = True
    """False for a movement that only returns the pointer to where the guest had it."""


class Lose(NamedTuple):
    """Close the stream's epoch, and cancel its drag."""

    reason: str


class _Press(NamedTuple):
    button: int
    position: tuple[int, ...]
    made_at: float
    applied_at: float
    is_first: bool


class InputQueue:
    """What the input of all guests has in common: one pointer, one focus, and what has happened to them."""

    def __init__(self) -> None:
        self.dragging: InputStream | None = None
        """The stream that holds a button down."""
        self._buttons = set[int]()
        self._pointer: InputEvent | None = None
        self._press: _Press | None = None
        self._frames = OrderedDict[int, float]()
        self._state = DesktopState()
        self._has_gap = self._is_blocked = False
        self._actor: InputStream | None = None
        self._acted_at = self._commanded_at = self._observed_at = -inf
        self._owner_acted_at = self._focus_moved_at = self._unblocked_at = -inf
        self._outage = (-inf, -inf)
        """The start and the end of the last time in which older viewers discarded input without telling the desktop."""

    # ------------------------------------------------------------------ what happens on the desktop

    def note_frame(self, number: int, now: float) -> None:
        """Remember when a frame was recorded."""
        previous = self._frames.get(number - 1, now)
        if now - previous > OLDER_VIEWER_GAP_S:
            self._outage = previous, now
        self._frames[number] = now
        while now - next(iter(self._frames.values())) > UPLOAD_AGE_MAX_S:
            self._frames.popitem(last=False)

    def frame_time(self, number: int) -> float:
        """Return when a frame was recorded, or minus infinity if that is too long ago."""
        return self._frames.get(number, -inf)

    def note_recording(self, now: float, *, has_gap: bool, is_blocked: bool) -> None:
        """Note whether input must wait for the video, and whether a pause or a question blocks it."""
        if is_blocked and not self._is_blocked:
            self._outage = now, now
        elif self._is_blocked and not is_blocked:
            self._outage, self._unblocked_at = (self._outage[0], now), now
        self._has_gap, self._is_blocked = has_gap, is_blocked

    def observe(self, state: DesktopState, now: float) -> None:
        """Note the desktop's state, and who has changed it."""
        before = state if self._observed_at == -inf else self._state
        has_switched = state.focus != before.focus
        was_owner = state.owner_is_active or before.owner_is_active
        if state.owner_clicks != before.owner_clicks or (has_switched and was_owner):
            self._owner_acted_at = now
        elif has_switched and self._observed_at > self._commanded_at + REACTION_S:
            self._focus_moved_at = now
        if not state.is_settled:
            self._commanded_at = now
        if self._actor:
            self._actor.pauses.note_desktop(now, is_busy=not (state.is_settled or self.dragging))
        if was_owner:
            self._pointer = None
        self._state, self._observed_at = state, now

    def note_applied(self, stream: InputStream, step: Apply, now: float) -> None:
        """Note that the desktop has applied an event."""
        event = step.event
        if event.kind == "m":
            self._pointer = event
        elif event is not FETCH:
            self._actor, self._acted_at = stream, now
        if event.kind == "b" or event.is_command_key:
            self._commanded_at = now
        if event.kind == "b":
            self._note_button(stream, event, now)
        elif event.kind == "k":
            self._press = None
        if event is FETCH:
            stream.pauses.restart(now)
        elif step.is_queued:
            stream.pauses.note_applied(*stream.waiting[0], now, stream.round_trip)
        if step.is_queued:
            stream.advance()

    def cancel_drag(self, reason: str = "") -> None:
        """Note that the buttons are released. With a reason, the next step of the stream that held them is a loss."""
        if self.dragging and reason:
            self.dragging.interruption = reason
        self._buttons.clear()
        self.dragging = self._pointer = self._press = None

    def is_pending(self, stream: InputStream) -> bool:
        """Return whether a stream can have a next step without further input."""
        is_settling = stream is self._actor and not self._state.is_settled
        return bool(stream.waiting or stream.interruption) or is_settling or stream is self.dragging

    def may_have_hole(self, stream: UnnumberedStream, now: float) -> bool:
        """Return whether an older viewer's guest has typed through an outage, so that the line may lack its middle."""
        start, end = self._outage
        return start - LATE_S <= stream.typed_at < end and now < end + RESUME_S

    # ------------------------------------------------------------------ the decision

    def next_step(self, stream: InputStream, refusals: Mapping[Right, str], now: float) -> Apply | Lose | None:
        """Return what to do about a stream's input, or None to wait. `refusals` is empty for each usable right."""
        if reason := stream.interruption or self._drag_obstacle(stream, refusals):
            return Lose(reason)
        while stream.waiting:
            event, stamp = stream.waiting[0]
            refusal = stamp.refusals[event.right] or refusals[event.right]
            if event is BREAK:
                return Lose(stream.missing)
            if event is FETCH:
                return Apply(event)
            if self._is_dispensable(stream, refusal, now):
                stream.advance()
            elif event is SETTLE:
                break
            elif self._is_hover(stream, event):
                if self._is_early(stream, now):
                    break
                stream.has_moved = False
                return Apply(event)
            elif reason := refusal or _defect(stream, event) or self._obstacle(stream, event, stamp, now):
                return Lose(reason)
            elif event.kind == "u" or (event.kind == "p" and event.values[1]):
                stream.advance()
            elif self._must_wait(stream, now):
                break
            else:
                return self._aimed(stream, now)
        return None if refusals[Right.MOUSE] else self._wake_screen(stream)

    def batch(self, stream: InputStream, now: float) -> list[int]:
        """Return the keysyms of the characters that are due together, once `next_step` has allowed the first.

        Key by key, a busy machine types no faster than the guest does, and so would never catch up after a stall.
        """
        keysyms, previous = list[int](), stream.waiting[0][1]
        for event, stamp in islice((item for item in stream.waiting if item[0] is not END), BATCH_KEYS):
            if not event.is_character or stamp.refusals[event.right] or self._obstacle(stream, event, stamp, now):
                break
            if stamp.time - previous.time >= TYPING_S:
                break
            keysyms.append(event.values[0])
            previous = stamp
        return keysyms

    def has_expired(self, stream: InputStream, now: float) -> bool:
        """Return whether the first waiting event is too old to be applied."""
        return _is_too_old(stream, *stream.waiting[0], now)

    def _drag_obstacle(self, stream: InputStream, refusals: Mapping[Right, str]) -> str:
        if stream is not self.dragging:
            return ""
        return refusals[Right.MOUSE] or (OWNER_TOOK_OVER if self._state.owner_is_active else "")

    def _is_hover(self, stream: InputStream, event: InputEvent) -> bool:
        return event.kind == "m" and stream is not self.dragging

    def _is_dispensable(self, stream: InputStream, refusal: str, now: float) -> bool:
        """Return whether the first waiting event is passed over, which loses nothing."""
        event, stamp = stream.waiting[0]
        if event is SETTLE:
            is_last = all(later is END for later, _ in islice(stream.waiting, 1, None))
            awaits_copy = is_last and self._state.copying_program  # a viewer holds its paste back until this is done
            return (self._state.is_settled and not awaits_copy) or self.has_expired(stream, now)
        if self._is_hover(stream, event):
            return (
                bool(refusal) or self._is_taken(stream) or not self._state.is_visible or self.has_expired(stream, now)
            )
        if event.kind == "b" and not event.values[1]:
            return stream is not self.dragging or event.values[0] not in self._buttons
        return event.right in stamp.waived

    def _is_taken(self, stream: InputStream) -> bool:
        return self._state.owner_is_active or self.dragging not in {None, stream}

    def _obstacle(self, stream: InputStream, event: InputEvent, stamp: Stamp, now: float) -> str:
        """Return why the desktop is no longer the one that the input was meant for; empty if it is."""
        if not self._state.is_visible:
            return NO_VIDEO
        if event.kind in {"p", "u"} and self._state.copying_program:  # the viewer chose without knowing of that copy
            return LATE_COPY.format(self._state.copying_program)
        if _is_too_old(stream, event, stamp, now):
            program = self._state.busy_program or (self._state.copying_program if event.is_paste_key else "")
            return f"{TOO_OLD}, because {program} did not respond" if program else TOO_OLD
        if self._stretches_click(stream, event, stamp, now):
            return STRETCHED_CLICK
        if stamp.seen_at < self._owner_acted_at:
            return OWNER_MOVED_ON
        if stamp.seen_at < self._acted_at and stream is not self._actor:
            return OTHER_GUEST
        is_late = now - stamp.seen_at > LATE_S + stream.round_trip
        if stamp.seen_at < self._focus_moved_at and is_late:
            return FOCUS_MOVED
        return INTERRUPTED if stamp.seen_at < self._unblocked_at else ""

    def _must_wait(self, stream: InputStream, now: float) -> bool:
        event = stream.waiting[0][0]
        if self._has_gap or self._is_taken(stream) or self._is_early(stream, now):
            return True
        if event.is_paste_key and self._state.copying_program:
            return True
        interval = self._click_interval(stream)
        if self._press and interval is not None:
            if interval <= DOUBLE_CLICK_S:
                return False
            if now < self._press.applied_at + min(interval, SEPARATE_CLICKS_S):
                return True
        return not self._state.is_settled and (event.is_press or event.right is not Right.MOUSE)

    def _is_early(self, stream: InputStream, now: float) -> bool:
        """Return whether the guest's pause before the first waiting event has yet to pass."""
        event, stamp = stream.waiting[0]
        keeps_rest = event.kind != "m" or not stream.is_only_hovering()
        stream.pauses.schedule(event, stamp, is_held=stream is self.dragging, keeps_rest=keeps_rest)
        press = self._press_continued_by(stream, event)
        if press and stamp.time - press.made_at <= DOUBLE_CLICK_S:  # any wait could split a double click
            return False
        return now < stream.pauses.due_at

    def _aimed(self, stream: InputStream, now: float) -> Apply | Lose:
        """Return the step for an event that is due, which first needs the pointer to be where the guest had it."""
        event = stream.waiting[0][0]
        if event.kind in {"b", "w"} and stream.aim and stream.aim != self._pointer:
            return Apply(stream.aim, is_queued=False)
        if self._splits_click(stream, now):
            return Lose(SPLIT_CLICK)  # to repair it, the first click would have to be applied twice
        return Apply(event)

    def _wake_screen(self, stream: InputStream) -> Apply | None:
        """Let a movement wake a blanked screen, although it is behind input that waits for the video."""
        has_moved, stream.has_moved = stream.has_moved, False
        if has_moved and stream.aim and self._has_gap and not self._is_taken(stream):
            return Apply(stream.aim, is_queued=False)
        return None

    # ------------------------------------------------------------------ clicks

    def _press_continued_by(self, stream: InputStream, event: InputEvent) -> _Press | None:
        """Return the last press if an event is a movement, or a use of the same button, at the same spot."""
        press, aim = self._press, event if event.kind == "m" else stream.aim
        if not (press and aim and stream is self._actor):
            return None
        is_same = event.kind == "m" or (event.kind == "b" and event.values[0] == press.button)
        return press if is_same and dist(aim.values, press.position) <= NEAR_PIXELS else None

    def _click_interval(self, stream: InputStream) -> float | None:
        """Return how long after the last press the guest made the waiting one, if both could form a double click."""
        event, stamp = stream.waiting[0]
        press = self._press_continued_by(stream, event)
        return stamp.time - press.made_at if press and event.is_press else None

    def _stretches_click(self, stream: InputStream, event: InputEvent, stamp: Stamp, now: float) -> bool:
        press = self._press_continued_by(stream, event)
        if not press or event.kind != "b" or event.is_press:
            return False
        held_s = (now if self._has_gap else stamp.arrived_at) - press.applied_at
        return held_s > stamp.time - press.made_at + LONG_PRESS_S

    def _repeats_click(self, stream: InputStream) -> bool:
        interval = self._click_interval(stream)
        return interval is not None and interval <= DOUBLE_CLICK_S

    def _splits_click(self, stream: InputStream, now: float) -> bool:
        press = self._press
        return bool(press and press.is_first and self._repeats_click(stream) and now - press.applied_at > SPLIT_CLICK_S)

    def _note_button(self, stream: InputStream, event: InputEvent, now: float) -> None:
        button, is_down, _ = event.values
        (self._buttons.add if is_down else self._buttons.discard)(button)
        self.dragging = stream if self._buttons else None
        if self._splits_click(stream, now):  # the desktop was slow to take this press
            stream.interruption = SPLIT_CLICK
        made_at = stream.waiting[0][1].made_at
        if event.is_press and stream.aim and made_at is not None:
            self._press = _Press(button, stream.aim.values, made_at, now, is_first=not self._repeats_click(stream))


def _is_too_old(stream: InputStream, event: InputEvent, stamp: Stamp, now: float) -> bool:
    follows_upload = event.kind == "u" or stamp.seen_at < stream.uploaded_at > now - AGE_MAX_S
    age = now - stamp.seen_at - min(stamp.shown_s, AGE_MAX_S)
    return age > (UPLOAD_AGE_MAX_S if follows_upload else AGE_MAX_S)


def _defect(stream: InputStream, event: InputEvent) -> str:
    """Return why no desktop could apply an event; empty if one could."""
    match event:
        case "k", (0, _):
            return NO_KEY
        case "u", _ if stream.is_upload_refused:
            return NOT_ON_CLIPBOARD
        case "u", (False,):
            return NOT_SENT
        case "p", (text, _) if len((stream.pasted + text).encode()) > TEXT_BYTES_MAX:
            return TOO_LONG
        case _:
            return ""
