"""Node IDs as users type them: whole, or shortened as `network members` prints them."""

import argparse
import re
from collections.abc import Iterable
from contextlib import suppress
from difflib import get_close_matches
from typing import Final

from node.exits import UsageError
from node.home.peer_names import PeerNames
from node.network_spec.calls import MemberList, MemberRow
from node.text import value_parsers

PREFIX_DIGITS: Final = 8
"""The shortest ID prefix that names a node. A shorter one could match a stranger's node by chance."""


def id_prefix(text: str) -> str:
    """Parse a node ID or a prefix of one."""
    with suppress(argparse.ArgumentTypeError):
        return value_parsers.key(text)  # a whole ID may be grouped or have a label
    digits = value_parsers.line(text).lower().removeprefix("0x")
    if not re.fullmatch(f"[0-9a-f]{{{PREFIX_DIGITS},64}}", digits):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a node ID: copy at least {PREFIX_DIGITS} of its 64 hex digits "
            "from `lucid-node network members`"
        )
    return digits


def find_member(members: MemberList, prefix: str) -> MemberRow:
    """Return the one known node whose ID starts with a prefix, or raise UsageError."""
    rows = {row["node"]: row for row in members["members"]}
    return rows[complete_id(rows, prefix)]


def complete_id(known: Iterable[str], prefix: str) -> str:
    """Return the one ID that starts with a prefix, or raise UsageError."""
    nodes = [node for node in known if node.startswith(prefix)]
    if not nodes:
        raise UsageError(
            f"no known node has the ID {prefix}: check it for typos, and that the node is running and "
            "listed by `lucid-node network members`"
        )
    if len(nodes) > 1:
        raise UsageError(f"{len(nodes)} nodes have an ID that starts with {prefix}: ask its operator for the whole ID")
    return nodes[0]


def id_of_name(names: PeerNames, text: str) -> str:
    """Return the ID or prefix for a typed ID or name, or raise UsageError. No name can stand in for an ID."""
    try:
        return id_prefix(text)
    except argparse.ArgumentTypeError as error:
        named = names.all()
        nodes = [node for node, name in named.items() if name.casefold() == text.casefold()]
        if not nodes:
            spellings = {name.casefold(): name for name in named.values()}
            containing = [name for name in spellings if text.casefold() in name]
            if closest := get_close_matches(text.casefold(), spellings, n=1) or containing:
                raise UsageError(f"no member is named {text!r}: did you mean {spellings[closest[0]]!r}?") from error
            raise UsageError(
                f"no member is named {text!r}, and it is not a node ID: "
                f"copy a name, or at least {PREFIX_DIGITS} digits of an ID, from `lucid-node network members`"
            ) from error
    if len(nodes) > 1:
        raise UsageError(f"{len(nodes)} nodes are named {text!r}: use the ID from `lucid-node network members`")
    return nodes[0]
