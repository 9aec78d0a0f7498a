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
    send = NoiseStream.send
    with Path(sys.argv.pop(1)).open("a", buffering=1) as log:

        def counted_post(self, message):
            print(message.channel.name.lower(), len(message.frame), file=log)
            post(self, message)

        async def counted_send(self, plain):
            before = self.sent
            await send(self, plain)
            print("wire", self.sent - before, file=log)

        Channels.post = counted_post
        NoiseStream.send = counted_send
        runpy.run_module("node", run_name="__main__")


if __name__ == "__main__":
    main()
