"""The factors with which people sign in to the web UI or from a device: passphrases and TOTP codes.

Sources: RFC 9106 (Argon2id), RFC 6238 (TOTP).
"""

import base64
import hashlib
import hmac
import os
import re
import secrets
from typing import Final
from urllib.parse import quote

import nacl.exceptions
from nacl import pwhash

STEP_S: Final = 30
"""The lifetime of a TOTP code. The previous and the next code are accepted too."""
OPS: Final = 3
MEMORY_BYTES: Final = 64 << 20


def hash_passphrase(passphrase: bytes) -> str:
    """Return the salted hash under which a passphrase is stored. Blocks."""
    return pwhash.argon2id.str(passphrase, OPS, MEMORY_BYTES).decode()


def is_passphrase(stored: str, passphrase: bytes) -> bool:
    """Return whether a passphrase has a stored hash. Blocks."""
    try:
        return pwhash.verify(stored.encode(), passphrase)
    except nacl.exceptions.InvalidkeyError:
        return False


def new_totp_secret() -> str:
    """Generate a TOTP secret of 160 bits, in base32."""
    return base64.b32encode(secrets.token_bytes(20)).decode()


def code_at(secret: str, step: int) -> str:
    """Return the six-digit TOTP code of a 30-second step (RFC 6238 with its defaults)."""
    mac = hmac.digest(base64.b32decode(secret), step.to_bytes(8, "big"), "sha1")
    at = mac[-1] & 15
    return f"{(int.from_bytes(mac[at : at + 4], 'big') & 0x7FFFFFFF) % 1_000_000:06}"


def otpauth(name: str, secret: str) -> str:
    """Return the URI that an authenticator app reads from a QR code. The account may not have a name yet.

    Some apps overwrite an entry with the same label, and many machines have the same host name, so a tag follows it.
    """
    machine = f"{os.uname().nodename.partition('.')[0][:20]}-{hashlib.sha256(secret.encode()).hexdigest()[:4]}"
    label = "Lucid:" + quote(f"{name}@{machine}" if name else machine, safe="@", errors="replace")
    return f"otpauth://totp/{label}?secret={secret}&issuer=Lucid"


def code_digits(code: str) -> str:
    """Remove the spaces and dashes with which people group a code's digits."""
    return re.sub(r"[\s-]", "", code)


def matching_steps(secret: str, code: str, now_s: float) -> list[int]:
    """Return the steps around a time that have this TOTP code."""
    now = int(now_s) // STEP_S
    digits = code_digits(code).encode()
    return [step for step in (now - 1, now, now + 1) if hmac.compare_digest(code_at(secret, step).encode(), digits)]
