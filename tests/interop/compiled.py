"""The Go and the Rust peer in a child process. `./lucid test long` compiles them."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import trio

from consensus.ids import NodeId
from tests.bench.netcrowd import NodeGroup, compiled
from tests.bench.netours import keys_of

LANGUAGES = ("go", "rust")


def keys_in(language: str):
    return keys_of(100 + LANGUAGES.index(language))


class CompiledPeer:
    """A running peer."""

    def __init__(self, language: str, group: NodeGroup) -> None:
        self.language = language
        self.id = NodeId(keys_in(language).public)
        self._group = group

    async def request(self, action: str, **arguments: object) -> Any:
        """Send a request and return the response, which must not be an error."""
        (answer,) = (await trio.to_thread.run_sync(self._group.ask, {0: {"do": action, **arguments}})).values()
        assert not (isinstance(answer, dict) and "error" in answer), f"{self.language}, {action}: {answer}"
        return answer


@contextmanager
def compiled_peer(language: str, **options: object) -> Iterator[CompiledPeer]:
    with NodeGroup(compiled(language, dht=True, **options), 1, first=100 + LANGUAGES.index(language)) as group:
        yield CompiledPeer(language, group)
