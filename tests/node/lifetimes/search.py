"""Prints the kinds of violations that lifetimes find in the code on the path: `python -m … SEED LIFETIMES KIND…`.

A violation does not end a lifetime, so that one fault does not hide the others. The search ends with the last KIND.
"""

import sys

from tests.node.lifetimes.machine import Lifetime, live


def search(number, lifetimes, wanted):
    found = set()

    class Searching(Lifetime):
        def _require(self, holds, kind, detail):
            if not holds and kind not in found:
                found.add(kind)
                sys.__stdout__.write(f"{kind}\n")
                sys.__stdout__.flush()

        def teardown(self):
            super().teardown()
            if found >= wanted:
                raise KeyboardInterrupt  # Hypothesis would repeat the lifetime after any other exception

    try:
        live(number, lifetimes, 6, Searching)
    except KeyboardInterrupt:
        if not found >= wanted:
            raise


if __name__ == "__main__":
    search(int(sys.argv[1]), int(sys.argv[2]), set(sys.argv[3:]))
