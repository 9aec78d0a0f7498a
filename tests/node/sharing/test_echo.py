"""The acknowledgement of input never travels just ahead of the frame that shows the input's effect."""

import json

import trio
import trio.testing

from node.sharing.connections.guests import ECHO_S, PROMPT_BYTES, UNCONFIRMED_S, Guest
from node.sharing.protocol import SharingMessageKind as Kind


async def test_acknowledgement_follows_the_next_frame_or_leaves_alone(autojump_clock):
    writes = []

    async def send(data):
        kinds = ""
        while data:
            kinds, data = kinds + chr(data[0]), data[5 + int.from_bytes(data[1:5], "big") :]
        writes.append((round(trio.current_time() / ECHO_S, 1), kinds))

    guest = Guest(bytes(32), 0, send, watches=False)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(guest.serve)
        await trio.testing.wait_all_tasks_blocked()
        guest.acknowledge_input({"applied": 1})
        await trio.sleep(ECHO_S / 2)
        guest.offer(b"", 1, b"frame", is_key=True)
        await trio.sleep_until(2 * ECHO_S)
        for applied in (2, 3):  # further input does not postpone it
            guest.acknowledge_input({"applied": applied})
            await trio.sleep(0.8 * ECHO_S)
        await trio.sleep_until(5 * ECHO_S)
        guest.acknowledge_input({"applied": 4})
        guest.enqueue(Kind.NO, "the session is over")
    assert writes == [(0.5, "Fa"), (3, "a"), (5, "aN")]


async def test_only_an_echo_close_behind_other_data_is_padded(autojump_clock):
    writes = []

    async def send(data):
        writes.append(data)

    guest = Guest(bytes(32), 0, send, watches=False)
    steps = [(0, False), (0.5, True), (0.5, True), (0.5, False), (1.5, True)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(guest.serve)
        for number, (pause, is_echo) in enumerate(steps):
            await trio.sleep(pause * UNCONFIRMED_S)
            if is_echo:
                guest.acknowledge_input({"applied": number})
            guest.offer(b"", number, b"frame", is_key=True)
            await trio.testing.wait_all_tasks_blocked()
        guest.hang_up()
    assert [len(data) >= PROMPT_BYTES for data in writes] == [False, True, False, False, False]
    assert json.loads(writes[1][writes[1].index(b"{") :]) == {"applied": 1}
