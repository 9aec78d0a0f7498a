"""A guest who acts at random, ignores the video, and is slow to notice a loss."""

import trio

from tests.input_rule.desktop import UNTYPABLE
from tests.input_rule.oracle import Action, Run

GESTURES = ("type", "type", "compose", "click", "click_twice", "drag", "scroll", "switch", "paste", "interrupt", "cut")
GESTURES += ("paste_image", "cut_then_copy")


class Guest:
    """Gestures are made of DOM events. `numbers` gives each key, position and clipboard content a value of its own."""

    def __init__(self, viewer, draw, numbers):
        self.viewer, self._draw, self._numbers = viewer, draw, numbers
        self.runs = [Run()]
        self._clipboard = ""

    async def work(self, gestures, until, rests):
        while trio.current_time() < until:
            await getattr(self, self._draw.choice(gestures))()
            await trio.sleep(self._draw.choice(rests))
            if self._draw.random() < 0.3:
                await self.continue_if_asked()

    async def continue_if_asked(self):
        if self.viewer.report:
            await trio.sleep(0.3)
            self.runs[-1].report = self.viewer.report
            self.runs.append(Run())
            self._fire("continue", "click", detail=1)

    async def type(self):
        for _ in range(self._draw.randint(1, 8)):
            self.viewer.call("type", self._new_key())
            await trio.sleep(self._draw.uniform(0.02, 0.2))

    async def type_untypable(self):
        before = self._new_key()
        self._note("key", next(self._numbers))
        self.viewer.call("type", before + self._draw.choice([UNTYPABLE, "\x01"]) + self._new_key())

    async def compose(self):
        """Click while an input method still holds text."""
        self.viewer.call("type", self._new_key() + self._new_key(), True)
        await self.click()

    async def click(self, position=None):
        position = position or self._new_position()
        self._button(position, is_down=True)
        await trio.sleep(0.06)
        self._button(position, is_down=False)

    async def click_twice(self):
        x, y = self._new_position()
        await self.click((x, y))
        await trio.sleep(self._draw.choice([0.05, 0.15, 0.5, 0.8]))
        await self.click((x, y + 1))

    async def drag(self):
        x, y = self._new_position()
        self._button((x, y), is_down=True)
        for _ in range(self._draw.randint(1, 8)):
            y += 50
            self._fire("screen", "pointermove", clientX=x, clientY=y, button=-1, buttons=1)
            await trio.sleep(0.2)
        self._button((x, y + 50), is_down=False)

    async def scroll(self):
        x, y = self._note("scroll", self._new_position())
        self._fire("screen", "wheel", clientX=x, clientY=y, deltaMode=0, deltaX=0, deltaY=100)

    async def switch(self):
        """Press a shortcut of the window manager."""
        self._fire("text", "keydown", key=self._new_key(), code="", altKey=True)

    async def paste(self):
        self._copy_and_paste(f"текст {next(self._numbers)}")

    async def paste_image(self):
        self._copy_and_paste(next(self._numbers))

    async def interrupt(self):
        """Copy here, press Ctrl+C where it copies nothing, and paste."""
        self._copy(f"текст {next(self._numbers)}")
        self._type_and_press("c")
        self.viewer.call("paste", self._note("paste", self._clipboard))

    async def cut(self):
        """Cut on the desktop, and paste that at once."""
        self._note("paste", self._type_and_press("x"))
        self.viewer.call("paste", self._clipboard)

    async def cut_then_copy(self):
        """Cut on the desktop, copy here before the cut is reported, and paste before or after that report."""
        self._type_and_press("x")
        self._copy(f"текст {next(self._numbers)}")
        await trio.sleep(self._draw.choice([0.1, 3]))
        self.viewer.call("paste", self._note("paste", self._clipboard))

    def _type_and_press(self, shortcut):
        self.viewer.call("type", key := self._new_key())
        self._fire("text", "keydown", key=shortcut, ctrlKey=True)
        return self._note("key", key + shortcut)

    def _copy(self, content):
        self._clipboard = content
        self._fire("window", "blur")
        self._fire("system-clipboard", "clipboardchange")

    def _copy_and_paste(self, content):
        self._copy(content)
        self.viewer.call("paste", self._note("paste", content))

    def _button(self, position, *, is_down):
        x, y = self._note("click" if is_down else "release", position)
        self._fire(
            "screen", "pointerdown" if is_down else "pointerup", clientX=x, clientY=y, button=0, buttons=+is_down
        )

    def _new_key(self):
        return self._note("key", chr(0x4E00 + next(self._numbers)))

    def _new_position(self):
        return 20 * next(self._numbers), 100

    def _note(self, kind, value):
        self.runs[-1].actions.append(Action(kind, value, trio.current_time()))
        return value

    def _fire(self, element, event, **fields):
        self.viewer.call("fire", element, event, fields)
