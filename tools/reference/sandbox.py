"""Generates the table of what a sandbox gets, within the hand-written page on desktops."""

import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from node.virtual_desktops.sandbox.contents import (
    GUEST_HOME,
    GUEST_TRANSFERS,
    ISOLATED,
    SYSTEM_FOLDERS,
    WITH_OWNERS_FILES,
    SandboxContents,
)
from tools.reference._markdown import table

_PAGE: Final = "docs/reference/desktops.md"
_NOTICE: Final = "<!-- `./lucid docs` writes this table from node/virtual_desktops/sandbox/contents.py. -->\n"


def _listed(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _files(contents: SandboxContents) -> str:
    if contents.has_owners_files:
        return "all that you can open, except Lucid's data and passphrase file, your keyring, X cookies and profiles"
    tops = [folder for folder in SYSTEM_FOLDERS if str(Path(folder).parent) not in SYSTEM_FOLDERS]
    return f"its own `{GUEST_HOME}` and `{GUEST_TRANSFERS}`; read-only, the public files of {_listed(tops)}"


def _variables(contents: SandboxContents) -> str:
    own = [f"its own {_listed(contents.variables)}"] if contents.variables else []
    return "; ".join(own + ([f"your {_listed(contents.inherited)}"] if contents.inherited else []))


_ROWS: Final[dict[str, Callable[[SandboxContents], str]]] = {
    "User": lambda contents: "you" if contents.has_owners_files else "`nobody`",
    "Files": _files,
    "Empty, in memory": lambda contents: _listed(contents.empty_folders),
    "Variables, besides those that lead to its servers": _variables,
}


def pages() -> dict[str, str]:
    """Return the page with a current table."""
    rows = [(subject, describe(ISOLATED), describe(WITH_OWNERS_FILES)) for subject, describe in _ROWS.items()]
    current = table(("", "`--isolated`, `--app`, a guest's device", "`--fresh`, `--rdp`"), rows)
    text = (Path(__file__).parents[2] / _PAGE).read_text(encoding="utf-8")
    return {_PAGE: re.sub(rf"(?<={re.escape(_NOTICE)})(\|.*\n)*", lambda _old: f"{current}\n", text, count=1)}
