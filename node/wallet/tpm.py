"""The vault's passphrase, encrypted under a key in this machine's TPM: the node starts unattended, but its disk alone
is useless.

    sealed = XChaCha20-Poly1305(key that the TPM unseals, nonce, passphrase)

The TPM unseals the key only while the boot state is unchanged (PCR 7: Secure Boot, its keys, and the signers of the
booted code). tpm2-tools talks to it in encrypted sessions, so that the key cannot be read from the bus.

Source: TCG PC Client Platform Firmware Profile; tpm2-tools(1).
"""

import os
import subprocess
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, ClassVar, Final

from nacl import bindings
from nacl.exceptions import CryptoError

from consensus.records import Most, Size, pack, unpack
from node.exits import UnavailableError, explain_os_errors
from node.files.state_file import OnDamage, StateFile
from pipeline import durable
from pipeline.system_packages import install_command

TIMEOUT_S: Final = 60
_STARTED: Final = "sha256:7"
_FILLING: Final = {"createprimary", "create", "load", "startauthsession", "unseal"}
"""The commands after which transient objects are flushed, because a TPM holds at most three."""
_LABEL: Final = b"lucid/tpm/v1"
_AGAIN: Final = "give the passphrase, for example with --passphrase-file, and run `lucid-node keys seal-tpm` again"
_ERROR_MESSAGES: Final = {
    "policy check failed": (
        f"this machine's boot state has changed since the passphrase was sealed, as after a firmware update: {_AGAIN}"
    ),
    "integrity check failed": f"the passphrase was sealed by another machine's TPM, or this one was cleared: {_AGAIN}",
    "Permission denied": "this user may not use the TPM: run `sudo usermod -aG tss USER`, then log in again",
    "No such file or directory": "this machine has no TPM, or it is switched off in the firmware's settings",
    "lockout": "the TPM is in lockout mode: wait a few hours, or give the passphrase",
}


@dataclass(frozen=True, slots=True)
class TpmSealed:
    """The file beside the vault that holds the sealed passphrase."""

    VERSION: ClassVar = 1
    public: Annotated[bytes, Most(1024)]
    private: Annotated[bytes, Most(1024)]
    """The public and private parts of the TPM object that holds the key, as the TPM exports them."""
    nonce: Annotated[bytes, Size(24)]
    sealed: Annotated[bytes, Most(1 << 17)]


TPM_PASSPHRASE: Final = StateFile(
    "vault.tpm", partial(unpack, TpmSealed), OnDamage.REFUSE, "the vault does not unlock by itself", _AGAIN
)


def seal(file: Path, passphrase: bytes) -> None:
    """Encrypt a passphrase under a new key that the TPM seals, and write both to a file. Raises UnavailableError."""
    key = os.urandom(32)
    nonce = os.urandom(24)
    with TemporaryDirectory() as name:
        folder = Path(name)
        _storage_key(folder)
        _tool(folder, "startauthsession", "-S", "trial")
        _tool(folder, "policypcr", "-Q", "-S", "trial", "-l", _STARTED, "-L", "policy")
        _tool(folder, "flushcontext", "trial")
        _tool(folder, "startauthsession", "--hmac-session", "-c", "storage", "-S", "wire")
        made = ["-i", "-", "-u", "public", "-r", "private", "-L", "policy", "-a", "fixedtpm|fixedparent|noda"]
        _tool(folder, "create", "-Q", "-C", "storage", "-P", "session:wire", *made, typed=key)
        _tool(folder, "flushcontext", "wire")
        public, private = ((folder / part).read_bytes() for part in ("public", "private"))
    sealed = bindings.crypto_aead_xchacha20poly1305_ietf_encrypt(passphrase, _LABEL, nonce, key)
    with explain_os_errors(f"{file} cannot be written"):
        durable.replace(file, pack(TpmSealed(public, private, nonce, sealed)))


def unseal(file: Path) -> bytes:
    """Return the passphrase. Raises UnavailableError, with a remedy, if the TPM does not release the key."""
    if (sealed := TPM_PASSPHRASE.read(file)) is None:
        raise UnavailableError(f"{file} is missing: {_AGAIN}")
    with TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "public").write_bytes(sealed.public)
        (folder / "private").write_bytes(sealed.private)
        _storage_key(folder)
        _tool(folder, "load", "-Q", "-C", "storage", "-u", "public", "-r", "private", "-c", "key")
        _tool(folder, "startauthsession", "--policy-session", "-c", "storage", "-S", "start")
        try:
            _tool(folder, "policypcr", "-Q", "-S", "start", "-l", _STARTED)
            key = _tool(folder, "unseal", "-c", "key", "-p", "session:start")
        finally:
            _tool(folder, "flushcontext", "start")
    try:
        return bindings.crypto_aead_xchacha20poly1305_ietf_decrypt(sealed.sealed, _LABEL, sealed.nonce, key)
    except (CryptoError, ValueError) as error:
        raise UnavailableError(f"{file} is damaged: {_AGAIN}") from error


def _storage_key(folder: Path) -> None:
    """Create the TPM's primary storage key. It is derived deterministically, so it is the same each time."""
    _tool(folder, "createprimary", "-Q", "-C", "o", "-G", "ecc", "-c", "storage")


def _tool(folder: Path, name: str, *words: str, typed: bytes = b"") -> bytes:
    """Run a tpm2-tools program, and return its output."""
    try:
        command = [f"tpm2_{name}", *words]
        ran = subprocess.run(command, cwd=folder, input=typed, capture_output=True, timeout=TIMEOUT_S, check=False)
        if name in _FILLING:
            subprocess.run(["tpm2_flushcontext", "-t"], cwd=folder, capture_output=True, timeout=TIMEOUT_S, check=False)
    except FileNotFoundError as error:
        raise UnavailableError(
            f"the TPM tools are not installed: run `sudo {install_command('tpm2-tools')}`"
        ) from error
    except subprocess.TimeoutExpired as error:
        raise UnavailableError("the TPM does not respond: restart the machine, or give the passphrase") from error
    if ran.returncode:
        error_output = ran.stderr.decode(errors="replace").strip()
        known = next((words for part, words in _ERROR_MESSAGES.items() if part in error_output), None)
        why = next(
            (line for line in error_output.splitlines() if " - tpm:" in line),
            error_output[-200:] or str(ran.returncode),
        )
        raise UnavailableError(known or f"the TPM refused tpm2_{name} ({why}): {_AGAIN}")
    return ran.stdout


def seal_and_verify(file: Path, phrase: bytes) -> None:
    """Seal a passphrase, and check that the TPM returns it. Raises UnavailableError."""
    seal(file, phrase)
    if unseal(file) != phrase:
        raise UnavailableError(
            "the TPM did not return the data that it sealed: continue to unlock the vault with the passphrase"
        )
