"""Faster start-up for programs that import many modules."""

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from typing import Any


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
        with _deferred_dataclass_methods():
            yield
    finally:
        if len(sys.modules) > modules_before:
            gc.freeze()
        if was_enabled:
            gc.enable()


@contextmanager
def _deferred_dataclass_methods() -> Iterator[None]:
    """Let the dataclasses that the block defines compile each generated method on its first use.

    Python 3.11 and 3.12 compile six methods per class one by one, which is a quarter of the daemon's imports, and most
    are never called. Later versions compile them together and have no `_create_fn`.
    """
    namespace = vars(import_module("dataclasses"))
    create = namespace.get("_create_fn")
    if create is None or create.__module__ == __name__:  # nothing to defer, or an enclosing block already does
        yield
        return

    def defer(name: str, *arguments: object, **options: object) -> _DeferredMethod:
        return _DeferredMethod(name, partial(create, name, *arguments, **options))

    namespace["_create_fn"] = defer
    try:
        yield
    finally:
        namespace["_create_fn"] = create


class _DeferredMethod:
    """A descriptor that replaces itself in its class with the method that `compile_method` returns."""

    def __init__(self, name: str, compile_method: Callable[[], Any]) -> None:
        self.__name__ = name
        self.__qualname__ = f"__create_fn__.<locals>.{name}"  # pprint recognises a generated __repr__ by this
        self._compile = compile_method
        self._method: Any = None

    def _compiled(self) -> Any:
        if self._method is None:
            self._method = self._compile()
        return self._method

    def __get__(self, instance: object, owner: type) -> Any:
        method = self._compiled()
        for parent in owner.__mro__:
            if vars(parent).get(self.__name__) is self:
                method.__qualname__ = f"{parent.__qualname__}.{self.__name__}"
                setattr(parent, self.__name__, method)
        return method.__get__(instance, owner)

    def __call__(self, instance: object) -> Any:
        """Call the method directly, as the wrapper of `__repr__` does."""
        return self._compiled()(instance)
