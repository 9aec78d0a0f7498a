"""Remembers the results of Argon2id, a pure function: the tests unlock the same vaults again and again.

The table is in shared memory, so a command that the fork server starts finds the key that an earlier one derived.
"""

import hashlib
import mmap
from collections.abc import Callable
from typing import Final

import nacl.bindings

SLOTS: Final = 4096
_DIGEST_BYTES: Final = 32
_SLOT_BYTES: Final = 128


def remembering(derive: Callable[..., bytes]) -> Callable[..., bytes]:
    """Wrap a function whose first argument is the size of its result.

    A slot holds a key and a digest of it and its arguments, so a slot that is taken or half written is a miss.
    """
    table = mmap.mmap(-1, SLOTS * _SLOT_BYTES)

    def remembered(size: int, *arguments: object) -> bytes:
        request = repr((size, arguments)).encode()
        start = int.from_bytes(hashlib.sha256(request).digest()) % SLOTS * _SLOT_BYTES
        slot = table[start : start + _SLOT_BYTES]
        key = slot[_DIGEST_BYTES:][:size]
        if hashlib.sha256(request + key).digest() != slot[:_DIGEST_BYTES]:
            key = derive(size, *arguments)
            if len(entry := hashlib.sha256(request + key).digest() + key) <= _SLOT_BYTES:
                table[start : start + len(entry)] = entry
        return key

    return remembered


def remember_derived_keys() -> None:
    """Take effect for this process, its forks, and the modules that are imported afterwards."""
    nacl.bindings.crypto_pwhash_alg = remembering(nacl.bindings.crypto_pwhash_alg)
