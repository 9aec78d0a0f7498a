"""Runs a daemon, and logs the size of everything that it sends to peers.

`python counted_daemon.py LOG ARGUMENTS…` appends a line `NAME BYTES` for each frame of a channel, and a line
`wire BYTES` for each write to a connection.
"""

import runpy
import sys
from pathlib import Path

from node.libp2p.channels import Channels
from node.libp2p.connection import NoiseStream


def main() -> None:
    post = Channels.post
    encrypt = NoiseStream.encrypt
    with Path(sys.argv.pop(1)).open("a", buffering=1) as log:

        def counted_post(self, message):
            print(message.channel.name.lower(), len(message.frame), file=log)
            post(self, message)

        def counted_encrypt(self, plain):
            data = encrypt(self, plain)
            print("wire", len(data), file=log)
            return data

        Channels.post = counted_post
        NoiseStream.encrypt = counted_encrypt
        runpy.run_module("node", run_name="__main__")


if __name__ == "__main__":
    main()
