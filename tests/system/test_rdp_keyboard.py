"""Text typed in xfreerdp reaches a program behind xrdp, regardless of changes made while the keyboard was denied."""

import json
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path

import pytest
import trio
from Xlib.ext import xinput

from node.sharing.host.rdp_host import rdp_server
from node.sharing.input.x11_input import X11InputInjector
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.clock import wall_ms
from pipeline.sources.activity.audit import audit
from pipeline.sources.activity.input_origins import GuestSources
from tests.injecting import play
from tests.keyboards import CTRL, Keyboard, Setting, receiver, text_of
from tests.system.waiting import awaited, within
from tests.system.windows import FREERDP, window_manager
from tests.windowed import xdotool

pytestmark = pytest.mark.system

F9, C = 75, 54


async def forward(door: Path, client: trio.SocketStream) -> None:
    async def copy(source: trio.SocketStream, target: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in source:
                await target.send_all(data)
        nursery.cancel_scope.cancel()

    async with await trio.open_unix_socket(str(door)) as server, trio.open_nursery() as nursery:
        nursery.start_soon(copy, client, server)
        nursery.start_soon(copy, server, client)


@pytest.mark.parametrize(("layout", "text"), [("de", "Öl für zy@€ê"), ("ru", "Привет, 1")], ids=["de", "ru"])
async def test_input_is_correct_with_lock_keys_set_while_keyboard_denied(
    layout: str, text: str, walls: None, tmp_path: Path
) -> None:
    async with (
        rdp_server() as server,
        receiver(server.display, tmp_path) as program,
        virtual_display(1100, 800) as display,
        window_manager(display),
        trio.open_nursery() as nursery,
    ):
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, partial(forward, server.door), [listener])
        guest, desktop, hands = Keyboard(display), Keyboard(server.display), X11InputInjector(server.display)
        hands.act_for("browser")
        send, trail = trio.open_memory_channel(inf)
        sources = GuestSources(hands.x_client, hands.guests, lambda: "rdp")
        await nursery.start(
            partial(audit, send, display=server.display, now=wall_ms, stop=trio.Event(), sources=sources)
        )
        await guest.set(Setting(layout, caps_lock=True, num_lock=True))
        guest.press(F9)  # applies the layout to the XTEST keyboard

        async def allow(*rights: str) -> None:
            server.allow(["mouse", *rights])
            device = desktop.device("xrdpKeyboard")
            query = partial(desktop.connection.xinput_query_device, device)
            await awaited(
                "change of the right", lambda: (query().devices[0].use == xinput.SlaveKeyboard) is bool(rights)
            )

        address = f"/v:127.0.0.1:{listener.socket.getsockname()[1]}"
        async with child(
            [
                "env",
                f"DISPLAY={display}",
                f"HOME={tmp_path}",
                FREERDP,
                address,
                "/u:g",
                "/p:g",
                "/cert:ignore",
                "+clipboard",
            ]
        ):
            await allow()
            with within(lambda: "xfreerdp does not connect"):
                while b"ButtonPress" not in (tmp_path / "xev.log").read_bytes():
                    await xdotool(display, "mousemove", 550, 400, "click", 1, "sleep", 0.3)
            await allow("keyboard")
            for letter in text:
                for chord in guest.chords(letter):
                    guest.press(*chord)
            guest.press(CTRL, C)
            guest.press(F9)
            assert text_of(await program.take("F9")) == text + "\x03"
            assert not hands.owner_is_active, "an RDP guest is not the owner"
            play(hands, [["t", "Zß€я"], ["k", "F9", ""]])
            assert text_of(await program.take("F9")) == "Zß€я", "a guest with a browser types beside it"
            pressed_f9 = set()
            with within(lambda: f"the trail ascribes F9 to {pressed_f9}"):
                while pressed_f9 != {"rdp", "browser"}:
                    lines = map(json.loads, getattr(await trail.receive(), "data", b"").splitlines())
                    pressed_f9 |= {line.get("node") for line in lines if line["k"] == "key" and "fn" in line["n"]}
            copied = list[str]()
            nursery.start_soon(server.clipboard.watch, lambda: True, copied.append)
            (tmp_path / "copied").write_text(text)
            async with child(["xclip", "-quiet", "-display", display, "-selection", "clipboard", f"{tmp_path}/copied"]):
                await awaited("text from the guest's clipboard", lambda: text in copied)
        hands.close()
        for keyboard in (guest, desktop):
            keyboard.connection.close()
        nursery.cancel_scope.cancel()
