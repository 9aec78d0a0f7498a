"""Detection of a restore from an outdated key export: the session index names master keys that are not in the vault."""

from typing import Final

from node.exits import CommandError
from node.home.layout import RecordPaths
from node.sessions.index.catalog_rows import needs_other_keys
from node.sessions.read_home import open_for_reading
from node.store.reading import has_store

KEYS_MISSING: Final = (
    "part of your session index is encrypted with a master key that this node does not have: stop the node, "
    "run `lucid-node keys import --update FILE` with the export made after your last `keys rotate`, and start it again"
)
ROTATION_REFUSED: Final = f"{KEYS_MISSING}. If that export is lost, `lucid-node keys rotate --force` rotates anyway"
"""A rotation would give a second key the number of the missing one, and no vault could then hold both."""
IF_ROTATED: Final = (
    "import a newer export with `lucid-node keys import --update FILE`, or run `lucid-node keys rotate` if it is lost"
)
"""The remedy for keys from before a rotation. Until something names the newer key, only the owner knows of it."""


def is_missing_keys(paths: RecordPaths) -> bool:
    """Return whether a master key is known to be missing. Return False if the records cannot be read."""
    if not has_store(paths.store):
        return False
    try:
        with open_for_reading(paths) as reader:
            return needs_other_keys(reader)
    except CommandError:
        return False
