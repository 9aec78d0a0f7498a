"""Faster start-up for programs that import many modules."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def permanent_imports() -> Iterator[None]:
    """Pause the garbage collector during imports, and exempt what they create from all later collections.

    Modules live until the process ends, so scanning them finds nothing, yet it takes about a quarter of a command's CPU
    time. If the block imports nothing new, nothing is exempted: a long-running caller's garbage is still collected.
    """
    was_enabled = gc.isenabled()
    modules_before = len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if len(sys.modules) > modules_before:
            gc.freeze()
        if was_enabled:
            gc.enable()
