"""The machine's only way out: one SOCKS4 connection on standard input and output, to a relay of the private network.

Usage: relay_proxy.py PREFIX, such as 127.9.9. Source: the SOCKS 4 protocol, "CONNECT".
"""

import os
import socket
import sys

OR_PORT = 5000
REQUEST_BYTES = 9
"""tor sends an empty user name."""


def main(prefix):
    request = b""
    while len(request) < REQUEST_BYTES and (part := os.read(0, REQUEST_BYTES - len(request))):
        request += part
    host, port = socket.inet_ntoa(request[4:8]), int.from_bytes(request[2:4], "big")
    if prefix.startswith("127.") and host.startswith(f"{prefix}.") and port == OR_PORT:
        os.write(1, b"\0\x5a" + bytes(6))
        os.execvp("socat", ["socat", "-", f"TCP:{host}:{port}"])


if __name__ == "__main__":
    main(sys.argv[1])
