"""Starting the node at each desktop login, so that upkeep continues after a reboot."""

import hashlib
from dataclasses import dataclass
from pathlib import Path

from node.appliance.desktop_entry import START_NAMES, autostart_command, install_autostart, remove_autostart
from node.appliance.service import served_home
from node.exits import UsageError
from node.home import data_directory
from node.home.data_directory import Home
from node.wallet.keyring import is_remembered, remember_passphrase
from node.wallet.passphrases import keys_without_prompt, passphrase_of, stored_passphrase, vault_bytes
from node.wallet.vault import needs_passphrase, open_vault


@dataclass(frozen=True, slots=True)
class LoginStart:
    """Whether the node of one data directory starts when this user logs in."""

    entry: Path
    command: str | None
    """The command line of the autostart entry. None if the node does not start."""
    is_offered: bool
    """Whether to suggest it: this is a desktop, and neither the entry nor a service starts the node."""
    needs_unlock: bool
    """Whether a notification asks the owner to unlock the keys at each login."""


def login_start(home: Home) -> LoginStart:
    """Return whether the node starts at login. Raises CommandError."""
    command = autostart_command(_entry(home))
    is_manual = not has_service(home) and home.vault.exists()
    has_passphrase = home.tpm.exists() or is_remembered(home) or " --passphrase-file " in (command or "")
    return LoginStart(
        _entry(home),
        command,
        is_offered=is_manual and command is None and data_directory.is_desktop_session(),
        needs_unlock=is_manual and not has_passphrase and needs_passphrase(vault_bytes(home)),
    )


def enable_login_start(home: Home, passphrase_file: str | None = None) -> LoginStart:
    """Start the node at this user's future logins. Raises CommandError."""
    from node.jobs.at_login import login_program  # it loads the X11 and D-Bus libraries

    home.check()
    words = login_program(home, passphrase_file)
    keys_without_prompt(home, passphrase_file)  # a wrong passphrase would fail at each login
    install_autostart(_entry(home), START_NAMES, [*words, "open", "--at-login", "start"])
    return login_start(home)


def unlock_at_login(home: Home, phrase: bytes | None) -> LoginStart:
    """Have the keyring remember the vault's checked passphrase, and start the node at login. Raises CommandError."""
    if phrase is not None:
        remember_passphrase(home, phrase)
    state = login_start(home)
    return state if state.command or has_service(home) else enable_login_start(home)


def disable_login_start(home: Home) -> LoginStart:
    """Stop starting the node at login. A running node continues. Raises CommandError."""
    remove_autostart(_entry(home))
    return login_start(home)


def has_service(home: Home) -> bool:
    """Return whether a system service runs this data directory's node."""
    return served_home() == home.path.resolve()


def unattended_passphrase(home: Home, passphrase_file: str | None) -> bytes | None:
    """Return the vault's passphrase without a prompt, or None if it needs none. Raises CommandError."""
    vault = vault_bytes(home)
    if not needs_passphrase(vault) or data_directory.passphrase_file(passphrase_file):
        return passphrase_of(vault, passphrase_file, str(home.vault))
    if (phrase := stored_passphrase(home)) is None:
        raise UsageError("the keys are locked, and no passphrase file, TPM or unlocked keyring can unlock them")
    open_vault(vault, phrase)
    return phrase


def _entry(home: Home) -> Path:
    """Each data directory has its own entry, so that a trial restore cannot displace the original's."""
    digest = hashlib.sha256(bytes(home.path.resolve())).hexdigest()
    return data_directory.autostart_entries() / f"lucid-node-start-{digest[:8]}.desktop"
