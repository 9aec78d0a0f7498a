"""Randomness: one seed, and an independent generator for each purpose.

Each generator is derived with BLAKE3 from the seed and the name of its purpose. Adding a node, fault or check therefore
changes no other random values, and two runs that differ in one respect remain comparable.
"""

from random import Random

from blake3 import blake3

from consensus.encoding import encode


def derive(seed: int, *purpose: str | int | bytes) -> Random:
    """Return the generator for a purpose, regardless of the order of calls. `seed` is a signed 64-bit integer."""
    return Random(int.from_bytes(blake3(encode([seed, *purpose])).digest()))  # noqa: S311 - a simulation, no secret
