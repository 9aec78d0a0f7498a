"""X11 programs for tests: the openbox window manager and the FreeRDP client."""

import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from pipeline.child import child
from tests.system.waiting import within

FREERDP = "xfreerdp3" if shutil.which("xfreerdp3") else "xfreerdp"
"""The command of FreeRDP 2 (Debian 12) or FreeRDP 3 (Debian 13)."""


@asynccontextmanager
async def window_manager(display: str) -> AsyncIterator[int]:
    """Run openbox during the block, which starts once it manages windows, and yield its process ID.

    A window mapped while openbox starts is never shown, even long after its first properties appear. So openbox reports
    its own readiness through --startup.
    """
    reading, writing = os.pipe()
    command = ["env", f"DISPLAY={display}", "openbox", "--startup", "echo up"]
    async with trio.lowlevel.FdStream(reading) as pipe, child(command, stdout=writing) as openbox:
        os.close(writing)
        output = b""
        with within(lambda: f"openbox is not up on {display}"):
            while not output.endswith(b"up\n") and (more := await pipe.receive_some(4096)):
                output += more
        assert output.endswith(b"up\n"), f"openbox exited during start-up: {output!r}"
        yield openbox.pid
