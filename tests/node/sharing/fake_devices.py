"""The devices of a shared desktop that needs no display."""

from node.sharing.input.events import DesktopState, InputEvent
from node.sharing.input.keysyms import UNICODE
from pipeline.sources.x11.monitors import Monitor


class FakeDevices:
    """A fake input injector, clipboard and capture that records its calls. `done` has one action for each event."""

    copies, owner_is_active, needs_video = 0, False, False
    state = DesktopState()

    def __init__(self):
        self.done, self.released, self.keys, self.fps = [], 0, 0, []

    def observe(self):
        return self.state._replace(owner_is_active=self.owner_is_active)

    def apply(self, event, _coming=()):
        if event.kind == "k":
            keysym, modifiers = event.values
            character = "\n" if event.is_enter else chr(keysym & ~UNICODE)
            self.done.append(["k", character, modifiers] if modifiers else ["t", character])
        else:
            self.done.append([event.kind, *event.values])
        return True

    def act_for(self, guest):
        self.acting_for = guest

    def type_batch(self, keysyms, coming=()):
        for typed, keysym in enumerate(keysyms):
            if not self.apply(InputEvent("k", (keysym, "")), coming):
                return typed
        return len(keysyms)

    def cancel(self):
        self.released += 1

    def monitors(self):
        return [Monitor("left", 0, 0, 64, 48, True)]

    async def put(self, text):
        self.done.append(text)
        return True

    async def expect_paste(self, *, has_other_uses):
        pass

    async def wait_until_pasted(self):
        self.done.append("waited")
        return True

    def keyframe(self):
        self.keys += 1

    def hold_keyframes(self):
        pass

    def pace(self, fps):
        self.fps.append(fps)

    def fit_link(self, rate):
        self.rate = rate


MONITORS = [
    {"name": "left", "x": 0, "y": 0, "width": 320, "height": 360},
    {"name": "right", "x": 320, "y": 0, "width": 320, "height": 360},
]
