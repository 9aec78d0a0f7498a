"""Noncurrent versions: what a bucket with versioning, even suspended, keeps of the objects that were removed."""

from typing import Final, Protocol, TypeGuard, runtime_checkable

UNTIL_EXPIRED: Final = "its noncurrent versions expire and s3:ListBucketVersions confirms it"
"""The event that removes them, as a clause that follows "until"."""
VERSIONING_NOTE: Final = "versioning"
"""The note in a backup destination's cache that exists once the bucket is known to have versioning."""


@runtime_checkable
class VersionedStore(Protocol):
    """An object store that can have versioning."""

    def has_versioning(self) -> bool:
        """Return True if versioning is known to be enabled or suspended."""

    def may_keep_versions(self) -> bool:
        """Return False if removed objects are known to be gone."""

    def old_versions(self, prefix: str) -> set[str] | None:
        """Return the objects with a name prefix that have noncurrent versions, or None if any of them may have."""


def may_keep_versions(store: object) -> TypeGuard[VersionedStore]:
    """Return whether a store has to be asked for noncurrent versions after a removal."""
    return isinstance(store, VersionedStore) and store.may_keep_versions()


def has_versioning(store: object) -> bool:
    """Return whether a store's versioning is known to be enabled or suspended."""
    return isinstance(store, VersionedStore) and store.has_versioning()
