"""Reads passphrases from a file, a file named in the environment or the terminal, and unlocks the vault."""

import getpass
import os
import re
import stat
import sys
import unicodedata
from codecs import BOM_UTF8, BOM_UTF16_LE
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from consensus.ids import NodeId
from node.admin_log.unlocked import offer_identity, offered_identity
from node.exits import CheckFailedError, CommandError, ErrorId, UnavailableError, UsageError, reason
from node.files.input_files import read_input
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home, passphrase_file
from node.runtime import portability
from node.text import value_parsers
from node.text.console import Console, is_in_background
from node.wallet.vault import MEMORY_BYTES, Secrets, WrongPassphraseError, memory_of, needs_passphrase, open_vault

PASSPHRASE_BYTES_MIN = 8
_OPTION: Final = "--passphrase-file"
_PIPED: Final[dict[str, bytes]] = {}
VAULT_FROM_BACKUP: Final = "or restore a backup into a new directory and copy its file “vault”"


def from_file(name: str) -> bytes:
    """Return the first line of a file as a passphrase, normalised by node/text/value_parsers. Raises UsageError."""
    return _in_file(name)[0]


def pin(file: str, what: str) -> str:
    """Return a device's PIN from the first line of a file, or else from the terminal. Raises UsageError.

    Only one spelling is returned, so the device sees a single attempt.
    """
    if file:
        return _as_text(_in_file(file, "PIN")[0], f"the PIN in {file}")
    if sys.stdin.isatty():
        return _as_text(_prompt(f"PIN of {what}: ")[0], "the PIN")
    raise UsageError(f"{what} requires a PIN: put it in a file, and name that file as wallet.pin_file in config.toml")


def other_passphrase(file: str | None, what: str, option: str) -> bytes:
    """Return a passphrase for something other than the vault, from a file or the terminal. Raises UsageError."""
    if file:
        return from_file(file)
    if sys.stdin.isatty():
        return _prompt(f"Passphrase of {what}: ")[0]
    raise UsageError(f"{what} requires a passphrase: put it in a file, and name that file with {option}")


def read_other_passphrase(file: str | None, what: str, option: str) -> str:
    """Return `other_passphrase` for a program that needs it as text. Raises UsageError."""
    return _as_text(other_passphrase(file, what, option), f"the passphrase of {what}")


def _as_text(phrase: bytes, what: str) -> str:
    try:
        return phrase.decode()
    except UnicodeDecodeError:
        raise UsageError(f"{what} is in an unknown encoding: give it in a file that is saved as UTF-8") from None


def _in_file(name: str, what: str = "passphrase") -> list[bytes]:
    """Return the normalised passphrase in a file, then the exact bytes of its line, which earlier releases used."""
    data = _read(name, what)
    exact = data.split(b"\n", 1)[0].rstrip(b"\r")
    meant = exact
    for part in (data, exact):  # only the first line has to be valid text
        with suppress(ValueError):
            meant = value_parsers.line(re.split("[\r\n]", value_parsers.decode_text(part), maxsplit=1)[0]).encode()
            break
    if not meant:
        raise UsageError(f"the {what} file {name} is empty: its first line is the {what}")
    return list(dict.fromkeys([meant, exact]))


def _read(name: str, what: str) -> bytes:
    """Read a small file. A pipe's contents are cached, because it can be read only once but may be needed twice."""
    if name in _PIPED:
        return _PIPED[name]
    try:
        data = read_input(name, 1 << 16, f"{what} file")
    except UnavailableError as error:
        raise UsageError(f"the {what} file {error}") from error
    if stat.S_ISFIFO(os.stat(name).st_mode):
        _PIPED[name] = data
    return data


def _prompt(question: str) -> list[bytes]:
    """Prompt for a passphrase, and return it both normalised and as typed."""
    if is_in_background():  # the terminal is about to stop this process
        Console().warn("lucid-node: a passphrase is needed: type fg to enter it, or use --passphrase-file")
    text = getpass.getpass(question)
    return list(dict.fromkeys([each.encode("utf-8", "surrogateescape") for each in (value_parsers.line(text), text)]))


def new_passphrase(option: str | None, purpose: str, *, for_others: bool = False) -> bytes:
    """Return a new passphrase from a file, or prompt twice on a terminal. Raises UsageError if neither is possible.

    With `for_others` it is not taken from LUCID_PASSPHRASE_FILE, which unlocks this node's own vault.
    """
    if name := option if for_others else passphrase_file(option):
        phrase = from_file(name)
    elif sys.stdin.isatty():
        phrase = _prompt(f"Passphrase for {purpose}: ")[0]
        if phrase != _prompt("Once more: ")[0]:
            raise UsageError("the two passphrases differ; nothing was written", ErrorId.PASSPHRASES_DIFFER)
    else:
        raise UsageError(
            f"{purpose} needs a passphrase: put one in a file and name it with --passphrase-file or "
            "LUCID_PASSPHRASE_FILE"
        )
    return long_enough(phrase)


def validate_new_passphrase(typed: str, again: str) -> bytes:
    """Validate a new passphrase and its confirmation that were entered elsewhere. Raises UsageError."""
    if (phrase := value_parsers.line(typed).encode()) != value_parsers.line(again).encode():
        raise UsageError("the two passphrases differ; nothing was written", ErrorId.PASSPHRASES_DIFFER)
    return long_enough(phrase)


def refuse_vault_passphrase(home: Home, phrase: bytes) -> None:
    """Raise UsageError if a passphrase that is meant for someone else unlocks the vault."""
    if needs_passphrase(vault := vault_bytes(home)):
        with suppress(UnavailableError):
            open_vault(vault, phrase)
            raise UsageError(
                "this passphrase unlocks your own key vault: choose a different one to share; nothing was written",
                ErrorId.PASSPHRASE_REUSED,
            )


def long_enough(phrase: bytes) -> bytes:
    """Return a new passphrase, or raise UsageError if it is too short."""
    if len(phrase) < PASSPHRASE_BYTES_MIN:
        raise UsageError(
            f"the passphrase is too short: use {PASSPHRASE_BYTES_MIN} characters or more",
            ErrorId.PASSPHRASE_TOO_SHORT,
            count=PASSPHRASE_BYTES_MIN,
        )
    return phrase


def passphrase_from_others(option: str | None, what: str) -> bytes:
    """Return a passphrase that another person chose. LUCID_PASSPHRASE_FILE is tried only if there is no terminal."""
    if option is None and sys.stdin.isatty():
        return _prompt(f"Passphrase of {what}: ")[0]
    if name := passphrase_file(option):
        return from_file(name)
    raise UsageError(f"{what} requires a passphrase: give it in a file with --passphrase-file")


def use_passphrase_from_others(option: str | None, what: str, use: Callable[[bytes], bytes]) -> bytes:
    """Call `use` with `passphrase_from_others`. If that is wrong and came from the environment, say so."""
    phrase = passphrase_from_others(option, what)
    try:
        return use(phrase)
    except CheckFailedError as error:
        if option is not None or sys.stdin.isatty():
            raise
        raise CheckFailedError(
            f"the passphrase is wrong: it was read from {passphrase_file(None)}, which LUCID_PASSPHRASE_FILE names. "
            f"Give the one that was chosen for {what} with {_OPTION} FILE",
            error.error_id,
        ) from error


def unlock(home: Home, option: str | None) -> Secrets:
    """Unlock a node's vault. Raises UnavailableError for a wrong passphrase, and UsageError if none is available."""
    secrets = _unlock(vault_bytes(home), option, str(home.vault), home.tpm)[1]
    offer_identity(home.admin_log, secrets.identity)
    return secrets


def keys_without_prompt(home: Home, option: str | None) -> Secrets | None:
    """Return a node's keys if they need no passphrase or it is in a file. Raises the errors of `unlock`."""
    data = vault_bytes(home)
    if needs_passphrase(data) and passphrase_file(option) is None:
        return None
    return open_data(data, option, str(home.vault))


def stored_passphrase(home: Home) -> bytes | None:
    """Return the passphrase from the TPM or else the desktop's keyring, if any. Raises the TPM's UnavailableError.

    Use it only to start the node or a login's recorder. Unlike the TPM, the keyring must never unlock a command.
    """
    from node.wallet.keyring import recall_passphrase  # most commands need neither
    from node.wallet.tpm import unseal

    if not home.tpm.exists():
        return recall_passphrase(home)
    try:
        return unseal(home.tpm)
    except UnavailableError:
        if (phrase := recall_passphrase(home)) is None:
            raise
        return phrase


def use_unlocked(home: Home, secrets: Secrets) -> None:
    """Prepare this process as `unlock` does, for keys that the daemon has handed to it."""
    _disable_core_dumps()
    offer_identity(home.admin_log, secrets.identity)


def _disable_core_dumps() -> None:
    if not portability.IS_WINDOWS:
        import resource  # Unix only

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def missing_vault_advice(home: Home) -> str:
    """Return the remedy for a data directory without a vault."""
    if home.redo.exists():  # new keys would decrypt none of its sessions
        return f"restore it from your key export with `lucid-node keys import FILE`, {VAULT_FROM_BACKUP}"
    return "create one with `lucid-node init`, or restore yours with `lucid-node keys import FILE`"


def vault_bytes(home: Home) -> bytes:
    """Return the contents of the vault file. Raises UnavailableError."""
    try:
        return home.vault.read_bytes()
    except FileNotFoundError:
        raise UnavailableError(f"{home.path} has no key vault: {missing_vault_advice(home)}") from None
    except OSError as error:
        raise UnavailableError(
            f"{home.vault} cannot be read ({reason(error)}): check its owner and permissions"
        ) from error


def open_data(data: bytes, option: str | None, what: str, *, flag: str = _OPTION) -> Secrets:
    """Decrypt the contents of a vault or key export, and disable core dumps for this process.

    `option` is the passphrase file, if any. Errors call the data `what`, and name `flag` as the option to correct.
    """
    return _unlock(data, option, what, flag=flag)[1]


def passphrase_of(
    data: bytes, option: str | None, what: str, sealed: Path | None = None, *, flag: str = _OPTION
) -> bytes | None:
    """Return the passphrase that unlocks a vault, or None for an unencrypted one, and disable core dumps.

    `sealed` is the file with the TPM-sealed passphrase, which is used if it exists. Raises UsageError if no passphrase
    is available, and UnavailableError for a wrong one. The other arguments are those of `open_data`.
    """
    return _unlock(data, option, what, sealed, flag=flag)[0]


def passphrase_finder(option: str | None, what: str) -> Callable[[bytes], bytes | None]:
    """Return `passphrase_of` for several vaults, which prompts at most once."""
    prompt = cache(_prompt)
    return lambda data: _unlock(data, option, what, prompt=prompt)[0]


def _unlock(
    data: bytes,
    option: str | None,
    what: str,
    sealed: Path | None = None,
    *,
    flag: str = _OPTION,
    prompt: Callable[[str], list[bytes]] | None = None,
) -> tuple[bytes | None, Secrets]:
    _disable_core_dumps()
    try:
        if not needs_passphrase(data):
            return None, open_vault(data, None)
    except UsageError as error:
        raise UsageError(f"{what}: {error}") from error
    if name := passphrase_file(option):
        phrases = _in_file(name)
        tried = f"the passphrase in {name}"
        fix = f"give the right one with {flag} FILE"
    elif sealed is not None and sealed.exists():
        phrases = _by_tpm(sealed, what)
        tried = "the passphrase"
        fix = f"give the right one with {flag} FILE, and run `lucid-node keys seal-tpm` to store it in the TPM"
    elif sys.stdin.isatty():
        phrases = (prompt or _prompt)(f"Passphrase of {what}: ")
        tried = "the passphrase that you typed"
        fix = "try again"
    else:
        raise UsageError(f"{what} is locked: give its passphrase in a file with {flag} or LUCID_PASSPHRASE_FILE")
    try:
        return _first_to_open(data, phrases)
    except WrongPassphraseError:
        raise WrongPassphraseError(
            f"{tried} is wrong for {what} (or that key file is damaged): {fix}", ErrorId.PASSPHRASE_WRONG
        ) from None


def open_typed(data: bytes, typed: str) -> tuple[bytes | None, Secrets]:
    """Unlock a vault with a passphrase entered elsewhere. Return the passphrase (None if unencrypted) and the secrets.

    Raises UnavailableError for a wrong passphrase, and UsageError if the data is not a vault or needs far more memory
    than any that Lucid writes.
    """
    if (wanted := memory_of(data)) > 4 * MEMORY_BYTES:
        raise UsageError(
            f"decrypting this file would need {wanted >> 20} MB of memory, so it is not a key export of lucid-node: "
            "choose another file",
            ErrorId.KEY_EXPORT_INVALID,
        )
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
    """Return the passphrase from the TPM, or else from the terminal. Raises UnavailableError if neither works."""
    from node.wallet.tpm import unseal  # most nodes use no TPM

    try:
        return [unseal(sealed)]
    except UnavailableError as error:
        if not sys.stdin.isatty():
            raise
        return _prompt(f"{error}\nPassphrase of {what}: ")


def _saved_by_editors(phrase: bytes) -> list[bytes]:
    """Return the encodings that editors such as Notepad give a passphrase. Earlier releases used those bytes as is."""
    try:
        text = phrase.decode()
    except UnicodeDecodeError:
        return []
    wide = BOM_UTF16_LE + text.encode("utf-16-le")
    variants = [BOM_UTF8 + phrase, wide, wide + b"\r\0", phrase + b" "]
    if not text.isascii():
        variants += [unicodedata.normalize("NFD", text).encode(), text.encode("cp1252", "ignore")]
    return variants


def _parse_node_id(data: bytes) -> NodeId:
    if len(node := bytes.fromhex(data.decode())) != 32:
        raise ValueError("a node ID has 32 bytes")
    return NodeId(node)


NODE_ID: Final = StateFile(
    "node-id", _parse_node_id, OnDamage.IGNORE, "this node's ID is known only from its vault", is_transient=True
)


def public_node_id(home: Home) -> NodeId | None:
    """Return this node's ID if it can be read without a passphrase."""
    if (node := NODE_ID.read(home.node_id)) is not None:
        return node
    with suppress(CommandError):
        if not needs_passphrase(vault := vault_bytes(home)):
            return NodeId(open_vault(vault, None).identity.public)
    return None


def require_own_keys(home: Home, secrets: Secrets) -> None:
    """Raise UsageError for the keys of another node, whose sessions this data directory could not decrypt."""
    unlocked = offered_identity(home.admin_log)  # the vault is the authority: a restore writes no node ID file
    if (unlocked.public if unlocked else public_node_id(home)) not in {None, secrets.identity.public}:
        raise UsageError(f"these keys belong to another node: use those that `unlock_home` returns for {home.path}")
