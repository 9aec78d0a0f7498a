"""Creating a data directory, and unlocking it with a known passphrase."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from node.admin_log.unlocked import offer_identity
from node.files.output_files import output
from node.home.data_directory import Home
from node.home.settings import INITIAL_SETTINGS
from node.text import value_parsers
from node.text.request_fields import check_type
from node.wallet.passphrases import long_enough, vault_bytes
from node.wallet.vault import Secrets, open_vault, seal_vault
from pipeline import durable


def create_home(home: Home, passphrase: bytes | str | None) -> Secrets:
    """Create a data directory with new keys, and return them. None leaves them unencrypted. Raises CommandError."""
    check_type("home", home, Home)
    phrase = None if passphrase is None else long_enough(_as_bytes(passphrase))
    with creating_home(home, secrets := Secrets.generate(), phrase, {}):
        return secrets


def unlock_home(home: Home, passphrase: bytes | str | None) -> Secrets:
    """Return the keys of a data directory, without ever prompting. Raises CommandError."""
    check_type("home", home, Home)
    home.check()
    secrets = open_vault(vault_bytes(home), None if passphrase is None else _as_bytes(passphrase))
    offer_identity(home.admin_log, secrets.identity)
    return secrets


def _as_bytes(passphrase: bytes | str) -> bytes:
    """Encode a text as a typed passphrase is encoded, so that the commands accept it too."""
    return value_parsers.line(passphrase).encode() if isinstance(passphrase, str) else passphrase


@contextmanager
def creating_home(
    home: Home, secrets: Secrets, passphrase: bytes | None, settings: Mapping[str, int]
) -> Iterator[None]:
    """Create a data directory that the block fills. The vault is written last, because it marks it as complete."""
    data = seal_vault(secrets, passphrase)
    home.create({**INITIAL_SETTINGS, **settings})
    yield
    _write_node_id(home, secrets)
    with output(home.vault, len(data)) as out:
        out.write(data)
    offer_identity(home.admin_log, secrets.identity)


def complete_home(home: Home, secrets: Secrets, settings: Mapping[str, int]) -> None:
    """Write the files that a half-created directory has lost. `secrets` are those of its vault."""
    home.write_first_files({**INITIAL_SETTINGS, **settings})
    _write_node_id(home, secrets)  # last, because an empty one marks the directory as half-created


def _write_node_id(home: Home, secrets: Secrets) -> None:
    durable.replace(home.node_id, f"{secrets.identity.public.hex()}\n".encode(), 0o644)
