"""The process that runs a private Tor network with exits, in a network namespace: see `tests.node.tor.exits`.

It prints one line of JSON once the network is ready, and serves requests on a socket until that is closed.
"""

import json
import socket
import sys
from dataclasses import replace
from pathlib import Path
from typing import Final

import trio

from node.testbed.tor_network import FAST, TorNetwork, tor_network
from node.tor.blocking import wait_bootstrapped
from node.tor.interface import ManagedTor
from node.tor.supervisor import open_tor

NAME_SERVER: Final = "127.0.0.53"
SITES: Final = "198.51.100"
"""A network for documentation (RFC 5737), assigned to loopback. Towards 127.0.0.0/8, all exits share one address."""
CLOSED: Final = f"{SITES}.253"
"""An address at which nothing listens."""
EXITS: Final = replace(
    FAST,
    relays=5,
    exit_torrc="""\
ExitRelay 1
ExitPolicyRejectPrivate 0
ExitPolicy accept *:80, accept *:443, reject *:*
ServerDNSResolvConfFile "{folder}/../resolv.conf"
ServerDNSDetectHijacking 0
ServerDNSTestAddresses exits.test
""",
)
"""Five exits to ports 80 and 443, so that the network survives the loss of one."""
LEAD_S: Final = 17.0
"""On a busy machine, these relays miss a vote after the usual 7 s, and the network starts again."""


async def _serve(requests: socket.socket, net: TorNetwork) -> None:
    relays = {relay.address: relay for relay in net.relays}
    while True:
        await trio.lowlevel.wait_readable(requests)
        match requests.recv(100).decode().split():
            case ["bind", kind, address, port]:  # a socket stays in the namespace in which it was created
                with socket.socket(socket.AF_INET, int(kind)) as inner:
                    inner.bind((address, int(port)))
                    socket.send_fds(requests, [b"."], [inner.fileno()])
                continue
            case ["kill", address]:
                await net.stop(relays[address])
            case _:
                return
        requests.send(b".")


async def _run(requests: socket.socket, folder: Path) -> None:
    (folder / "resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")
    async with tor_network(folder, profile=EXITS, lead_s=LEAD_S) as net:
        mode = ManagedTor(folder / "product", net.torrc)
        async with open_tor(mode) as tor:
            await wait_bootstrapped(tor, lambda _line: None, lambda: "")
            print(json.dumps({"torrc": net.torrc, "socks": str(mode.socket("outside"))}), flush=True)
            await _serve(requests, net)


if __name__ == "__main__":
    trio.run(_run, socket.socket(fileno=int(sys.argv[1])), Path(sys.argv[2]))
