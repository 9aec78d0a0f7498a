"""Whether the passphrases that the services store are bound to the TPM, as `keys seal-tpm` promises.

Source: systemd-creds(1); systemd's creds-util.h, for the ID with which a credential names its kind of key.
"""

import base64
import binascii
from contextlib import suppress
from pathlib import Path
from typing import Final

from pipeline import durable

_HOST_KEY_ONLY: Final = bytes.fromhex("5a1c6a86df9d4096b1d5a65e0862f19a")


def opens_without_tpm(credential: str) -> bool:
    """Return whether the text of an encrypted credential needs only the key on the disk."""
    with suppress(binascii.Error):
        return base64.b64decode(credential).startswith(_HOST_KEY_ONLY)
    return False


def note_binding(file: Path, *, is_bound: bool) -> None:
    """Record a credential's binding for users other than root, who cannot read it. Raises OSError."""
    if is_bound:
        durable.replace(_note(file), f"{file} opens only with this machine's TPM.\n".encode(), 0o644)
    else:
        durable.remove(_note(file))


def may_be_unbound(file: Path) -> bool:
    """Return whether a stored credential opens without the TPM, or is not known to need it."""
    try:
        return opens_without_tpm(file.read_text(encoding="ascii", errors="replace"))
    except OSError:
        return not _note(file).exists()


def _note(file: Path) -> Path:
    return file.parent.with_name(f"{file.name}.tpm")
