"""How an account's payout address and fee share are stored in the state of the Lucid chain. Pure.

    allowance(account, address spender)    = to ‖ since ‖ v      written last, so a change takes effect at once
    allowance(account, signature spenders) = r, s                the spenders are derived from the word above
    allowance(account, fee share spender)  = percent

The values are LUCID allowances for spenders whose addresses are hashes, so nobody can ever spend them. The chain admits
no new contract, and allowances need none: nodes of every release execute them. Only the account can write its own, its
nonce prevents replays, and a new value overwrites the old one. As part of the state, they also reach nodes that prune
old blocks or start from a checkpoint.

Source: docs/internals/formats.md, "Payout requests".
"""

from struct import Struct
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Address, Millis, Network
from consensus.signing import digest
from node.chain.contract_calls import Order, approve
from node.ethereum.secp256k1 import address_of, sign_digest
from node.payouts.batches.batch import PayoutAddress, payout_address_digest

_WORD: Final = Struct(">3x20sQB")


def _spender(network: Network, label: bytes) -> Address:
    return Address(digest("payout request", network, label)[:20])


def fee_share_spender(network: Network) -> Address:
    """Return the spender whose allowance is an account's fee share."""
    return _spender(network, b"\0")


def address_spender(network: Network, books: int) -> Address:
    """Return the spender whose allowance is an account's payout address for a set of books."""
    return _spender(network, b"\1" + books.to_bytes(8, "big"))


def signature_spenders(network: Network, word: bytes) -> tuple[Address, Address]:
    """Return the spenders whose allowances are the two halves of the signature of the address in `word`."""
    return _spender(network, b"\2" + word), _spender(network, b"\3" + word)


def sign_address(secret: bytes, network: Network, books: int, to: Address, since: Millis) -> PayoutAddress:
    """Sign a request to be paid at `to`. A request for the account's own address withdraws earlier ones."""
    account = address_of(secret)
    signature = sign_digest(secret, payout_address_digest(network, account, to, since, books))
    return PayoutAddress(account, to, since, signature, books)


def address_orders(network: Network, request: PayoutAddress) -> list[Order]:
    """Return the calls that store a request on the chain, in the order in which they must be sent."""
    word = _WORD.pack(request.to, request.since, request.signature[64])
    spenders = (*signature_spenders(network, word), address_spender(network, request.books))
    values = (request.signature[:32], request.signature[32:64], word)
    return [approve(spender, int.from_bytes(value, "big")) for spender, value in zip(spenders, values, strict=True)]


def decode_address(network: Network, books: int, account: Address, word: bytes, halves: bytes) -> PayoutAddress | None:
    """Rebuild a request from its allowances. Return None unless the account has signed it."""
    to, since, parity = _WORD.unpack(word)
    request = PayoutAddress(account, to, since, halves + bytes([parity]), books)
    try:
        request.check(network)
    except MalformedError:
        return None
    return request
