"""The viewer and `connect` make the same decisions about circuits, and read each other's streams."""

import json
from random import Random

import pytest

from node.sharing.circuits.choice import TICK_MS, CircuitChoice
from node.sharing.circuits.messages import PIECE_BYTES, CircuitMessage, CircuitMessageType
from node.sharing.protocol import SharingMessage, SharingMessageKind
from tests.viewer.scripts import run

pytestmark = pytest.mark.component


def history(seed):
    """Return five minutes of calls on random circuits, and what `connect` decides at each tick."""
    draw, choice = Random(seed), CircuitChoice(0, 0)
    round_trips, frozen, due, calls, steps = {0: draw.randrange(200, 900)}, {}, [], [], []

    def call(name, python, *arguments):
        calls.append([name, *arguments])
        return python(*arguments)

    for now in range(0, 300_000, TICK_MS):
        ready = [event for event in due if max(event[0], frozen.get(event[1], 0)) <= now]
        for event in ready:
            due.remove(event)
            _, circuit, sent = event
            if sent is None:
                round_trips |= {circuit: draw.randrange(200, 900)} if (is_open := draw.random() < 0.85) else {}
                call("onDialled", choice.on_dialled, now, circuit - 1, circuit if is_open else None)
            elif circuit in round_trips:
                call("onHeard", choice.on_heard, now, circuit)
                call("onPong", choice.on_pong, now, circuit, sent)
        if draw.random() < 0.006:
            victims = draw.sample([*round_trips], draw.randint(1, len(round_trips)))
            frozen |= dict.fromkeys(victims, now + draw.randrange(15_000))
        if draw.random() < 0.002 and len(round_trips) > 1:
            del round_trips[victim := draw.choice([*round_trips])]
            call("onClosed", choice.on_closed, now, victim)
        step = call("tick", choice.tick, now)
        steps.append([*step, choice.chosen, choice.number])
        round_trips = {circuit: ms for circuit, ms in round_trips.items() if circuit not in step.closes}
        due += [(now + ms, circuit, now) for circuit, ms in round_trips.items() if step.pings]
        due += [(now + draw.randrange(draw.choice([9_000, 9_000, 60_000])), now + 1, None)] * step.dials
    return calls, steps


def test_viewer_decides_as_connect_does():
    histories = [history(seed) for seed in range(12)]
    script = f"""console.log(JSON.stringify({json.dumps([calls for calls, _ in histories])}.map(calls => {{
        const choice = new viewer.CircuitChoice(0, 0)
        return calls.flatMap(([name, ...values]) => {{
          const step = choice[name](...values)
          return step ? [[step.pings, step.dials, step.closes, choice.chosen, choice.number]] : []
        }})
    }})))"""
    for (_, steps), theirs in zip(histories, run("circuits/choice.ts", script), strict=True):
        assert theirs == steps
    assert min(steps[-1][-1] for _, steps in histories) > 3


def test_viewer_cuts_and_joins_the_stream_as_the_desktop_does():
    draw = Random(1)
    sizes = [0, 1, PIECE_BYTES - 5, PIECE_BYTES - 4, 0, 3 * PIECE_BYTES, 7]
    messages = [SharingMessage(SharingMessageKind.FRAME, draw.randbytes(size)) for size in sizes]
    stream, pieces, at = b"".join(message.pack() for message in messages), [], 0
    while at < len(stream):
        start = max(0, at - draw.choice([0, 0, 3, 5_000]))  # another circuit repeats some bytes
        pieces.append([start, stream[start : start + draw.choice([1, 4, PIECE_BYTES])].hex()])
        at = max(at, start + len(pieces[-1][1]) // 2)
    script = f"""const incoming = new viewer.Incoming(), outgoing = new viewer.Outgoing()
        const hex = bytes => Buffer.from(bytes).toString("hex")
        const messages = {json.dumps(pieces)}.flatMap(([at, piece]) => incoming.accept(at, Buffer.from(piece, "hex")))
        const sent = messages.flatMap(message => {{
          const offset = outgoing.length
          outgoing.add(message)
          return outgoing.piecesFrom(offset)
        }})
        outgoing.acknowledge({len(stream) - 1})
        console.log(JSON.stringify([messages, sent, outgoing.piecesFrom(0)].map(list => list.map(hex))))"""
    received, sent, kept = run("circuits/stream.ts", script)
    assert received == [(b"F" + message.content).hex() for message in messages]
    at = 0
    for piece in map(bytes.fromhex, sent):
        expected = CircuitMessage(CircuitMessageType.DATA, (at,), stream[at : at + min(len(piece) - 10, PIECE_BYTES)])
        assert piece == b"m" + expected.pack()[5:]
        at += len(expected.data)
    last = CircuitMessage(CircuitMessageType.DATA, (len(stream) - 1,), stream[-1:])
    assert (at, kept) == (len(stream), [(b"m" + last.pack()[5:]).hex()])
