"""Rows with keys of all types and many lengths."""

from random import Random

from node.store import Key


def many_rows(count: int) -> dict[tuple[str, Key], bytes]:
    """Return rows in several tables, with keys of all types and of 15 to over 400 bytes, so that key orders differ."""
    random = Random(31)
    rows = dict[tuple[str, Key], bytes]()
    for number in range(count):
        length = random.choice([0, 1, 2, 7, 32, 33, 64]) if number % 100 else 200
        part = random.choice([random.randbytes(length), random.randbytes(length).hex(), length])
        rows[random.choice(["t", "t\0", "a-much-longer-name", "zz"]), (part, number)] = random.randbytes(number % 40)
    return rows
