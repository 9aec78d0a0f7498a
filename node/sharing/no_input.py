"""The input injector of a view-only session, which is connected to no desktop."""
# ruff: noqa: ARG002

from collections.abc import Iterable

from node.sharing.input_queue import InputInjector
from pipeline.sources.monitors import Monitor


class NoInputInjector(InputInjector):
    """Drops all input."""

    def monitors(self) -> list[Monitor]:
        """Return an empty list: the picture is not divided into monitors."""
        return []

    def close(self) -> None:
        """Do nothing."""

    def _is_visible(self) -> bool:
        return False

    def _stroke(self, keysym: int, modifiers: str) -> bool:
        return False

    def _borrow(self, keysym: int, modifiers: str, coming: Iterable[int]) -> bool:
        return False

    def _point(self, x: int, y: int) -> None:
        pass

    def _roll(self, down: int, right: int) -> None:
        pass

    def _button(self, number: int, modifiers: str, *, down: bool) -> None:
        pass

    def _sync(self) -> None:
        pass
