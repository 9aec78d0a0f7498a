"""How the actions of this package report their progress."""

from collections.abc import Callable

StageProgress = Callable[[str, int, int], None]
"""A callback that receives the stage, such as "verified", the bytes done and the bytes in total."""


def no_progress(_stage: str, _done: int, _total: int) -> None:
    """Ignore a progress report."""
