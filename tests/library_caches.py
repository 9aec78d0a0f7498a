"""Caches pure functions of libraries, because seeded tests sign, verify and hash the same bytes again and again.

None of Lucid's own code is skipped, errors are not cached, and a program with a real start has no caches.
"""

import sys
import tracemalloc
from collections.abc import Callable
from functools import lru_cache, wraps
from typing import Any, Final

ENTRIES: Final = 1 << 14
ARGUMENT_BYTES_MAX: Final = 1024
FUNCTIONS: Final = {
    "nacl.bindings": (
        "crypto_core_ed25519_add",
        "crypto_core_ed25519_is_valid_point",
        "crypto_core_ed25519_sub",
        "crypto_scalarmult_ed25519_base_noclamp",
        "crypto_scalarmult_ed25519_noclamp",
        "crypto_sign",
        "crypto_sign_open",
        "crypto_sign_seed_keypair",
    ),
    "trie.utils.nibbles": ("bytes_to_nibbles", "decode_nibbles"),
    "trie.utils.nodes": ("decode_node",),
}
_USERS: Final = ("consensus.", "nacl.bindings", "trie.")
"""The modules that may have imported the functions by name."""


def _copy(items: list[Any]) -> list[Any]:
    return [_copy(item) if type(item) is list else item for item in items]


def caching(function: Callable[..., Any]) -> Callable[..., Any]:
    """Cache the calls whose arguments are all short bytes. A result must be immutable, or nested lists of such."""
    cached = lru_cache(ENTRIES)(function)

    @wraps(function)
    def call(*arguments: object, **options: object) -> Any:
        if options or tracemalloc.is_tracing():  # a test of memory use would count the cache
            return function(*arguments, **options)
        for argument in arguments:
            if type(argument) is not bytes or len(argument) > ARGUMENT_BYTES_MAX:
                return function(*arguments)
        result = cached(*arguments)
        return _copy(result) if type(result) is list else result

    return call


def _share_jump_targets(code_stream: Any) -> None:
    """py-evm finds out again in every call which positions of a contract's code are instructions."""
    initialise = code_stream.__init__
    positions_in = lru_cache(256)(lambda _code: (set(), set()))

    def share(stream: Any, code_bytes: bytes) -> None:
        initialise(stream, code_bytes)
        stream.valid_positions, stream.invalid_positions = positions_in(code_bytes)

    code_stream.__init__ = share


def cache_libraries() -> None:
    """Take effect in the libraries that are already imported. Importing the others would cost more than it saves."""
    users = [vars(module) for name, module in sys.modules.copy().items() if name.startswith(_USERS)]
    for library in FUNCTIONS.keys() & sys.modules.keys():
        for name in FUNCTIONS[library]:
            cached = caching(function := getattr(sys.modules[library], name))
            for names in users:
                if names.get(name) is function:
                    names[name] = cached
    if module := sys.modules.get("eth.vm.code_stream"):
        _share_jump_targets(module.CodeStream)
        keccak = sys.modules["eth_hash.auto"].keccak
        keccak(b"")  # its first call chooses the implementation
        keccak.hasher = caching(keccak.hasher)


def pytest_collection_finish() -> None:
    cache_libraries()
