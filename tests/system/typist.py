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
READING_S: Final = 2.0
"""The time for which the guest reads the report of a loss."""
PREAMBLE: Final = "".join(f"Line {number} was here before the guest. {'=' * (number % 23)}\n" for number in range(60))
"""Initial text, long enough to scroll from the first round."""
TEXT_AREA: Final = (10, 80, 400, 100)
"""A part of the owner's screen with text in it, and without the caret, the counter or the indicator."""
_IS_UNDELIVERED: Final = "return lucid.heldInput || lucid.inputLoss"


class InputLostError(Exception):
    """The viewer reports a loss."""


class Typist:
    """A simulated guest that works in rounds and tracks the expected text. A mismatch raises AssertionError.

    It types blindly, whatever the video shows, and notices a loss only when it waits for a result.
    """

    def __init__(self, window: Window, owner_display: str, document: Path, draw: random.Random) -> None:
        self.source, self.counts = PREAMBLE, Counter[str]()
        self._window, self._owner_display, self._document, self._draw = window, owner_display, document, draw
        self._history = list[str]()
        """The text before each key since the last save."""

    async def work_one_round(self) -> None:
        """Click, type, use the clipboard in both directions, save and scroll. A loss ends the round early."""
        first, second = self._draw.sample([self._paste, self._copy], 2)
        steps = [self._click, self._type_lines, first, self._click, second, self._save, self._scroll]
        while steps:
            try:
                await steps.pop(0)()
            except InputLostError:
                steps = [self._continue, self._save]

    async def _notice_loss(self) -> None:
        if await self._window.page.run("return lucid.inputLoss"):
            raise InputLostError

    async def _continue(self) -> None:
        """Take the viewer's word for how much is missing, so that the next save checks the prefix and the count."""
        await trio.sleep(READING_S)
        loss = await self._window.until(
            "document.querySelector('#continue').ariaDisabled == 'false' && lucid.inputLoss"
        )
        missing = loss["keys"] + loss["pastes"]
        assert missing <= len(self._history), f"the viewer reports {loss} after {len(self._history)} keys"
        for _ in range(missing):
            self.source = self._history.pop()
        await self._window.click("#continue")
        await self._keys("ctrl+End")

    async def _click(self) -> None:
        """Move the caret away and back. If a key overtakes the click, what follows lands in the middle of the text."""
        await self._window.click("canvas")
        await self._keys("ctrl+End")

    async def _type_lines(self) -> None:
        for _ in range(self._draw.randint(1, 3)):
            line = self._line(WORDS)
            typo_at = self._draw.randrange(len(line))
            await self._type(line[:typo_at] + "q")
            await self._keys("BackSpace")
            self.source = self.source[:-1]
            await self._type(line[typo_at:])
            await self._keys("Return")
            self.source += "\n"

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
                await self._notice_loss()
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
            while await self._window.page.run(_IS_UNDELIVERED) or self._document.read_text() != self.source:
                await self._notice_loss()
                await trio.sleep(0.2)
        self._history.clear()

    async def _scroll(self) -> None:
        for button in (4, 5):
            before = await self._settled_text_area()
            await self._window.xdotool("mousemove", *await self._window.locate("canvas"))
            await self._window.xdotool("click", "--repeat", 3, "--delay", 100, button)
            with within(lambda: "the owner's editor does not scroll"):
                while await trio.to_thread.run_sync(self._text_area) == before:
                    await self._notice_loss()
                    await trio.sleep(0.5)
            self.counts["scrolls"] += 1

    async def _settled_text_area(self) -> bytes:
        """Wait for the editor's scroll animation to end, so that it is not mistaken for the wheel's effect."""
        before = b""
        with within(lambda: "the owner's editor keeps scrolling"):
            while before != (before := await trio.to_thread.run_sync(self._text_area)):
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
        self._history += [self.source + text[:length] for length in range(len(text))]
        self.source += text

    async def _keys(self, *keys: str) -> None:
        await self._window.xdotool("key", "--delay", 2 * KEY_MS, *keys)
        self.counts["keys"] += len(keys)
        self._history += [self.source] * len(keys)

    def _xclip(self) -> list[str]:
        return ["xclip", "-display", self._window.display, "-selection", "clipboard"]

    async def _clipboard(self) -> str:
        read = await trio.run_process([*self._xclip(), "-o"], capture_stdout=True, capture_stderr=True, check=False)
        return read.stdout.decode()

    def _text_area(self) -> bytes:
        with closing(open_display(self._owner_display)) as connection:
            return connection.screen().root.get_image(*TEXT_AREA, X.ZPixmap, 0xFFFFFF).data
