"""Deeply nested RLP lists."""


def nested(depth: int) -> bytes:
    """Return RLP lists nested to the given depth."""
    made = b""
    for _ in range(depth):
        size = len(made)
        length = size.to_bytes((size.bit_length() + 7) // 8, "big")
        made = (bytes([0xC0 + size]) if size < 56 else bytes([0xF7 + len(length)]) + length) + made
    return made
