"""Drives a real input injector without the input queue, and halts the programs that it talks to."""

import os
import signal
import time
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path

import trio

from node.sharing.input.events import InputRefusedError, parse_actions
from node.sharing.input.input_queue import BATCH_KEYS
from node.sharing.input.x11_input import X11InputInjector
from node.virtual_desktops.x_server import virtual_display
from tests.keyboards import SHORTCUTS, Keyboard, Receiver, receiver
from tests.system.waiting import PATIENCE_S, wait_blocking

ASCII = "".join(map(chr, range(32, 127)))
RARE = "".join(map(chr, range(0x4E00, 0x4E00 + 150))) + "αΑéÉ😀"
"""More distinct characters than any layout has spare keys for."""
KEYS = [["k", shortcut.key, shortcut.modifiers] for shortcut in SHORTCUTS]
CLICK = [["b", 1, True, ""], ["b", 1, False, ""]]


def play(injector, actions):
    """Apply actions until one is refused, and return the reason for that, or None. Blocks."""
    events = list(parse_actions(actions))
    deadline = time.monotonic() + PATIENCE_S
    while True:
        state = injector.observe()
        if state.is_settled and not events:
            return None
        coming = [event.values[0] for event in events[1:500] if event.kind == "k"]
        batch = [event.values[0] for event in takewhile(lambda event: event.is_character, events[:BATCH_KEYS])]
        try:
            if state.is_settled and not state.owner_is_active:
                applied = injector.type_batch(batch, coming) if batch[1:] else injector.apply(events[0], coming)
                del events[:applied]
                if applied:
                    continue
        except InputRefusedError as refusal:
            injector.cancel()
            return str(refusal)
        assert time.monotonic() < deadline, f"{events[:3]} are still waiting in {state}"
        time.sleep(0.005)


async def send(injector, *actions):
    return await trio.to_thread.run_sync(play, injector, actions)


@contextmanager
def stopped(process):
    os.kill(process, signal.SIGSTOP)
    try:
        wait_blocking("halt", lambda: ") T " in Path(f"/proc/{process}/stat").read_text())
        yield
    finally:
        os.kill(process, signal.SIGCONT)


@asynccontextmanager
async def during_halt(process, act, *args, seconds=0.5):
    """Start `act` while a process is halted, and give it `seconds` to go wrong. The block runs just before the end."""
    async with trio.open_nursery() as nursery:
        with stopped(process):
            nursery.start_soon(act, *args)
            await trio.sleep(seconds)
            yield lambda: bool(nursery.child_tasks)


@dataclass
class Desktop:
    display: str
    hands: X11InputInjector
    keyboard: Keyboard
    program: Receiver

    async def play(self, *actions):
        return await send(self.hands, *actions)

    async def received(self, *actions):
        """Inject these actions and return everything that the program has received."""
        await self.play(*actions, ["k", "F9", ""])
        return await self.program.take("F9")


@asynccontextmanager
async def desktop(folder):
    async with virtual_display(640, 360) as display, receiver(display, folder) as program:
        keyboard = Keyboard(display)
        with closing(keyboard.connection), closing(X11InputInjector(display)) as hands:
            yield Desktop(display, hands, keyboard, program)
