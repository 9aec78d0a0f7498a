"""What a node's owner wants of its updates, kept in his home: the updater, which is root's, looks there."""

from dataclasses import dataclass
from typing import Annotated, ClassVar

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.appliance.release_info import NEVER
from node.config import Home
from node.exits import UnavailableError, reason
from node.input_files import contents
from node.ownership import in_name_of
from pipeline import durable


@dataclass(frozen=True, slots=True)
class UpdateWish:
    """Said by `lucid-node update`, or on the node's page."""

    VERSION: ClassVar = 1
    pinned: Annotated[str, Most(40)] = ""
    """The version to stay at, whatever is newer; empty for none."""
    now: Millis = NEVER
    """When the owner last wanted the newest release at once."""


def wished(home: Home) -> UpdateWish:
    """What is wanted; nothing where nobody said anything that can be read."""
    try:
        return unpack(UpdateWish, contents(home.updates, 1000, "wish"))
    except (UnavailableError, MalformedError):
        return UpdateWish()


def wish(home: Home, wanted: UpdateWish) -> None:
    """Want it from now on; raises Unavailable."""
    try:
        with in_name_of(home.path):
            durable.replace(home.updates, pack(wanted), 0o644)
    except OSError as error:
        raise UnavailableError(f"{home.updates} cannot be written: {reason(error)}") from error
