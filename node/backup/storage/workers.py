"""Runs requests to a destination in a few threads, with only that many results in memory."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from itertools import islice
from typing import Final, TypeVar

WORKERS: Final = 4
ProgressCallback = Callable[[int, int], None]
"""A progress callback: bytes done, and bytes in total."""
_Item = TypeVar("_Item")
_Result = TypeVar("_Result")


def in_order(work: Callable[[_Item], _Result], items: Iterable[_Item]) -> Iterator[_Result]:
    """Yield the result for each item, in the order of the items."""
    todo = iter(items)
    with ThreadPoolExecutor(WORKERS) as pool:
        running = [pool.submit(work, item) for item in islice(todo, WORKERS)]
        try:
            while running:
                yield running.pop(0).result()
                running += [pool.submit(work, item) for item in islice(todo, 1)]
        finally:
            pool.shutdown(cancel_futures=True)


def as_finished(work: Callable[[_Item], _Result], items: Iterable[_Item]) -> Iterator[_Result]:
    """Yield the result for each item as soon as it is ready, so that one slow request holds up no other."""
    todo = iter(items)
    with ThreadPoolExecutor(WORKERS) as pool:
        running = {pool.submit(work, item) for item in islice(todo, WORKERS)}
        try:
            while running:
                finished, running = wait(running, return_when=FIRST_COMPLETED)
                results = [future.result() for future in finished]
                running |= {pool.submit(work, item) for item in islice(todo, len(finished))}
                yield from results
        finally:
            pool.shutdown(cancel_futures=True)
