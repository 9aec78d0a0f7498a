"""A private Tor network shared by all tests of a run. It starts on first use, in a separate process."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest


@dataclass(frozen=True, slots=True)
class PrivateTor:
    """The description that `node.testbed.tor_network` prints: a torrc for more clients, and the running clients."""

    folder: Path
    torrc: str
    controls: tuple[Path, ...]
    socks: tuple[Path, ...]

    description: str


RUNNING: Final = "LUCID_TEST_TOR"
TOR_USER: Final = 1  # daemon


def parse_network(folder: Path, description: str) -> PrivateTor:
    ready = json.loads(description)
    controls, socks = (tuple(Path(client[what]) for client in ready["clients"]) for what in ("control", "socks"))
    return PrivateTor(folder, ready["torrc"], controls, socks, description)


@contextmanager
def private_network() -> Iterator[PrivateTor]:
    with tempfile.TemporaryDirectory(prefix="tn") as folder:
        command = [sys.executable, "-P", "-m", "node.testbed.tor_network", folder, "--clients", "3"]
        if os.geteuid() == 0:  # the clients stand in for the system's tor
            command += ["--user", str(TOR_USER)]
        running = subprocess.Popen(
            ["setpriv", "--pdeathsig", "TERM", "--", *command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE
        )
        assert running.stdout is not None
        try:
            output = running.stdout.readline()
            assert output, f"the private Tor network did not start: it ended with {running.wait()}"
            yield parse_network(Path(folder), output.decode())
        finally:
            running.terminate()
            running.stdout.close()
            assert running.wait(30) == 0


@pytest.fixture(scope="session")
def private_tor() -> Iterator[PrivateTor]:
    """A network of four relays and three clients. Starting it costs the first test about 15 s.

    If the environment variable RUNNING describes a network, as it does for tests without interfaces, that one is used.
    """
    if RUNNING in os.environ:
        yield parse_network(Path(os.environ["TMPDIR"]), os.environ[RUNNING])
        return
    with private_network() as network:
        yield network
