"""Runs a module of Lucid, or the benchmark's workload, and logs when keys and frames pass certain points in it.

    python -P stage_probes.py LOG MODULE [ARGUMENT...]

Each line of LOG has a time on the monotonic clock, an event and its values. The probes wrap functions from outside, so
the product has none of this code, and a release can be measured as well. tests/bench/stages.py reads the log.
"""

import re
import runpy
import sys
import time

LOG, MODULE, *ARGUMENTS = sys.argv[1:]
_log = open(LOG, "a", buffering=1, encoding="ascii")  # noqa: SIM115 - it is needed until the process ends


def note(event, *values, at=None):
    """Log an event."""
    _log.write(" ".join(map(str, (at or time.monotonic(), event, *values))) + "\n")


def after(owner, name, probe):
    """Call `probe` after each call of a function, with the call's start time, its result and its arguments."""
    function = getattr(owner, name)

    def probed(*arguments, **options):
        started = time.monotonic()
        result = function(*arguments, **options)
        probe(started, result, *arguments)
        return result

    setattr(owner, name, probed)


def fingerprint(frame):
    """Return what identifies a frame before it has a number."""
    return bytes(frame[-12:]).hex()


def probe_owner():
    """Log each letter's arrival and each frame's way to the guest, and probe the screen process too."""
    from node.sharing.connections.broadcast import Broadcast
    from node.sharing.connections.pacing import FramePacer
    from node.sharing.links.websocket_stream import WebSocketStream
    from pipeline.sources import capture

    receive = WebSocketStream.receive

    async def probed_receive(stream):
        kind, content = await receive(stream)
        for letter in re.findall(rb'\["t","([a-z])"\]', content):
            note("received", letter.decode())
        return kind, content

    def shown(started, _result, broadcast, fragment):
        note("offered", fingerprint(fragment.data), broadcast.number, at=started)

    WebSocketStream.receive = probed_receive
    after(Broadcast, "show", shown)
    after(FramePacer, "take", lambda _started, frame, *_: frame and note("taken", frame.number))
    capture.python_command = lambda *words: [sys.executable, "-P", __file__, LOG, *words]


def probe_screen():
    """Log when each frame was grabbed and encoded, and the letter in it."""
    from pipeline.sources import screen

    grab = {}

    def grabbed(started, _is_new, _capture, _view, segment):
        # The band of tests/bench/desk.py, which a release's process cannot import.
        row = segment.buffer.pixels[segment.area.height - 28, 2 * 32 + 16 : 10 * 32 : 32, 1]
        grab.update(started=started, ended=time.monotonic(), squares="".join(str(int(one > 127)) for one in row))

    def written(started, _result, message):
        if message.kind is screen.MessageKind.PICTURE and grab:
            note("grabbing", grab["squares"], at=grab["started"])
            note("grabbed", at=grab["ended"])
            note("encoded", fingerprint(message.body), at=started)

    after(screen.ScreenCapture, "_grab", grabbed)
    after(screen, "_write_message", written)
    return screen.main


def probe_workload():
    """Log when the application has received each letter, and when it has drawn it."""
    from tests.bench import desk

    letters = [0]

    def drawn(started, _result, workload, _picture):
        if workload._letter != letters[-1]:
            letters.append(workload._letter)
            letter = chr(ord("a") - 1 + workload._letter)
            note("injected", letter, at=started)
            note("drawn", letter)

    after(desk.Workload, "draw_band", drawn)
    return desk.main


sys.argv = [MODULE, *ARGUMENTS]
if MODULE == "node":
    probe_owner()
    runpy.run_module(MODULE, run_name="__main__")
else:
    from pipeline.programs import enter

    enter({"pipeline.sources.screen": probe_screen, "tests.bench.desk": probe_workload}[MODULE]())
