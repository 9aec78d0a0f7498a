"""Credentials for the web UI: accounts (passphrase, TOTP, recovery codes), one-time links, logins and API tokens.

Each is a small file in HOME/web, so the file system settles races: the process that removes a link's file has used the
link, and the process that creates a code's file has used the code. Secrets are stored only as hashes, except the TOTP
secret.
"""

import hashlib
import json
import math
import os
import re
import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path
from typing import Final

from consensus.time_units import DAY_S, HOUR_S
from node.exits import CheckFailedError, ErrorId, UnavailableError, UsageError, explain_os_errors, reason
from node.files.state_file import DamagedFileError
from node.wallet.sign_in_factors import (
    STEP_S,
    code_digits,
    hash_passphrase,
    is_passphrase,
    matching_steps,
    new_totp_secret,
)
from node.wallet.web_credentials import (
    LAUNCHER_KINDS,
    LIMITED,
    TOTP_SECRET,
    WEB_CREDENTIALS,
    StoredCredential,
    launcher_account,
)
from pipeline import durable


class Scope(StrEnum):
    """A permission of an account or token."""

    READ_SESSIONS = "read:sessions"
    READ_PROOFS = "read:proofs"
    WATCH = "watch"
    """Access decrypted content: video, sound, the audit trail and the live desktop."""
    OPERATE = "operate"
    PAY = "pay"
    READ_LOG = "read:log"
    """Read the administrative log, which names people and their reasons."""


ROLES: Final[Mapping[str, frozenset[Scope]]] = {
    "observer": frozenset({Scope.READ_SESSIONS}),
    "auditor": frozenset({Scope.READ_SESSIONS, Scope.READ_PROOFS}),
    "reviewer": frozenset({Scope.READ_SESSIONS, Scope.READ_PROOFS, Scope.WATCH, Scope.READ_LOG}),
    "operator": frozenset(Scope),
}
LINK_S: Final = 15 * 60
PROOF_LINK_S: Final = 7 * DAY_S
LOGIN_S: Final = 12 * HOUR_S
NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,31}")
_SECRET_CHARACTERS: Final = 43
"""The length of 32 bytes in base64."""
RECOVERY_CODES: Final = 10
_RECOVERY_GROUPS: Final = 5
"""The groups of five digits in a recovery code. With 83 bits, a fast hash is enough to store it."""

Recorders = frozenset[str] | None
"""The node IDs of the workstations to which a credential is limited, or None for no limit."""


@dataclass(frozen=True, slots=True)
class Visitor:
    """An authenticated user or program."""

    name: str
    """The name of the account or token; empty after signing in with a link."""
    scopes: frozenset[Scope]
    csrf: str = ""
    """The CSRF token that the user's forms must carry; empty for programs."""
    is_launcher: bool = False
    """Whether this is the launcher's login without an account, which anyone at the desktop can get."""
    recorders: Recorders = None

    @property
    def is_limited(self) -> bool:
        """Whether the client may see only the sessions of some workstations, and nothing of the node itself."""
        return self.recorders is not None


class Accounts:
    """The credentials of one data directory. `now` returns the time in seconds."""

    def __init__(self, folder: Path, now: Callable[[], float] = time.time) -> None:
        self._folder = folder
        self._now = now
        self._nobody = ""

    def add(self, name: str, role: str, passphrase: bytes, secret: str = "", recorders: Recorders = None) -> str:
        """Create a web UI account and return its TOTP secret, which is new by default. Raises UsageError."""
        name = self.check_unused(name)
        if role not in ROLES:
            raise UsageError(f"{role!r} is not a role: choose one of {', '.join(ROLES)}")
        secret = secret or new_totp_secret()
        self._check_readable("recovery")
        self._forget("recovery", name)
        record = StoredCredential(role=role, passphrase=hash_passphrase(passphrase), secret=secret)
        self._write("accounts", name, _limited(record, recorders))
        return secret

    def limit(self, name: str, recorders: Recorders) -> None:
        """Replace the workstations of an account, which also applies to its logins. Raises UsageError."""
        name = _validate_name(name)
        if (record := self._read_strictly("accounts", name)) is None:
            raise UsageError(_no_account(name))
        self._write("accounts", name, _limited(_plain(record), recorders))

    def check_unused(self, name: str) -> str:
        """Return the normalised name for a new account. Raises UsageError if it is invalid or taken."""
        name = _validate_name(name)
        if (self._folder / "accounts" / name).exists():
            raise UsageError(
                f"account {name} already exists: choose another name, "
                f"or remove it first with `lucid-node web account remove {name}`",
                ErrorId.NAME_TAKEN,
            )
        return name

    def check_authenticator(self, secret: str, code: str) -> None:
        """Check that an authenticator app has a new TOTP secret, before an account depends on it. Raises UsageError."""
        if not TOTP_SECRET.fullmatch(secret) or not matching_steps(secret, code, self._now()):
            raise UsageError(
                "the code from the new entry in the authenticator app is wrong: "
                "scan the QR code, check the device's clock, and enter the code that it shows now",
                ErrorId.TOTP_SETUP_WRONG,
            )

    def enrol(
        self, name: str, role: str, passphrase: bytes, secret: str, code: str, recorders: Recorders = None
    ) -> None:
        """Create an account if `code` proves that an authenticator app has its secret. Raises UsageError."""
        self.check_authenticator(secret, code)
        self.add(name, role, passphrase, secret, recorders)
        self._consume_code(_validate_name(name), secret, code)

    def change_passphrase(self, name: str, current: bytes, new: bytes) -> None:
        """Replace an account's passphrase and end its logins. Raises CheckFailedError."""
        record = self._with_passphrase(name, current)
        if record is None:
            raise CheckFailedError(
                "the current passphrase is wrong: nothing was changed", ErrorId.CURRENT_PASSPHRASE_WRONG
            )
        self._check_readable("logins")
        self._write("accounts", name, record | {"passphrase": hash_passphrase(new)})
        self._forget("logins", name)

    def replace_authenticator(self, name: str, passphrase: bytes, code: str, secret: str) -> None:
        """Replace an account's TOTP secret, which ends its logins. `code` is an old TOTP code or a recovery code.

        Raises CheckFailedError.
        """
        self._write("accounts", name, self._authenticate(name, passphrase, code) | {"secret": secret})

    def new_recovery_codes(self, name: str) -> list[str]:
        """Replace an account's recovery codes. Each stands in for one TOTP code at sign-in. Raises UsageError."""
        name = _validate_name(name)
        if self._read_strictly("accounts", name) is None:
            raise UsageError(_no_account(name))
        self._check_readable("recovery")
        self._forget("recovery", name)
        codes = [
            "-".join(f"{secrets.randbelow(100_000):05}" for _ in range(_RECOVERY_GROUPS)) for _ in range(RECOVERY_CODES)
        ]
        for code in codes:
            self._write("recovery", _recovery_key(name, code), {"name": name})
        return codes

    def recovery_codes_left(self, name: str) -> int:
        """Return the number of an account's unused recovery codes."""
        return sum(record["name"] == name for _, record in self._entries("recovery"))

    def operators(self) -> list[str]:
        """Return the names of the accounts that can manage the others.

        Raises DamagedFileError if a damaged account may be the only one, because a first operator needs no TOTP code.
        """
        names = [name for name, record in self._entries("accounts") if record["role"] == "operator"]
        if not names and (errors := self.damage("accounts")):
            raise errors[0]
        return names

    def damage(self, kind: str) -> list[DamagedFileError]:
        """Return an error for each damaged entry of one kind, which the lists leave out."""
        return [*replace(WEB_CREDENTIALS[kind], pattern=f"{kind}/*").find_damage(self._folder)]

    def remove(self, name: str) -> None:
        """Remove an account, which also invalidates its logins. Raises UsageError."""
        name = _validate_name(name)
        is_launcher = any(self._read(kind, "account") == {"name": name} for kind in LAUNCHER_KINDS)
        if not self._delete("accounts", name) and not is_launcher:
            raise UsageError(_no_account(name))
        for kind in ("recovery", *LAUNCHER_KINDS, "links"):
            self._forget(kind, name)

    def all(self) -> list[StoredCredential]:
        """Return the name and role of each account, and its `recorders` if it is limited."""
        listed = list[StoredCredential]()
        for name, record in self._entries("accounts"):
            listed.append(StoredCredential(name=name, role=_plain(record)["role"]))
            if "recorders" in record:
                listed[-1]["recorders"] = record["recorders"]
        return listed

    def create_link(self, role: str) -> str:
        """Create the secret of a link that signs in one browser, once, within 15 minutes."""
        return self._issue("links", {"role": role, "until": self._now() + LINK_S})

    def set_local_account(self, name: str) -> None:
        """Choose the account with which the desktop's launcher signs in, until that account is removed."""
        note = StoredCredential(name=_validate_name(name))
        for kind in LAUNCHER_KINDS:
            if self._read(kind, "account") != note:
                self._write(kind, "account", note)

    def create_local_link(self) -> str:
        """Create the launcher's link: for its account if it has one, and otherwise for an operator without a name.

        Raises DamagedFileError, so that damage does not turn an account into that operator.
        """
        link = StoredCredential(role="operator", until=self._now() + LINK_S, launcher=True)
        if name := launcher_account(self._folder):
            self.set_local_account(name)  # replaces a lost note, and adds the copy that 0.4.0 did not write
            link["name"] = name
        return self._issue("links", link)

    def redeem_link(self, link: str) -> str:
        """Use up a one-time sign-in link, and return the new login's secret. Raises CheckFailedError."""
        key = _digest(link_secret(link))
        record = self._read("links", key)
        if self._delete("links", key) and record is not None and record["until"] > self._now():
            if "name" in record:
                return self.login_for(record["name"])
            return self._issue("logins", record | {"name": "", "until": self._now() + LOGIN_S})
        raise CheckFailedError(
            "this link was already used or is over 15 minutes old: create another with `lucid-node web link`",
            ErrorId.SIGN_IN_LINK_EXPIRED,
        )

    def link_proof(self, session: str) -> str:
        """Create the secret of a link that gives access to one session's proof for a week."""
        return self._issue("proofs", {"session": session, "until": self._now() + PROOF_LINK_S})

    def session_of_link(self, link: str) -> str:
        """Return the session that a proof link belongs to. Raises CheckFailedError."""
        record = self._read("proofs", _digest(link_secret(link)))
        if record is None or record["until"] <= self._now():
            raise CheckFailedError(
                "this link is over a week old or was revoked: ask its sender for a new one", ErrorId.WATCH_LINK_EXPIRED
            )
        return str(record["session"])

    def proof_links(self, session: str) -> list[str]:
        """Return the hashes of a session's valid proof links."""
        return [
            key for key, link in self._entries("proofs") if link["session"] == session and link["until"] > self._now()
        ]

    def unlink_proof(self, session: str) -> None:
        """Revoke all of a session's proof links. Raises UnavailableError if one may remain."""
        for key in self.proof_links(session):
            self._delete("proofs", key)
        self._check_readable("proofs")

    def sign_in(self, name: str, passphrase: bytes, code: str) -> str:
        """Check the credentials and return a login; takes a third of a second. `code` may be a recovery code.

        Raises CheckFailedError, which does not reveal which credential was wrong.
        """
        name = name.strip().lower()
        return self._issue_login(name, self._authenticate(name, passphrase, code))

    def login_for(self, name: str) -> str:
        """Return a login for an account whose owner has just set its credentials. Raises UsageError."""
        if (record := self._read("accounts", name)) is None:
            raise UsageError(_no_account(name))
        return self._issue_login(name, record)

    def _issue_login(self, name: str, record: StoredCredential) -> str:
        return self._issue("logins", {"name": name, "of": _digest(record["secret"]), "until": self._now() + LOGIN_S})

    def _authenticate(self, name: str, passphrase: bytes, code: str) -> StoredCredential:
        """Return an account after checking both factors. Only the right passphrase uses up the code."""
        record = self._with_passphrase(name, passphrase)
        if record is None or not (
            self._consume_code(name, record["secret"], code) or self._consume_recovery_code(name, code)
        ):
            raise CheckFailedError(
                "wrong name, passphrase or TOTP code; each code works only once", ErrorId.SIGN_IN_WRONG
            )
        return record

    def _with_passphrase(self, name: str, passphrase: bytes) -> StoredCredential | None:
        """Return an account if it exists and has this passphrase."""
        record = self._read("accounts", name) if NAME.fullmatch(name) else None
        # so that an unknown name takes as long as a known one
        self._nobody = self._nobody or hash_passphrase(secrets.token_bytes())
        return record if is_passphrase(self._nobody if record is None else record["passphrase"], passphrase) else None

    def confirm(self, visitor: Visitor, code: str) -> None:
        """Require a new TOTP code before an irreversible action. Raises CheckFailedError."""
        record = self._read("accounts", visitor.name) if visitor.name else None
        if record is None:
            raise CheckFailedError(
                "this action requires a TOTP code, and therefore an account: "
                "create one under Settings, or with `lucid-node web account add NAME`",
                ErrorId.ACCOUNT_REQUIRED,
            )
        if not self._consume_code(visitor.name, record["secret"], code):
            raise CheckFailedError(
                "this TOTP code is wrong or was already used: enter the next code that your app shows",
                ErrorId.TOTP_WRONG,
            )

    @property
    def was_used(self) -> bool:
        """Whether anyone has ever signed in."""
        return os.path.exists(self._folder / "logins")  # never raises, so that the daemon starts

    def visitor(self, login: str) -> Visitor | None:
        """Return the user of a login, or None if the login is no longer valid."""
        record = self._read("logins", _digest(login))
        if record is None or record["until"] <= self._now():
            return None
        name = record["name"]
        account = self._read("accounts", name) if name else record
        if account is None or (name and _digest(account["secret"]) != record["of"]):
            return None  # the account was removed; a new one may have the same name
        scopes = ROLES[_plain(account)["role"]]
        return Visitor(name, scopes, _digest(f"csrf {login}"), record.get("launcher", False), _recorders(account))

    def sign_out(self, login: str) -> None:
        """Delete a login."""
        self._delete("logins", _digest(login))

    def issue_token(self, name: str, scopes: frozenset[Scope], recorders: Recorders = None) -> str:
        """Create an API token. Only its hash is stored. Raises UsageError."""
        name = self.check_unused_token(name)
        record = StoredCredential(name=name, scopes=sorted(scopes), made=int(self._now()))
        return self._issue("tokens", _limited(record, recorders))

    def check_unused_token(self, name: str) -> str:
        """Return the normalised name for a new token. Raises UsageError if it is invalid or taken."""
        name = _validate_name(name)
        self._check_readable("tokens")
        if any(record["name"] == name for _, record in self._entries("tokens")):
            raise UsageError(
                f"token {name} already exists: choose another name, or revoke it first", ErrorId.NAME_TAKEN
            )
        return name

    def revoke(self, name: str) -> None:
        """Revoke an API token. Raises UsageError."""
        key = next((key for key, record in self._entries("tokens") if record["name"] == _validate_name(name)), "-")
        if not self._delete("tokens", key):
            self._check_readable("tokens")
            raise UsageError(f"there is no token {name}: list the tokens with `lucid-node web token list`")

    def tokens(self) -> list[StoredCredential]:
        """Return the name, scopes and creation time of each token, and its `recorders` if it is limited."""
        return [_plain(record) for _, record in self._entries("tokens")]

    def program(self, token: str) -> Visitor | None:
        """Return the API client that a token identifies, or None if the token is invalid."""
        if (record := self._read("tokens", _digest(token))) is None:
            return None
        return Visitor(record["name"], frozenset(map(Scope, _plain(record)["scopes"])), recorders=_recorders(record))

    def _consume_code(self, name: str, secret: str, code: str) -> bool:
        """Return whether a TOTP code is current and unused, and mark it as used."""
        for step in matching_steps(secret, code, self._now()):
            with suppress(FileExistsError):
                for kind in ("codes", "codes.copy"):  # so that losing one mark allows no replay
                    self._mark_code(self._folder / kind, f"{name}@{step}")
                return True
        return False

    def _mark_code(self, folder: Path, mark: str) -> None:
        """Create a used code's mark durably, and remove the expired ones. Raises FileExistsError if it exists."""
        oldest = int(self._now()) // STEP_S - 1
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for old in folder.iterdir():
            if (used := old.name.rpartition("@")[2]).isdecimal() and int(used) < oldest:
                old.unlink(missing_ok=True)
        (folder / mark).touch(0o600, exist_ok=False)
        durable.sync(folder)

    def _consume_recovery_code(self, name: str, code: str) -> bool:
        """Return whether a recovery code is unused, and delete it durably."""
        key = _recovery_key(name, code)
        record = self._read("recovery", key)  # a damaged code outlasts its replacement, so it must not work
        return record is not None and record["name"] == name and self._delete("recovery", key)

    def _check_readable(self, kind: str) -> None:
        """Raise DamagedFileError for an entry that a revocation would miss, and that works once it can be read."""
        for error in self.damage(kind):
            if isinstance(error.__cause__, OSError):
                raise error

    def _forget(self, kind: str, name: str) -> None:
        """Delete an account's entries of one kind, such as its logins."""
        for key, record in self._entries(kind):
            if record.get("name") == name:
                self._delete(kind, key)

    def _issue(self, kind: str, record: StoredCredential) -> str:
        secret = secrets.token_urlsafe(32)
        for old, known in self._entries(kind):
            if known.get("until", math.inf) < self._now():
                (self._folder / kind / old).unlink(missing_ok=True)
        self._write(kind, _digest(secret), record)
        return secret

    def _write(self, kind: str, key: str, record: StoredCredential) -> None:
        folder = self._folder / kind
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            durable.replace(folder / key, json.dumps(record).encode(), 0o600)
        except OSError as error:
            raise UnavailableError(f"cannot write to {folder}: {reason(error)}") from error

    def _read(self, kind: str, key: str) -> StoredCredential | None:
        return WEB_CREDENTIALS[kind].read(self._folder / kind / key)

    def _read_strictly(self, kind: str, key: str) -> StoredCredential | None:
        return WEB_CREDENTIALS[kind].read_strictly(self._folder / kind / key)

    def _entries(self, kind: str) -> Iterator[tuple[str, StoredCredential]]:
        """Yield the key and content of each intact entry."""
        for file, record in WEB_CREDENTIALS[kind].read_all(self._folder / kind):
            yield file.name, record

    def _delete(self, kind: str, key: str) -> bool:
        """Remove an entry durably, and return whether it existed. Raises UnavailableError."""
        folder = self._folder / kind
        with explain_os_errors(f"cannot write to {folder}"):
            try:
                (folder / key).unlink()
            except FileNotFoundError:
                return False
            durable.sync(folder)
        return True


def link_secret(text: str) -> str:
    """Return a link's secret without the punctuation and spaces that a mail program has taken for a part of it."""
    return re.sub(r"[^A-Za-z0-9_-]", "", text)[:_SECRET_CHARACTERS]


def _limited(plain: StoredCredential, recorders: Recorders) -> StoredCredential:
    """Return an account or token as it is stored with this limit."""
    record = plain.copy()
    record.pop("recorders", None)
    if recorders is None:
        return record
    if "role" in record:
        record["role"] = f"{LIMITED} {record['role']}"
    else:
        record["scopes"] = [*record["scopes"], LIMITED]
    return record | {"recorders": sorted(recorders)}


def _plain(stored: StoredCredential) -> StoredCredential:
    """Return a credential without the mark of a limit in its role or scopes."""
    if "role" in stored:
        return stored | {"role": stored["role"].removeprefix(f"{LIMITED} ")}
    return stored | {"scopes": [scope for scope in stored["scopes"] if scope != LIMITED]}


def _recorders(record: StoredCredential) -> Recorders:
    return frozenset(record["recorders"]) if "recorders" in record else None


def _validate_name(name: str) -> str:
    name = name.strip().lower()
    if not NAME.fullmatch(name):
        raise UsageError(
            f"{name!r} is not a valid name: use 1 to 32 characters from a-z, 0-9, dot, dash and underscore, "
            "starting with a letter or digit",
            ErrorId.NAME_INVALID,
        )
    return name


def _no_account(name: str) -> str:
    return f"there is no account {name}: list the accounts with `lucid-node web account list`"


def _recovery_key(name: str, code: str) -> str:
    return _digest(f"recovery {name} {code_digits(code)}")


def _digest(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()
