"""The declaration of a check for lost files, which a feature keeps beside the declaration of those files."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from node.files.state_file import OnDamage
from node.home.data_directory import Home


@dataclass(frozen=True, slots=True)
class LossCheck:
    """A check for files that must exist, judging by other files. node/health/state_catalog.py lists every one."""

    find: Callable[[Home], Iterator[str]]
    """Describes each loss with its remedy."""
    is_restorable: bool = True
    """Whether an earlier snapshot may repair the loss, so that none is pruned. That is assumed with `as_damage`."""
    as_damage: OnDamage | None = None
    """Set if the loss is reported like a damaged file with this response."""
