"""The handover of the unlocked keys, except the voting keys, to a child process.

They travel on a socket, because another process of the same user can open a pipe or a memory file through /proc.
"""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from node.home.data_directory import Home
from node.wallet.passphrases import use_unlocked
from node.wallet.vault import Secrets, open_vault, seal_vault


@contextmanager
def offer_keys(secrets: Secrets) -> Iterator[int]:
    """Yield a descriptor for the child to inherit, from which the keys can be read once."""
    sender, receiver = socket.socketpair()
    with receiver:
        with sender:  # a vault has about 64 KiB at most, which fits in the socket's buffer
            sender.sendall(seal_vault(replace(secrets, eras=None), None), socket.MSG_DONTWAIT)
        yield receiver.fileno()


def receive_keys(home: Home, offer: str) -> Secrets:
    """Read the keys from the descriptor numbered `offer`, and close it. A 0.4.0 parent may pass the vault in hex."""
    if offer.isdecimal():
        with open(int(offer), "rb") as source:
            vault = source.read()
    else:
        vault = bytes.fromhex(offer)
    secrets = open_vault(vault, None)
    use_unlocked(home, secrets)
    return secrets
