"""Declarations of the daemon calls that hand out, export, test and rotate keys."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, Time


class SessionKeyArguments(TypedDict):
    """The arguments of `session_key`."""

    session: Hex


class SessionKeyResult(TypedDict):
    """The result of `session_key`."""

    secret: Annotated[Hex, "Decrypts this session and no other."]


SESSION_KEY: Final = DaemonCall(
    "session_key", SessionKeyArguments, SessionKeyResult, "Return the secret of one session, for playback."
)


class HandOverArguments(TypedDict):
    """The arguments of `hand_over`."""

    session: Hex
    passphrase: Annotated[str, "The passphrase that will open the recording. It must not be that of the vault."]


class HandOverResult(TypedDict):
    """The result of `hand_over`."""

    handover: Annotated[Hex, "The signed record that makes a bundle playable."]


HAND_OVER: Final = DaemonCall(
    "hand_over", HandOverArguments, HandOverResult, "Encrypt the secret of one session for a playable bundle."
)


class ExportKeysArguments(TypedDict):
    """The arguments of `export_keys`."""

    vault: Annotated[str, "The vault's passphrase."]
    passphrase: Annotated[str, "The passphrase that encrypts the export."]
    again: Annotated[str, "The same passphrase, as confirmation."]


class ExportKeysResult(TypedDict):
    """The result of `export_keys`."""

    export: Annotated[str, "The encrypted keys, in base64."]
    lacks: Annotated[str, "A warning about keys that are missing from the export, or empty."]


EXPORT_KEYS: Final = DaemonCall(
    "export_keys", ExportKeysArguments, ExportKeysResult, "Export the node's keys under a new passphrase."
)


class DrillKeysArguments(TypedDict):
    """The arguments of `drill_keys`."""

    name: Annotated[str, "The name under which the test is recorded."]
    passphrase: Annotated[str, "The export's passphrase."]


class KeyTestReport(TypedDict):
    """The outcome of testing a key export."""

    at: Time
    file: str
    generations: Annotated[int, "Master keys in the export."]
    sessions: Annotated[int, "Sessions whose key the export yields."]
    opened: Annotated[int, "Chunks that were decrypted with it."]
    faults: list[str]


class DrillKeysResult(TypedDict):
    """The result of `drill_keys`."""

    drill: KeyTestReport


DRILL_KEYS: Final = DaemonCall(
    "drill_keys",
    DrillKeysArguments,
    DrillKeysResult,
    "Test a key export against the recordings on this disk.",
    file="the key export",
)


class ChangePassphraseArguments(TypedDict):
    """The arguments of `change_passphrase`."""

    vault: Annotated[str, "The vault's current passphrase."]
    passphrase: Annotated[str, "The new passphrase."]
    again: Annotated[str, "The new passphrase, repeated."]


class WaitingBackup(TypedDict):
    """A destination that the new passphrase does not open until the next backup there."""

    label: Annotated[str, "The destination."]
    reason: str


class PassphraseChange(TypedDict):
    """The result of `change_passphrase`."""

    tpm_error: Annotated[str, "Why the TPM still holds the old passphrase, or empty."]
    backups_updated: Annotated[list[str], "The destinations that the new passphrase opens."]
    backups_waiting: list[WaitingBackup]


CHANGE_PASSPHRASE: Final = DaemonCall(
    "change_passphrase",
    ChangePassphraseArguments,
    PassphraseChange,
    "Change the vault's passphrase, also in the TPM and at the backup destinations that can be reached.",
)


class RotateKeysArguments(TypedDict):
    """The arguments of `rotate_keys`."""

    passphrase: Annotated[str, "The vault's passphrase."]
    account: NotRequired[Annotated[bool | None, "Create a new account instead of a new master key."]]


class RotateKeysResult(TypedDict):
    """The result of `rotate_keys`."""

    account: Annotated[Hex, "The current account."]
    generations: Annotated[int, "Master keys in the vault."]


ROTATE_KEYS: Final = DaemonCall(
    "rotate_keys",
    RotateKeysArguments,
    RotateKeysResult,
    "Add a master key or an account to the vault.",
    details="The node then restarts with the new keys.",
)
