"""Changes the address at which this node is paid, through the daemon or without it."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address
from consensus.records import pack
from node.control.client import DaemonStartingError, NoDaemonError, ask
from node.ethereum.secp256k1 import address_of
from node.exits import CommandError, UsageError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network, network_of
from node.payouts.address_requests.request_calls import SET_PAYOUT_ADDRESS, OwnRequests, SetPayoutAddressArguments
from node.payouts.address_requests.request_files import load_request, next_date, store_request
from node.payouts.address_requests.request_slots import sign_address
from node.payouts.batches.batch import read_address
from node.payouts.recipients import known_accounts, read_recipient
from node.tron.addresses import format_address
from node.wallet.passphrases import unlock
from pipeline import durable
from pipeline.clock import wall_ms

DEFAULT_FILE: Final = "elsewhere.wish"


@dataclass(frozen=True, slots=True)
class AddressChange:
    """The TRON address to be paid at, or None for the node's own, and the file for a copy of the signed request."""

    to: str | None
    out: str = DEFAULT_FILE
    passphrase_file: str | None = None


class ChangedAddress(NamedTuple):
    """The node's account, its payout address, and the daemon's report (None if the request was only stored)."""

    account: Address
    to: Address
    state: OwnRequests | None


def change_address(home: Home, request: AddressChange, progress: Callable[[str], None]) -> ChangedAddress:
    """Sign a request for a payout address, have it recorded on the chain, and write it to a file."""
    home.check()
    secrets = unlock(home, request.passphrase_file)
    payouts = current_payouts(joined_network(home))
    to = secrets.address if request.to is None else read_recipient(request.to, known_accounts(payouts))
    replaces = request.out == DEFAULT_FILE and _is_own_request(home, secrets.address)
    if not replaces:
        if Path(request.out).exists():
            raise UsageError(f"{request.out} already exists: name another file with --out; nothing was changed")
        with output(request.out):  # fail on an unusable name before anything is requested
            pass
        Path(request.out).unlink()
    state = None
    if payouts is not None:
        with suppress(NoDaemonError, DaemonStartingError):
            state = ask(
                home.path,
                SET_PAYOUT_ADDRESS,
                SetPayoutAddressArguments(to=format_address(to)),
                progress=lambda update: progress(update["doing"]),
            )
    if state is None:
        data = _sign_offline(home, secrets.account_key, 0 if payouts is None else payouts.books, to)
    else:
        data = bytes.fromhex(state["request"])
    if replaces:
        durable.replace(Path(request.out), data, 0o600)
    else:
        with output(request.out) as file:
            file.write(data)
    return ChangedAddress(secrets.address, to, state)


def _sign_offline(home: Home, secret: bytes, books: int, to: Address) -> bytes:
    """Sign a request, store it for the daemon to record, and return its encoding."""
    network = network_of(home)
    earlier = load_request(home.payout_requests, network, books, address_of(secret))
    request = sign_address(secret, network, books, to, next_date(wall_ms(), earlier))
    store_request(home.payout_requests, request)
    return pack(request)


def _is_own_request(home: Home, account: Address) -> bool:
    """Return whether the default file holds an earlier request of this account, which a new one may replace."""
    try:
        data = read_input(DEFAULT_FILE, 1_000, "payout address request")
        return read_address(network_of(home), data).account == account
    except (CommandError, MalformedError):
        return False
