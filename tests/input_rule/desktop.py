"""The owner's simulated machine, which records what its programs receive."""

from collections import Counter
from itertools import count

import trio

from node.sharing.input.events import DesktopState, InputRefusedError
from node.sharing.input.keysyms import UNICODE
from pipeline.stream import Fragment
from pipeline.video.boxes import frame, segment_header
from tests.input_rule.oracle import Effect

HEADER = segment_header([bytes.fromhex("6742c00ad90b09a8"), bytes.fromhex("68cb83cb20")], 64, 48)
UNTYPABLE = "\u2603"
FETCH_S = 10


class Machine:
    """An input injector, a clipboard and a capture. `conditions` counts the causes that are at work."""

    needs_video = False

    def __init__(self):
        self.conditions, self.effects, self.switches = Counter(), [], []
        self.copies = self.owner_clicks = self._focus = self._settles_at = 0
        self.is_pressed = self._is_switching = self._wants_keyframe = False
        self._pointer = self._clipboard = self._last_key = self._fetching = None
        self._thread = trio.Lock()

    @property
    def owner_is_active(self):
        return self.conditions["owner"] > 0

    def switch_as_owner(self):
        self.owner_clicks += 1
        self._focus += 1
        self.switches.append(trio.current_time())

    async def in_thread(self, act):
        """Run a call as the input thread does: alone, to its end, and only while the server runs."""
        async with self._thread:
            with trio.CancelScope(shield=True):
                await self._wait_out("server")
                return act()

    async def _wait_out(self, condition):
        while self.conditions[condition]:
            await trio.sleep(0.1)

    async def record(self, desktop):
        for number in count(1):
            while any(self.conditions[name] for name in ("server", "gap", "pause")):
                await trio.sleep(0.1)
            time = round(1000 * trio.current_time())
            data = frame(number, time, time.to_bytes(4), key=self._wants_keyframe)
            self._wants_keyframe = False
            desktop.show(Fragment(HEADER * (number == 1) + data, 0, 0))
            await trio.sleep(0.25)

    def observe(self):
        if self._is_switching and not self.conditions["manager"] and trio.current_time() >= self._settles_at:
            self._is_switching, self._focus = False, self._focus + 1
        return DesktopState(self._focus, self.owner_is_active, self.owner_clicks, is_settled=not self._is_switching)

    def apply(self, event, _coming=()):
        match event:
            case "m", position:
                self._pointer = position
            case "w", _:
                self.effects.append(self._effect("scroll", self._pointer))
            case "b", (_, is_down, _):
                self.effects.append(self._effect("click" if is_down else "release", self._pointer))
                self.is_pressed = is_down
                if is_down:
                    self._switch()
            case "k", (keysym, modifiers):
                self._type(chr(keysym & ~UNICODE), modifiers)
        return True

    def act_for(self, guest):
        self.acting_for = guest

    def type_batch(self, keysyms, _coming=()):
        text = "".join(chr(keysym & ~UNICODE) for keysym in keysyms)
        batch = text.partition(UNTYPABLE)[0] or UNTYPABLE
        for key in batch:
            self._type(key, "")
        return len(batch)

    def _type(self, key, modifiers):
        if key == UNTYPABLE:
            raise InputRefusedError("the keyboard lacks a character")
        if key == "v":
            self._fetching = self._effect("paste", None)
            self._fetch()
            return
        self._last_key = self._last_key + key if modifiers == "c" else key
        self.effects.append(self._effect("key", self._last_key))
        if modifiers == "a":
            self._switch()
        elif key == "x":
            self._clipboard, self.copies = self._last_key, self.copies + 1

    def _fetch(self):
        if self._fetching and not self.conditions["program"]:
            self.effects.append(self._fetching._replace(value=self._clipboard))
            self._fetching = None

    def _switch(self):
        self._is_switching, self._settles_at = True, trio.current_time() + 0.01

    def _effect(self, kind, value):
        conditions = {*+self.conditions, *["switching"] * self._is_switching, *["pressed"] * self.is_pressed}
        return Effect(kind, value, trio.current_time(), conditions)

    def cancel(self):
        self.is_pressed = False

    async def put(self, content):
        self._clipboard = content
        return True

    async def expect_paste(self, *, has_other_uses):
        pass

    async def wait_until_pasted(self):
        """Like the real clipboards, withdraw the content after a timeout or a cancellation."""
        try:
            with trio.move_on_after(FETCH_S):
                while self._fetching:
                    await trio.sleep(0.1)
                    self._fetch()
            return not self._fetching
        finally:
            self._fetching = None

    def monitors(self):
        return []

    def keyframe(self):
        self._wants_keyframe = True

    def hold_keyframes(self):
        pass

    def pace(self, _fps):
        pass

    def fit_link(self, _rate):
        pass
