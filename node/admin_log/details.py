"""The arguments of commands and requests that may be logged. All others may be secret, and are left out.

That includes labels, notes, chat messages and search words, which can repeat what was on a screen.
"""

from collections.abc import Mapping
from typing import Final

TEXT_MAX: Final = 2000
"""The number of characters that are logged of a value. No longer reason is accepted."""
TEXTS: Final = frozenset(
    {
        *("session", "reason", "stream", "out", "include", "withhold", "disclosed"),
        *("name", "new_name", "role", "scope", "scopes"),
        *("right", "rights", "allow", "node", "nodes", "days", "recorder"),
        *("amount", "percent", "month", "batch", "proposal", "support", "level"),
        *("what", "choice", "version", "area", "snapshot", "before", "job", "at_login"),
    }
)
FLAGS: Final = frozenset(
    {
        *("playable", "chunks", "with_chunks", "page", "in_page", "unknown"),
        *("link", "fresh", "once", "watch", "only", "detach", "no_sandbox"),
        *("account", "lucid", "pause", "end", "force", "dry_run", "look", "withdraw", "init", "all"),
    }
)
"""Arguments of which only the presence is logged."""
_UNSET: Final[tuple[object, ...]] = (None, False, "", "false", "0", [])


def loggable(arguments: Mapping[str, object]) -> dict[str, str]:
    """Return the arguments that may be logged, as text."""
    details = {}
    for name, value in arguments.items():
        if value in _UNSET:
            continue
        if name in FLAGS:
            details[name] = "yes"
        elif name in TEXTS or (name == "to" and str(value).isalnum()):  # a recipient, but no URL with a password
            details[name] = " ".join(map(_text, value)) if isinstance(value, list) else _text(value)
    return details


def _text(value: object) -> str:
    text = value.hex() if isinstance(value, bytes) else str(value)
    text = text.encode(errors="backslashreplace").decode()  # a lone surrogate could not be shown on a page
    return text if len(text) <= TEXT_MAX else f"{text[:TEXT_MAX]}… ({len(text) - TEXT_MAX} more characters)"
