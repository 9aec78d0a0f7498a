"""Who may use a node's page: accounts with a passphrase and codes, one-time links, logins, and tokens of programs.

Each is a small file in HOME/web, so that the file system settles every race: a link is used by who removes it, a code by who notes it.
Of what opens something only hashes are kept, save the secret that codes follow from. Source: RFC 9106 (Argon2id), RFC 6238 (TOTP).
"""

import base64
import hashlib
import hmac
import json
import math
import re
import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import nacl.exceptions
from nacl import pwhash

from node.exits import CheckFailedError, UnavailableError, UsageError, reason
from pipeline import durable


class Scope(StrEnum):
    """What somebody may do."""

    READ_SESSIONS = "read:sessions"
    READ_PROOFS = "read:proofs"
    WATCH = "watch"
    """Access decrypted content: video, sound, the audit trail and the live desktop."""
    OPERATE = "operate"
    PAY = "pay"


ROLES: Final[Mapping[str, frozenset[Scope]]] = {
    "observer": frozenset({Scope.READ_SESSIONS}),
    "auditor": frozenset({Scope.READ_SESSIONS, Scope.READ_PROOFS}),
    "operator": frozenset(Scope),
}
LINK_S: Final = 15 * 60
PROOF_LINK_S: Final = 7 * 86_400
LOGIN_S: Final = 12 * 3600
STEP_S: Final = 30
"""So long a code is shown; the ones before and after it are taken, too."""
NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,31}")
OPS: Final = 3
MEMORY_BYTES: Final = 64 << 20


@dataclass(frozen=True, slots=True)
class Visitor:
    """Somebody who was let in."""

    name: str
    """Of his account or token; empty for who came by a link."""
    scopes: frozenset[Scope]
    csrf: str = ""
    """What his forms bring, so that no other page can send them for him; empty for programs."""


class Accounts:
    """Those of one home; `now` in seconds."""

    def __init__(self, folder: Path, now: Callable[[], float] = time.time) -> None:
        self._folder, self._now = folder, now
        self._nobody = ""

    def add(self, name: str, role: str, passphrase: bytes) -> str:
        """Make an account; the secret that its codes follow from. Raises Usage."""
        name = _named(name)
        secret = base64.b32encode(secrets.token_bytes(20)).decode()
        facts = {"role": role, "passphrase": _hashed(passphrase), "secret": secret}
        if (self._folder / "accounts" / name).exists():
            raise UsageError(f"there is an account {name} already: `lucid-node web account remove {name}` removes it")
        self._write("accounts", name, facts)
        return secret

    def remove(self, name: str) -> None:
        """Remove an account and with it what it is signed in by; raises Usage."""
        self._remove("accounts", _named(name), f"there is no account {name}: `lucid-node web account list` lists them")

    def all(self) -> list[dict[str, str]]:
        """Name and role of each account."""
        return [{"name": name, "role": facts["role"]} for name, facts in self._each("accounts")]

    def link(self, role: str) -> str:
        """A secret that lets one browser in, once, within a quarter of an hour."""
        return self._issue("links", {"role": role, "until": self._now() + LINK_S})

    def follow(self, link: str) -> str:
        """A login for the secret of a link; raises Refuted."""
        facts = self._read("links", _digest(link))
        with suppress(FileNotFoundError):
            (self._folder / "links" / _digest(link)).unlink()
            if facts is not None and facts["until"] > self._now():
                return self._issue("logins", {"name": "", "role": facts["role"], "until": self._now() + LOGIN_S})
        raise CheckFailedError("this link was used, or is over 15 minutes old: `lucid-node web link` makes another one")

    def link_proof(self, session: str) -> str:
        """A secret that opens one session's proof for a week, and nothing else."""
        return self._issue("proofs", {"session": session, "until": self._now() + PROOF_LINK_S})

    def linked_proof(self, link: str) -> str:
        """The session whose proof a secret opens; raises Refuted."""
        facts = self._read("proofs", _digest(link))
        if facts is None or facts["until"] <= self._now():
            raise CheckFailedError(
                "this link is over a week old, or was taken back: ask whoever gave it to you for another one"
            )
        return str(facts["session"])

    def proof_links(self, session: str) -> list[str]:
        """The hashes of the secrets that open a session's proof."""
        return [key for key, one in self._each("proofs") if one["session"] == session and one["until"] > self._now()]

    def unlink_proof(self, session: str) -> None:
        """Have none of them open it any more."""
        for key in self.proof_links(session):
            (self._folder / "proofs" / key).unlink(missing_ok=True)

    def sign_in(self, name: str, passphrase: bytes, code: str) -> str:
        """A login for an account; takes a third of a second. Raises Refuted, which does not tell what was wrong."""
        name = name.strip().lower()
        facts = self._read("accounts", name) if NAME.fullmatch(name) else None
        self._nobody = self._nobody or _hashed(secrets.token_bytes())  # an unknown name takes as long as a known one
        try:
            pwhash.verify((self._nobody if facts is None else facts["passphrase"]).encode(), passphrase)
            is_right = facts is not None
        except nacl.exceptions.InvalidkeyError:
            is_right = False
        if facts is None or not is_right or not self._takes(name, facts["secret"], code):
            raise CheckFailedError("name, passphrase and code do not fit together; each code is good once")
        until = self._now() + LOGIN_S
        return self._issue("logins", {"name": name, "of": _digest(facts["secret"]), "until": until})

    def confirm(self, visitor: Visitor, code: str) -> None:
        """A second look before something that cannot be taken back; raises Refuted."""
        facts = self._read("accounts", visitor.name) if visitor.name else None
        if facts is None:
            raise CheckFailedError(
                "this asks for a code, which takes an account: `lucid-node web account add NAME` makes one"
            )
        if not self._takes(visitor.name, facts["secret"], code):
            raise CheckFailedError("this code is wrong, or was used: type the one that your app shows next")

    @property
    def was_used(self) -> bool:
        """Whether anybody has ever signed in."""
        return (self._folder / "logins").exists()

    def visitor(self, login: str) -> Visitor | None:
        """Who has signed in, if he still may."""
        facts = self._read("logins", _digest(login))
        if facts is None or facts["until"] <= self._now():
            return None
        name = facts["name"]
        account = self._read("accounts", name) if name else facts
        if account is None or (name and _digest(account["secret"]) != facts["of"]):
            return None  # it was removed, and another one may have its name
        return Visitor(name, ROLES[account["role"]], _digest(f"csrf {login}"))

    def sign_out(self, login: str) -> None:
        """Forget a login."""
        with suppress(FileNotFoundError):
            (self._folder / "logins" / _digest(login)).unlink()

    def issue_token(self, name: str, scopes: frozenset[Scope]) -> str:
        """A token for a program, which nobody can look up later; raises Usage."""
        if any(facts["name"] == _named(name) for _, facts in self._each("tokens")):
            raise UsageError(f"there is a token {name} already: `lucid-node web token revoke {name}` revokes it")
        return self._issue("tokens", {"name": _named(name), "scopes": sorted(scopes), "made": int(self._now())})

    def revoke(self, name: str) -> None:
        """Have a token open nothing any more; raises Usage."""
        found = next((key for key, facts in self._each("tokens") if facts["name"] == _named(name)), "-")
        self._remove("tokens", found, f"there is no token {name}: `lucid-node web token list` lists them")

    def tokens(self) -> list[dict[str, Any]]:
        """Name, scopes and time of making of each token."""
        return [facts for _, facts in self._each("tokens")]

    def program(self, token: str) -> Visitor | None:
        """Whose token it is, if it is one."""
        facts = self._read("tokens", _digest(token))
        return None if facts is None else Visitor(facts["name"], frozenset(map(Scope, facts["scopes"])))

    def _takes(self, name: str, secret: str, code: str) -> bool:
        """Whether it is a code of now that was not used yet; from now on it was."""
        now, digits = int(self._now()) // STEP_S, re.sub(r"[\s-]", "", code)
        for step in (now - 1, now, now + 1):
            if hmac.compare_digest(code_at(secret, step).encode(), digits.encode()):
                folder = self._folder / "codes"
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)
                for old in folder.iterdir():
                    if int(old.name.rpartition("@")[2]) < now - 1:
                        old.unlink(missing_ok=True)
                with suppress(FileExistsError):
                    (folder / f"{name}@{step}").open("x").close()
                    return True
        return False

    def _issue(self, kind: str, facts: Mapping[str, Any]) -> str:
        secret = secrets.token_urlsafe(32)
        for old, known in self._each(kind):
            if known.get("until", math.inf) < self._now():
                (self._folder / kind / old).unlink(missing_ok=True)
        self._write(kind, _digest(secret), facts)
        return secret

    def _write(self, kind: str, key: str, facts: Mapping[str, Any]) -> None:
        folder = self._folder / kind
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            durable.replace(folder / key, json.dumps(facts).encode(), 0o600)
        except OSError as error:
            raise UnavailableError(f"{folder} cannot be written: {reason(error)}") from error

    def _read(self, kind: str, key: str) -> dict[str, Any] | None:
        try:
            found: dict[str, Any] = json.loads((self._folder / kind / key).read_bytes())
        except FileNotFoundError:
            return None
        return found

    def _each(self, kind: str) -> Iterator[tuple[str, dict[str, Any]]]:
        """Key and facts of all there are, hidden files aside: those are being written."""
        for path in sorted((self._folder / kind).glob("[!.]*")):
            if (facts := self._read(kind, path.name)) is not None:
                yield path.name, facts

    def _remove(self, kind: str, key: str, otherwise: str) -> None:
        try:
            (self._folder / kind / key).unlink()
        except FileNotFoundError:
            raise UsageError(otherwise) from None


def code_at(secret: str, step: int) -> str:
    """The six digits of a step of 30 seconds (RFC 6238 with its defaults)."""
    mac = hmac.digest(base64.b32decode(secret), step.to_bytes(8, "big"), "sha1")
    at = mac[-1] & 15
    return f"{(int.from_bytes(mac[at : at + 4], 'big') & 0x7FFFFFFF) % 1_000_000:06}"


def otpauth(name: str, secret: str) -> str:
    """What an app that shows codes reads from a QR code."""
    return f"otpauth://totp/Lucid:{quote(name)}?secret={secret}&issuer=Lucid"


def _named(name: str) -> str:
    name = name.strip().lower()
    if not NAME.fullmatch(name):
        raise UsageError(
            f"{name!r} is no name: it has 1 to 32 of a-z, 0-9, dot, dash and underscore, a letter or digit first"
        )
    return name


def _hashed(passphrase: bytes) -> str:
    return pwhash.argon2id.str(passphrase, OPS, MEMORY_BYTES).decode()


def _digest(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()
