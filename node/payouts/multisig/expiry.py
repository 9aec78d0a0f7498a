"""What to do about a transaction that expires before its signers are done. Pure."""

from typing import Final

from node.text.console import format_time
from node.tron.transactions import UpdatePermissions, read

BRIEF_MS: Final = 600_000
"""Less than this is too little time to pass a file between two people. Other wallets allow a minute by default."""
_EXTEND: Final = (
    "extend it before anyone signs: use `transactionBuilder.extendExpiration` in tronweb, for at most 24 hours"
)


def describe_expiry(raw: bytes) -> str:
    """Say that a transaction has expired, and how to get one that lasts."""
    return f"it expired at {format_time(read(raw).expires_ms)}: {advise_lasting(raw)}"


def advise_lasting(raw: bytes) -> str:
    """Say how to get a transaction like this one that lasts."""
    draft = read(raw)
    if draft.expires_ms - draft.now_ms > BRIEF_MS:
        return "create a new one"
    if isinstance(draft.operation, UpdatePermissions):
        own = "`lucid-node wallet signers --replace STOLEN NEW --out FILE` writes a change that lasts 23 hours"
        return f"{own}; or create it again and {_EXTEND}"
    return f"create it again and {_EXTEND}"
