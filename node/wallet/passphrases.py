"""A home's vault opened with the passphrase that the user gives: from a file, the environment or the terminal."""

import getpass
import os
import re
import resource
import stat
import sys
import unicodedata
from codecs import BOM_UTF8, BOM_UTF16_LE
from contextlib import suppress
from pathlib import Path
from typing import Final

from node import value_parsers
from node.config import Home, passphrase_file
from node.exits import UnavailableError, UsageError, reason
from node.input_files import contents
from node.wallet.vault import MEMORY_BYTES, Secrets, WrongPassphraseError, memory_of, needs_passphrase, open_vault

PASSPHRASE_BYTES_MIN = 8
_PIPED: Final[dict[str, bytes]] = {}


def from_file(name: str) -> bytes:
    """The passphrase in a file: its first line, as it was meant (node/parsing). Raises Usage."""
    return _in_file(name)[0]


def pin(file: str, what: str) -> str:
    """The PIN of a device: the first line of a file, or else typed; it is tried once. Raises Usage."""
    if file:
        return _in_file(file, "PIN")[0].decode()
    if sys.stdin.isatty():
        return _typed(f"PIN of {what}: ")[0].decode()
    raise UsageError(f"{what} opens with a PIN: put it into a file, and name that as wallet.pin_file in config.toml")


def other(file: str | None, what: str, option: str) -> str:
    """A passphrase of something that is not this home's: the first line of a file, or typed. Raises Usage."""
    if file:
        return _in_file(file)[0].decode()
    if sys.stdin.isatty():
        return _typed(f"Passphrase of {what}: ")[0].decode()
    raise UsageError(f"{what} has a passphrase: put it into a file, and name that with {option}")


def _in_file(name: str, what: str = "passphrase") -> list[bytes]:
    """The passphrase in a file, then the very bytes of its line, from which vaults were made once."""
    data = _read(name, what)
    exact = data.split(b"\n", 1)[0].rstrip(b"\r")
    meant = exact
    for part in (data, exact):  # only what is in its first line has to be text
        with suppress(ValueError):
            meant = value_parsers.line(re.split("[\r\n]", value_parsers.decoded(part), maxsplit=1)[0]).encode()
            break
    if not meant:
        raise UsageError(f"the {what} file {name} is empty: its first line is the {what}")
    return list(dict.fromkeys([meant, exact]))


def _read(name: str, what: str) -> bytes:
    """A small file; a pipe gives its bytes once, and may be asked for twice."""
    if name in _PIPED:
        return _PIPED[name]
    try:
        data = contents(name, 1 << 16, f"{what} file")
    except UnavailableError as error:
        raise UsageError(f"the {what} file {error}") from error
    if stat.S_ISFIFO(os.stat(name).st_mode):
        _PIPED[name] = data
    return data


def _typed(question: str) -> list[bytes]:
    """A passphrase from the terminal, as it was meant and as it came."""
    text = getpass.getpass(question)
    return list(dict.fromkeys([each.encode("utf-8", "surrogateescape") for each in (value_parsers.line(text), text)]))


def new_passphrase(option: str | None, purpose: str, *, for_others: bool = False) -> bytes:
    """A passphrase for something new, asked twice on a terminal; raises Usage when there is no way to get one.

    One that others shall know is not taken from LUCID_PASSPHRASE_FILE, which opens this home's own vault.
    """
    if name := option if for_others else passphrase_file(option):
        phrase = from_file(name)
    elif sys.stdin.isatty():
        phrase = _typed(f"Passphrase for {purpose}: ")[0]
        if phrase != _typed("Once more: ")[0]:
            raise UsageError("the two passphrases differ; nothing was written")
    else:
        raise UsageError(
            f"{purpose} needs a passphrase: put one in a file and name it with --passphrase-file or LUCID_PASSPHRASE_FILE"
        )
    return _long_enough(phrase)


def chosen(typed: str, again: str) -> bytes:
    """A passphrase for something new that was typed elsewhere; raises Usage."""
    if (phrase := value_parsers.line(typed).encode()) != value_parsers.line(again).encode():
        raise UsageError("the two passphrases differ; nothing was written")
    return _long_enough(phrase)


def _long_enough(phrase: bytes) -> bytes:
    if len(phrase) < PASSPHRASE_BYTES_MIN:
        raise UsageError(f"the passphrase is too short: take {PASSPHRASE_BYTES_MIN} characters or more")
    return phrase


def passphrase_from_others(option: str | None, what: str) -> bytes:
    """A passphrase that somebody else chose; what LUCID_PASSPHRASE_FILE names is tried where nobody can be asked."""
    if option is None and sys.stdin.isatty():
        return _typed(f"Passphrase of {what}: ")[0]
    if name := passphrase_file(option):
        return from_file(name)
    raise UsageError(f"{what} opens with a passphrase: give it in a file with --passphrase-file")


def unlock(home: Home, option: str | None) -> Secrets:
    """The secrets of a home; raises Unavailable for a wrong passphrase, Usage when none can be had."""
    return _opened(vault_bytes(home), option, str(home.vault), home.tpm)[1]


def vault_bytes(home: Home) -> bytes:
    """A home's vault as it lies there; raises Unavailable."""
    try:
        return home.vault.read_bytes()
    except FileNotFoundError:
        raise UnavailableError(
            f"{home.path} has no key vault: `lucid-node init` makes one, `lucid-node keys import FILE` brings one back"
        ) from None
    except OSError as error:
        raise UnavailableError(
            f"{home.vault} cannot be read ({reason(error)}): check its owner and permissions"
        ) from error


def open_data(data: bytes, option: str | None, what: str) -> Secrets:
    """The secrets in a vault's bytes; from now on this process leaves no core dump."""
    return _opened(data, option, what)[1]


def passphrase_of(data: bytes, option: str | None, what: str, sealed: Path | None = None) -> bytes | None:
    """The passphrase that opens a vault's bytes, None for those in the clear; from now on this process leaves no core dump.

    `sealed` is what this machine's TPM opens, if it is there. Raises Usage when there is no way to get one, Unavailable for a wrong one.
    """
    return _opened(data, option, what, sealed)[0]


def _opened(data: bytes, option: str | None, what: str, sealed: Path | None = None) -> tuple[bytes | None, Secrets]:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    try:
        if not needs_passphrase(data):
            return None, open_vault(data, None)
    except UsageError as error:
        raise UsageError(f"{what}: {error}") from error
    if name := passphrase_file(option):
        phrases = _in_file(name)
    elif sealed is not None and sealed.exists():
        phrases = _by_tpm(sealed, what)
    elif sys.stdin.isatty():
        phrases = _typed(f"Passphrase of {what}: ")
    else:
        raise UsageError(
            f"{what} is closed: give its passphrase in a file with --passphrase-file or LUCID_PASSPHRASE_FILE"
        )
    return _first_to_open(data, phrases)


def open_typed(data: bytes, typed: str) -> tuple[bytes | None, Secrets]:
    """The secrets in a vault's bytes by a passphrase that was typed elsewhere, and that itself, None for those in the clear.

    Raises Unavailable for a wrong one, Usage for bytes that are no vault, or that would take far more memory than any of ours.
    """
    if (wanted := memory_of(data)) > 4 * MEMORY_BYTES:
        raise UsageError(f"this would take {wanted >> 20} MB of memory to open: it is no export of lucid-node")
    if not needs_passphrase(data):
        return None, open_vault(data, None)
    return _first_to_open(data, list(dict.fromkeys([value_parsers.line(typed).encode(), typed.encode()])))


def _first_to_open(data: bytes, phrases: list[bytes]) -> tuple[bytes, Secrets]:
    wrong = None
    for phrase in dict.fromkeys([*phrases, *_saved_by_editors(phrases[0])]):
        try:
            return phrase, open_vault(data, phrase)
        except WrongPassphraseError as error:
            wrong = error
    assert wrong is not None
    raise wrong


def _by_tpm(sealed: Path, what: str) -> list[bytes]:
    """What the TPM opens, or else the owner types; raises Unavailable where there is neither."""
    from node.wallet.tpm import unseal  # most homes have none

    try:
        return [unseal(sealed)]
    except UnavailableError as error:
        if not sys.stdin.isatty():
            raise
        return _typed(f"{error}\nPassphrase of {what}: ")


def _saved_by_editors(phrase: bytes) -> list[bytes]:
    """The bytes that a passphrase's first line had in files of Notepad and its like: vaults were made from them once."""
    try:
        text = phrase.decode()
    except UnicodeDecodeError:
        return []
    wide = BOM_UTF16_LE + text.encode("utf-16-le")
    found = [BOM_UTF8 + phrase, wide, wide + b"\r\0", phrase + b" "]
    if not text.isascii():
        found += [unicodedata.normalize("NFD", text).encode(), text.encode("cp1252", "ignore")]
    return found
