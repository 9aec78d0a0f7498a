"""A state machine's view of the store: the committed rows, overlaid with its own writes that are not durable yet."""

from collections.abc import Iterable

from node.overlay.machine import Persist
from node.overlay.rows import RowKey
from node.store import Delete, Put, Store


class StagedRows:
    """Row access that includes uncommitted writes. The host passes every `Persist` action to `commit`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._staged: dict[str, dict[RowKey, Persist]] = {}

    def get(self, table: str, key: RowKey) -> bytes | None:
        """Return the value of a row, including uncommitted changes, or None."""
        staged = self._staged.get(table, {}).get(key)
        return self._store.peek(table, key) if staged is None else staged.value

    def page(self, table: str, prefix: RowKey, after: RowKey | None, limit: int) -> list[tuple[RowKey, bytes]]:
        """Return up to `limit` rows under a prefix that follow the key `after`, including uncommitted changes."""
        while True:
            stored = self._store.peek_rows(table, prefix, after, limit)
            last = stored[-1][0] if stored else None
            merged: dict[RowKey, bytes | None] = dict(stored)
            for key, write in self._staged.get(table, {}).items():
                if key[: len(prefix)] == prefix and (after is None or key > after) and (last is None or key <= last):
                    merged[key] = write.value
            rows = sorted((key, value) for key, value in merged.items() if value is not None)
            if rows or last is None:
                return rows[:limit]
            after = last  # every row of this page is about to be removed

    def put(self, table: str, key: RowKey, value: bytes | None) -> list[Persist]:
        """Set or remove a row. Reads see the change at once; the returned actions make it durable."""
        write = self._staged.setdefault(table, {})[key] = Persist(table, key, value)
        return [write]

    async def commit(self, writes: Iterable[Persist]) -> None:
        """Make the last write to each row durable, in one commit. Raises what `Store.commit` raises."""
        last = {(write.table, write.key): write for write in writes}
        if not last:
            return
        await self._store.commit(
            [Delete(table, key) if value is None else Put(table, key, value) for table, key, value in last.values()]
        )
        for write in last.values():
            staged = self._staged.get(write.table, {})
            if staged.get(write.key) is write:  # otherwise a later write is still waiting
                del staged[write.key]
