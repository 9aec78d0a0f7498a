"""A guest is stopped once before pasting what someone else has put on the desktop's clipboard."""

import pytest
import trio

from node.sharing.clipboards.paste_check import COPY_S, PasteCheck
from node.sharing.input.events import InputRefusedError, parse_actions
from tests.node.sharing.fake_devices import FakeDevices

ANN, BOB = b"a" * 32, b"b" * 32
MOVE, COPY, PASTE = parse_actions([["m", 1, 1], ["k", "c", "c"], ["k", "v", "c"]])


async def expect_one_stop(check, node):
    with pytest.raises(InputRefusedError, match="someone else"):
        await check.prepare(node, PASTE)
    assert await check.prepare(node, PASTE)


async def test_guest_pastes_own_copy_and_another_guest_is_told(autojump_clock):
    check = PasteCheck(clipboard := FakeDevices())
    await check.prepare(ANN, COPY)
    clipboard.copies += 1
    check.observe()
    await trio.sleep(60)
    assert await check.prepare(ANN, PASTE)
    await expect_one_stop(check, BOB)
    assert await check.write(BOB, "text")
    assert await check.prepare(BOB, PASTE)
    await expect_one_stop(check, ANN)


@pytest.mark.parametrize(("seconds", "owner_is_active"), [(COPY_S, False), (0, True)])
async def test_copy_of_the_owner_or_a_program_is_not_the_guests(seconds, owner_is_active, autojump_clock):
    check = PasteCheck(clipboard := FakeDevices())
    await check.prepare(ANN, COPY)
    await trio.sleep(seconds)
    await check.prepare(ANN, MOVE)
    check.observe(owner_is_active=owner_is_active)
    clipboard.copies += 1
    await expect_one_stop(check, ANN)


async def test_key_returns_to_the_queue_after_a_hanging_desktop(autojump_clock):
    check = PasteCheck(clipboard := FakeDevices())
    clipboard.expect_paste = lambda **_: trio.sleep(30)
    assert not await check.prepare(ANN, PASTE)
