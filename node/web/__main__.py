"""The web server process: `python -P -m node.web HOME FD [onion]`, where FD is a listening socket."""

import signal
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

from node.runtime.startup import permanent_imports

with permanent_imports():
    import trio
    from hypercorn.config import Config
    from hypercorn.trio import serve

    from node.files.output_files import large_temporary_directory
    from node.home.data_directory import Home
    from node.web.app import make_app
    from pipeline.programs import enter

IDLE_S: Final = 75


def main(home: str, fd: str, reach: str = "") -> None:
    """Serve until the daemon kills this process. No state needs a clean shutdown."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent process handles Ctrl-C
    tempfile.tempdir = str(large_temporary_directory())  # an uploaded ZIP file is unpacked there
    config = Config()
    config.bind = [f"fd://{int(fd)}"]
    config.accesslog = None
    config.loglevel = "WARNING"
    config.include_server_header = False
    config.keep_alive_timeout = IDLE_S
    # hypercorn and starlette declare different ASGI message types
    app: Any = make_app(Home(Path(home)), has_onion=reach == "onion")
    trio.run(serve, app, config)


if __name__ == "__main__":
    enter(main, *sys.argv[1:])
