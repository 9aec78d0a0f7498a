"""The payout address requests that a node stores in HOME/payrolls/requests, one file per account."""

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from consensus.ids import Address, Millis, Network
from consensus.records import pack, unpack
from node.exits import explain_os_errors
from node.files.state_file import OnDamage, StateFile
from node.payouts.batches.batch import PayoutAddress, read_address
from pipeline import durable

ADDRESS_REQUEST: Final = StateFile(
    "payrolls/requests/*.wish",
    partial(unpack, PayoutAddress),
    OnDamage.REFUSE,
    "a payment could go to an address that its recipient has given up",
    "run `rm {file}`, and ask that account's owner to repeat `lucid-node payout set-address ADDRESS` before payday",
)


def request_file(folder: Path, account: Address) -> Path:
    """Return the file in which a node stores an account's request."""
    return folder / f"{account.hex()}.wish"


def load_request(folder: Path, network: Network, books: int, account: Address) -> PayoutAddress | None:
    """Return an account's stored request for these books, if there is one. Raises UnavailableError."""
    request = replace(ADDRESS_REQUEST, parse=partial(read_address, network)).read(request_file(folder, account))
    return request if request is not None and (request.account, request.books) == (account, books) else None


def store_request(folder: Path, request: PayoutAddress) -> None:
    """Store a request in place of its account's previous one. Raises UnavailableError."""
    with explain_os_errors(f"cannot write to {folder}"):
        folder.parent.mkdir(mode=0o700, exist_ok=True)
        folder.mkdir(mode=0o700, exist_ok=True)
        durable.replace(request_file(folder, request.account), pack(request))


def next_date(now: Millis, *earlier: PayoutAddress | None) -> Millis:
    """Return a date that supersedes the earlier requests, even if the clock was ahead when they were signed."""
    after = (request.since + 1 for request in earlier if request is not None)
    return Millis(min(max([now, *after]), (1 << 64) - 1))
