"""The files of the web UI's credentials (node/web/accounts.py). A damaged one admits nobody, and affects no other."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, TypedDict

from node.control.schema import json_as
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.home.data_directory import Home
from node.home.loss_check import LossCheck
from node.text.console import shell_word

TOTP_SECRET: Final = re.compile(r"[A-Z2-7]{32}")
LIMITED: Final = "limited"
"""Precedes the role, or joins the scopes, of a credential that has `recorders`.

Releases up to 0.7.0 would ignore that field and show everything, but they refuse an unknown role or scope.
"""
_SCOPES: Final = {"read:sessions", "read:proofs", "read:log", "watch", "operate", "pay", LIMITED}
_FORMATS: Final = {
    "role": re.compile(f"({LIMITED} )?(observer|auditor|reviewer|operator)"),
    "passphrase": re.compile(r"\$argon2id\$[A-Za-z0-9+/$=,]{1,117}"),
    "secret": TOTP_SECRET,
}


class StoredCredential(TypedDict, total=False):
    """The file of an account, login, link, token or recovery code. Each kind has some of the fields."""

    name: str
    role: str
    passphrase: str
    secret: str
    of: str
    """The hash of the TOTP secret that a login's account had."""
    launcher: bool
    """Whether the desktop's launcher created this link, or the link of this login."""
    session: str
    until: float
    scopes: list[str]
    made: int
    recorders: list[str]
    """The node IDs of the only workstations whose sessions an account or token may see."""


def _with_fields(*required: str) -> Callable[[bytes], StoredCredential]:
    def parse(data: bytes) -> StoredCredential:
        record = json_as(StoredCredential)(data)
        if not record.keys() >= {*required}:
            raise ValueError("a field is missing")
        if not all(_FORMATS[field].fullmatch(str(value)) for field, value in record.items() if field in _FORMATS):
            raise ValueError("a field is malformed")
        if not _SCOPES.issuperset(record.get("scopes", ())):
            raise ValueError("a scope is unknown")
        if ("recorders" in record) != (LIMITED in [*record.get("role", "").split(), *record.get("scopes", ())]):
            raise ValueError("its limit to some workstations is incomplete")
        return record

    return parse


def _parse_login(data: bytes) -> StoredCredential:
    login = _with_fields("name", "until")(data)
    if ("of" if login["name"] else "role") not in login:
        raise ValueError("the login has neither an account nor a role")
    return login


WEB_CREDENTIALS: Final = {
    "accounts": StateFile(
        "web/accounts/*",
        _with_fields("role", "passphrase", "secret"),
        OnDamage.IGNORE,
        "this account cannot sign in",
        "run `rm {file}`, and add the account again",
    ),
    "links": StateFile(
        "web/links/*", _with_fields("role", "until"), OnDamage.IGNORE, "one sign-in link is refused", is_transient=True
    ),
    "local": StateFile(
        "web/local/account",
        _with_fields("name"),
        OnDamage.IGNORE,
        "the launcher cannot sign in",
        "run `rm {file}`, after which it uses the copy of that file, or else signs in as an operator without a name",
    ),
    "local.copy": StateFile(
        "web/local.copy/account", _with_fields("name"), OnDamage.REBUILD, "the launcher's account is noted only once"
    ),
    "logins": StateFile(
        "web/logins/*", _parse_login, OnDamage.IGNORE, "one browser must sign in again", is_transient=True
    ),
    "proofs": StateFile(
        "web/proofs/*", _with_fields("session", "until"), OnDamage.IGNORE, "one link to a proof is refused"
    ),
    "recovery": StateFile("web/recovery/*", _with_fields("name"), OnDamage.IGNORE, "one recovery code is refused"),
    "tokens": StateFile(
        "web/tokens/*",
        _with_fields("name", "scopes", "made"),
        OnDamage.IGNORE,
        "one API token is refused",
        "run `rm {file}`, and give its program a new token",
    ),
}
"""Each kind of credential, by its directory in HOME/web."""
LAUNCHER_KINDS: Final = ("local", "local.copy")
"""The launcher's account is noted twice, because without a note the launcher is an operator."""


def launcher_account(folder: Path) -> str | None:
    """Return the name of the launcher's account, if it has one. Raises DamagedFileError, also if that is lost."""
    for kind in LAUNCHER_KINDS:
        if note := WEB_CREDENTIALS[kind].read_strictly(folder / kind / "account"):
            file = folder / "accounts" / note["name"]
            if WEB_CREDENTIALS["accounts"].read_strictly(file) is None:
                raise DamagedFileError(
                    f"{file} is missing, so the launcher cannot sign in: add that account again, or run "
                    f"`lucid-node web account remove {shell_word(file.name)}` to let it sign in as an operator"
                )
            return note["name"]
    return None


def _find_lost_account(home: Home) -> Iterator[str]:
    try:
        launcher_account(home.web)
    except DamagedFileError as error:
        if error.__cause__ is None:  # otherwise the file exists, and its own check names it
            yield str(error)


LOST_LAUNCHER_ACCOUNT: Final = LossCheck(_find_lost_account)
