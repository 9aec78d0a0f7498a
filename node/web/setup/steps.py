"""The steps of the set-up, and the keys that the launcher holds between them."""

from contextlib import suppress
from dataclasses import replace
from enum import StrEnum

from node.backup.restores.target import check_target
from node.exits import CheckFailedError, CommandError, ErrorId, UnavailableError, UsageError, explain_os_errors
from node.home.data_directory import Home
from node.home.trial_restore import answer_trial
from node.jobs.start_at_login import enable_login_start, unlock_at_login
from node.sessions.keys.key_export import check_export, export
from node.wallet.new_home import create_home
from node.wallet.passphrases import open_typed, validate_new_passphrase, vault_bytes
from node.wallet.sign_in_factors import new_totp_secret
from node.wallet.vault import Secrets, WrongPassphraseError, is_vault
from node.web.accounts import Accounts
from node.web.settings.timestamps import save_answer
from node.web.setup.background import BackgroundDaemon
from node.web.setup.restoring import RestoreAttempt, RestoreSource


class SetupStep(StrEnum):
    """A page of the set-up."""

    CREATE = "create"
    BACKUP = "backup"
    TIMESTAMPS = "timestamps"
    CODES = "codes"
    UNLOCK = "unlock"
    RESTORE = "restore"
    RESTORING = "restoring"
    STARTING = "starting"


class SetupSteps:
    """One run through the set-up. The methods block, and raise CommandError without leaving the current step."""

    def __init__(self, home: Home, daemon: BackgroundDaemon, first: SetupStep) -> None:
        self.home = home
        self.daemon = daemon
        self.step = first
        self.totp_secret = new_totp_secret()
        self.recovery_codes = list[str]()
        self.has_key_backup = False
        self.restoration: RestoreAttempt | None = None
        self._keys: tuple[bytes, Secrets] | None = None
        """The new vault's passphrase and content, until the daemon has been started with them."""

    def create_keys(self, typed: str, again: str, *, remember: bool = False) -> None:
        """Create the data directory. If only the keyring fails, the error belongs to the next step."""
        phrase = validate_new_passphrase(typed, again)
        self._keys = phrase, create_home(self.home, phrase)
        self.step = SetupStep.BACKUP
        if remember:
            unlock_at_login(self.home, phrase)

    def export_keys(self) -> bytes:
        """Return a key export with the vault's passphrase, so that there is only one to remember."""
        phrase, secrets = self._new_keys()
        data, warning = export(self.home, secrets, phrase)
        if warning:
            raise UnavailableError(warning)
        return data

    def check_backup(self, data: bytes, typed: str) -> None:
        """Check that a saved file and the passphrase restore the keys, and record that as a restore test."""
        if not is_vault(data):
            raise UsageError(
                "this file is not a key backup: choose the file that you downloaded", ErrorId.KEY_EXPORT_INVALID
            )
        try:
            _, exported = open_typed(data, typed)
        except WrongPassphraseError:
            raise CheckFailedError(
                "the passphrase does not open this file: enter the passphrase that you have just chosen",
                ErrorId.PASSPHRASE_WRONG,
            ) from None
        _, secrets = self._new_keys()
        if replace(exported, eras=None) != replace(secrets, eras=None):
            raise CheckFailedError(
                "this file holds other keys: download the backup again and choose the new file",
                ErrorId.KEY_EXPORT_MISMATCH,
            )
        if faults := check_export(self.home, "uploaded", exported, secrets, ()).faults:
            raise CheckFailedError(f"{faults[0]}: download the backup again")
        self.has_key_backup = True
        self.step = SetupStep.TIMESTAMPS

    def create_account(self, name: str, typed: str, again: str, code: str) -> None:
        """Create the operator account with which the launcher signs in from now on."""
        accounts = Accounts(self.home.web)
        accounts.enrol(name, "operator", validate_new_passphrase(typed, again), self.totp_secret, code)
        accounts.set_local_account(name)
        self.recovery_codes = accounts.new_recovery_codes(name)
        self.step = SetupStep.CODES

    def finish(self, timestamps: str = "") -> None:
        """Store the answer about timestamps, if there is one, and start the daemon with the new keys."""
        save_answer(self.home, timestamps)
        self._start(self._new_keys()[0])

    def unlock(self, typed: str, *, remember: bool = False) -> None:
        """Start the daemon if this is the vault's passphrase."""
        try:
            phrase, _ = open_typed(vault_bytes(self.home), typed)
        except WrongPassphraseError:
            raise CheckFailedError("this passphrase is wrong: try again", ErrorId.PASSPHRASE_WRONG) from None
        if remember:
            unlock_at_login(self.home, phrase)
        self._start(phrase)

    def may_restore(self) -> bool:
        """Return whether the data directory has nothing that a restore would replace."""
        with suppress(CommandError, OSError):
            check_target(self.home)
            return True
        return False

    def leave_restore(self) -> None:
        """Return to the first step."""
        self.restoration = None
        self.step = SetupStep.UNLOCK if self.home.version.exists() else SetupStep.CREATE

    def restore(self, source: RestoreSource) -> None:
        """Start restoring a backup."""
        self.restoration = RestoreAttempt(self.home, source)
        self.step = SetupStep.RESTORING

    def restore_listed(self, location: str, node: str) -> None:
        """Start restoring one of the backups that the last attempt has listed."""
        attempt = self.restoration
        if attempt is None or (location, node) not in [(backup["place"], backup["id"]) for backup in attempt.backups]:
            raise UsageError("this backup is not in the list: list the backups again")
        self.restore(attempt.source.chosen(location, node))

    def check_restore(self) -> None:
        """Wait a little for the restore. Return to its form if there is a choice to make, or an error to raise."""
        assert self.restoration is not None
        if self.restoration.wait() and self.restoration.backups:
            self.step = SetupStep.RESTORE
        if (failure := self.restoration.failure) is not None:
            self.step = SetupStep.RESTORE
            raise failure

    def finish_restore(self, *, replaces_original: bool | None, at_login: bool = False, remember: bool = False) -> None:
        """Start the daemon with the restored keys, if they are there. A declared trial does not start at login."""
        if self.restoration is not None and self.restoration.result is not None:
            if at_login and replaces_original is not False:
                enable_login_start(self.home)
            with explain_os_errors(f"{self.home.backups} cannot be written"):
                answer_trial(self.home.backups, replaces_original=replaces_original)
            self.unlock(self.restoration.source.passphrase, remember=remember)
            self.restoration = None

    def _new_keys(self) -> tuple[bytes, Secrets]:
        assert self._keys is not None, "the step follows the creation of the keys"
        return self._keys

    def _start(self, phrase: bytes | None) -> None:
        self.daemon.start(phrase)
        self._keys = None
        self.recovery_codes = []
        self.step = SetupStep.STARTING
