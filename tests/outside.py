"""Find out which outside hosts a command tries to reach: `python -m tests.outside COMMAND…`.

The command and its children run under strace in a network namespace of their own. Its default route ends at an
interface inside the namespace, so programs believe that they are online and no packet can leave.
"""

import ipaddress
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from tests.system.enclosed import UNSHARE

DEAD_END: Final = (
    "ip link set lo up && ip link add here type veth peer name nowhere && ip link set here up && ip link set nowhere up"
    " && ip address add 192.0.2.2/24 dev here && ip route add default dev here"
)
_STRACE: Final = ("strace", "-f", "-qq", "-yy", "--seccomp-bpf", "-s8", "-e", "signal=none")
_CALLS: Final = "trace=connect,sendto,sendmsg,sendmmsg"
_ADDRESS: Final = re.compile(r'sin6?_port=htons\((\d+)\),[^}]*?(?:inet_addr\(|inet_pton\(AF_INET6, )"([^"]+)"')
_SEND_TO_PEER: Final = re.compile(r"send\w+\(\d+<UDP(?:v6)?:\[.*?->\[?([0-9a-f.:]+)\]?:(\d+)\]>")
_DNS_PORT: Final = "53"
_ROUTE_PROBES: Final = {("2001:4860:4860::8888", "443"), ("18.0.0.1", "9")}
"""Chromium and tor ask the kernel for a route by connecting a UDP socket to these. That sends no packet."""


def attempts(trace: Iterable[str]) -> list[str]:
    """Return the outside addresses in strace's output, and the name servers: even a local one forwards its queries."""
    addresses = set[str]()
    for line in trace:
        peers = [(host, port) for port, host in _ADDRESS.findall(line)] + _SEND_TO_PEER.findall(line)
        for host, port in peers:
            address = ipaddress.ip_address(host.removeprefix("::ffff:"))
            is_probe = (host, port) in _ROUTE_PROBES and re.search(r"connect\(\d+<UDP", line)
            if port == _DNS_PORT or not (address.is_loopback or address.is_unspecified or is_probe):
                addresses.add(f"{host} port {port}")
    return sorted(addresses)


def watch(command: Sequence[str]) -> tuple[int, list[str]]:
    """Run a command; return its exit status and what it tried to reach."""
    with tempfile.TemporaryDirectory(prefix="lucid-") as folder:
        trace = Path(folder, "trace")
        trace.touch()
        traced = [*_STRACE, "-e", _CALLS, "-o", str(trace), *command]
        done = subprocess.run([*UNSHARE, "sh", "-c", f'{DEAD_END} && exec "$@"', "sh", *traced], check=False)
        with trace.open(errors="replace") as lines:
            return done.returncode, attempts(lines)


if __name__ == "__main__":
    status, tried = watch(sys.argv[1:])
    print("\n".join(f"tried to reach {peer}" for peer in tried) or "no attempt to reach an outside host")
    sys.exit(status or bool(tried))
