"""A TPM for tests."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def machine(folder: Path) -> Iterator[str]:
    """Run a separate TPM on a socket and yield its TCTI string for tpm2-tools."""
    assert shutil.which("swtpm"), "swtpm is not installed: run `./lucid setup test`"
    folder.mkdir()
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as control:
        server.bind(f"{folder}/sock")
        control.bind(f"{folder}/sock.ctrl")
        server.listen()
        control.listen()
        doors = [f"--server=type=unixio,fd={server.fileno()}", f"--ctrl=type=unixio,fd={control.fileno()}"]
        command = [
            *("setpriv", "--pdeathsig", "TERM", "--"),  # also if the test is killed
            "swtpm",
            "socket",
            "--tpm2",
            f"--tpmstate=dir={folder}",
            "--flags=startup-clear",
            "--log=file=/dev/null",
            *doors,
        ]
        with subprocess.Popen(command, pass_fds=[server.fileno(), control.fileno()]) as running:
            try:
                yield f"swtpm:path={folder}/sock"
            finally:
                running.terminate()
