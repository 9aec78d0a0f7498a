"""A guest who edits a document in the owner's editor, by real key and mouse events in a browser window."""

import os
import random
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Final

import trio
from Xlib import X

from pipeline.child import child
from pipeline.sources.x11.display import open_display
from tests.system.waiting import within
from tests.windowed import Window

LAYOUT: Final = "de"
"""The guest's keyboard layout. The owner's is `us`, which has no keys for some of these words."""
WORDS: Final = (
    *("the", "report", "is", "due", "on", "Monday", "and", "all", "Invoices", "follow", "quickly", "lazy", "zebra"),
    *("Größe", "für", "Äpfel", "schön", "12,50€", "ann@example.org", "(draft)", "[x]", "a|b", "C:\\tmp", "100%"),
    *("ls", "-la", "#7", '"quoted"', "it's", "x_y", "OK?", "No!", "2+2=4", "{}", "<p>", "a/b;"),
)
PASTED_WORDS: Final = (*WORDS, "привет", "日本語", "naïve", "→", "🙂", "\t")
KEY_MS: Final = 70
PREAMBLE: Final = "".join(f"Line {number} was here before the guest. {'=' * (number % 23)}\n" for number in range(60))
"""Initial text, long enough to scroll from the first round."""
TEXT_AREA: Final = (10, 80, 400, 100)
"""A part of the owner's screen with text in it, and without the caret, the counter or the indicator."""


class Typist:
    """A simulated guest that works in rounds and tracks the expected text. A mismatch raises AssertionError."""

    def __init__(self, window: Window, owner_display: str, document: Path, draw: random.Random) -> None:
        self.source, self.counts = PREAMBLE, Counter[str]()
        self._window, self._owner_display, self._document, self._draw = window, owner_display, document, draw

    async def start(self) -> None:
        await self._window.click("canvas")
        await trio.sleep(2)  # the window manager holds a click back, and on a busy machine a key could overtake it
        await self._keys("ctrl+End")

    async def work_one_round(self) -> None:
        """Type, use the clipboard in both directions, save and scroll. Only clicks wait for live video."""
        await self._type_lines()
        steps = [self._paste, self._copy]
        self._draw.shuffle(steps)
        for step in steps:
            await step()
        await self._save()
        await self._scroll()

    async def _type_lines(self) -> None:
        for _ in range(self._draw.randint(1, 3)):
            line = self._line(WORDS)
            typo_at = self._draw.randrange(len(line))
            await self._type(line[:typo_at] + "q")
            await self._keys("BackSpace")
            await self._type(line[typo_at:])
            await self._keys("Return")
            self.source += line + "\n"

    async def _paste(self) -> None:
        """Copy in another program on the guest's machine, and paste on the owner's."""
        text = "".join(self._line(PASTED_WORDS) + "\n" for _ in range(self._draw.randint(1, 8)))
        file = self._document.with_name("guest-clipboard")
        file.write_text(text)
        async with child([*self._xclip(), "-quiet", "-i", str(file)]):
            with within(lambda: "xclip did not take the guest's clipboard"):
                while await self._clipboard() != text:
                    await trio.sleep(0.1)
            await self._keys("ctrl+v")
            self.source += text
            self.counts["pastes"] += 1
            await self._type_lines()  # meanwhile the browser reads the clipboard

    async def _copy(self) -> None:
        """Copy the last line on the owner's machine, find it on the guest's, and paste it again."""
        line, text = self.source.splitlines(keepends=True)[-1], ""
        await self._keys("shift+Up", "ctrl+c", "ctrl+End")
        with within(lambda: f"the guest's clipboard has {text!r} instead of {line!r}"):
            while (text := await self._clipboard()) != line:
                script = "return !document.querySelector('#take').hidden && document.body.dataset.stale !== 'true'"
                if await self._window.page.run(script):
                    await self._window.click("#take")
                await trio.sleep(0.3)
        await self._keys("ctrl+v")
        self.source += line
        self.counts["copies"] += 1
        await self._type_lines()

    async def _save(self) -> None:
        await self._keys("ctrl+s")
        with within(self._difference, 60):
            while self._document.read_text() != self.source:
                await trio.sleep(0.2)

    async def _scroll(self) -> None:
        """Turn the wheel until the owner's editor scrolls: the viewer drops wheel events while the video is stale."""
        for button in (4, 5):
            before = await self._settled_text_area()
            with within(lambda: "the owner's editor does not scroll"):
                while self._text_area() == before:
                    await self._window.xdotool("mousemove", *await self._window.locate("canvas"))
                    await self._window.xdotool("click", "--repeat", 3, "--delay", 100, button)
                    await trio.sleep(1.5)
            self.counts["scrolls"] += 1

    async def _settled_text_area(self) -> bytes:
        """Wait for the editor's scroll animation to end, so that it is not mistaken for the wheel's effect."""
        before = b""
        with within(lambda: "the owner's editor keeps scrolling"):
            while before != (before := self._text_area()):
                await trio.sleep(1)
        return before

    def _difference(self) -> str:
        saved = self._document.read_text()
        at = len(os.path.commonprefix([saved, self.source]))  # noqa: RUF071 - these are texts
        around = slice(max(0, at - 20), at + 60)
        return f"at character {at} the saved document has {saved[around]!r} instead of {self.source[around]!r}"

    def _line(self, words: tuple[str, ...]) -> str:
        self.counts["lines"] += 1
        return f"{self.counts['lines']}. " + " ".join(self._draw.choices(words, k=self._draw.randint(4, 9)))

    async def _type(self, text: str) -> None:
        await self._window.xdotool("type", "--delay", 2 * KEY_MS, "--", text)  # xdotool waits half of it
        self.counts["keys"] += len(text)

    async def _keys(self, *keys: str) -> None:
        await self._window.xdotool("key", "--delay", 2 * KEY_MS, *keys)
        self.counts["keys"] += len(keys)

    def _xclip(self) -> list[str]:
        return ["xclip", "-display", self._window.display, "-selection", "clipboard"]

    async def _clipboard(self) -> str:
        read = await trio.run_process([*self._xclip(), "-o"], capture_stdout=True, capture_stderr=True, check=False)
        return read.stdout.decode()

    def _text_area(self) -> bytes:
        with closing(open_display(self._owner_display)) as connection:
            return connection.screen().root.get_image(*TEXT_AREA, X.ZPixmap, 0xFFFFFF).data
