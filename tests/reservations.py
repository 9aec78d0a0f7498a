"""TCP ports and X display numbers that no other test process will use.

Binding port 0 and closing the socket is racy: the kernel can give that port to another process before the server
under test binds it. The ports here lie outside the kernel's ephemeral range, so it never hands them out. Test
processes exclude each other by binding an abstract Unix socket named after the number, until the process ends.
"""

import socket
from pathlib import Path
from random import SystemRandom
from typing import Final

PORTS: Final = range(11_000, 65_536)
"""Starts above the ports that browsers refuse to connect to."""
DISPLAYS: Final = range(600, 1_000)
"""Far above the numbers that an X server picks with -displayfd, which takes the lowest free one."""


def reserve(kind: str, number: int) -> bool:
    """Reserve a number until this process ends. Return False if any process, including this one, already has."""
    with socket.socket(socket.AF_UNIX) as claim:
        try:
            claim.bind(f"\0lucid-test-{kind}-{number}")
        except OSError:
            return False
        claim.detach()
    return True


def free_port(also: int = 0) -> int:
    """Reserve and return an unused loopback port. If `also` is given, the port that much higher is reserved too."""
    low, high = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    start = SystemRandom().randrange(len(PORTS))
    for step in range(len(PORTS)):
        port = PORTS[(start + 7919 * step) % len(PORTS)]  # a prime stride visits every port once
        wanted = {port, port + also}
        if all(number in PORTS and not low <= number <= high for number in wanted) and all(
            _is_unused(number) for number in wanted
        ):
            return port
    raise AssertionError(f"no free port outside the ephemeral range {low}-{high}")


def _is_unused(port: int) -> bool:
    if not reserve("port", port):  # before the probe, which could otherwise block the owner's server
        return False
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_display() -> int:
    """Reserve and return an X display number, which stays reserved while its server is restarted."""
    for number in DISPLAYS:
        traces = Path(f"/tmp/.X{number}-lock"), Path(f"/tmp/.X11-unix/X{number}")
        if not any(path.exists() for path in traces) and reserve("display", number):
            return number
    raise AssertionError(f"no free X display number in {DISPLAYS}")
