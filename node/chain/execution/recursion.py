"""Keeps Python's recursion limit within the C stack in a process that has imported py-evm."""

import sys

from eth import EVM_RECURSION_LIMIT


def limit_recursion() -> None:
    """Lower the limit of 100,000 that py_ecc sets on import, at which deeply nested JSON crashes the interpreter.

    Half of the new limit is for the deepest chain of calls, and half for a precompile at its end.
    """
    sys.setrecursionlimit(2 * EVM_RECURSION_LIMIT)
