"""The one check of an address that is to receive money. A transfer on TRON cannot be reversed.

    read_recipient ─→ check_recipient ─→ check_on_tron
    (the notation)    (known accounts)   (frozen accounts, and contracts that would keep the money)

The rules may grow with any release, so nothing that two nodes must calculate alike may depend on them.
"""

from collections.abc import Collection, Mapping
from typing import Final

from consensus.ids import Address
from node.exits import UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.tron import routers
from node.tron.addresses import format_address, parse, parse_recipient
from node.tron.reader import TronSimulator

ADVICE: Final = "use the TRON address (T…) that your wallet or exchange shows for receiving"
_TOKEN: Final = "the USDT contract itself"  # noqa: S105
_LOST: Final = {
    parse("TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6t"): _TOKEN,
    parse("TXYZopYRdj2D9XRtbG411XZZ3kM5VkAeBf"): "the USDT contract of the Nile testnet",
    parse("TG3XXyExBkPp9nzdajDZsozEu4BkaSJozs"): "the USDT contract of the Shasta testnet",
    parse("TEkxiTehnzSmSe2XqrBj4w32RUN966rdz8"): "the USDC contract",
    Address(bytes.fromhex("dac17f958d2ee523a2206206994597c13d831ec7")): "the USDT contract of Ethereum",
    parse("TLsV52sRDL79HXGGm9yzwKibb6BeruhUzy"): "TRON's burn address",  # java-tron 4.8.0, config.conf: Blackhole
    Address(b"\xff" * 20): "a burn address",
    Address(bytes.fromhex("dead000000000000000042069420694206942069")): "a burn address",
}
"""Addresses that people copy from block explorers and documentation. Nobody can spend from them on any TRON chain."""
_KEYLESS: Final = bytes(16)
"""The start of the zero address, of 0x…dead and of the precompiled contracts. Finding a key takes 2^128 attempts."""
_PUSH_0: Final = 0x5F
_PUSH_32: Final = 0x7F
_CALLS: Final = {0xF1, 0xF2, 0xF4}
"""CALL, CALLCODE and DELEGATECALL. A contract without them can never call the token's `transfer`."""
_KINDS: Final = {"totalSupply()": "a token's contract", "paymentCap()": "a payout router"}
"""Functions that identify contracts which make calls, but not on behalf of someone who sends them money."""


def known_accounts(*configurations: Payouts | None) -> dict[Address, str]:
    """Return the names of the accounts that move a network's money and are nobody's own."""
    known = dict[Address, str]()
    for payouts in configurations:
        if payouts is not None:
            known |= dict.fromkeys(payouts.former_routers, "a former payout router of the network")
            known[payouts.usdt] = _TOKEN
            known[payouts.treasury] = "the network's treasury"
            known[payouts.router] = "the network's payout router"
            known[payouts.kyc_router] = "the network's KYC payout router"
    return known


def recipient_problem(to: Address, known: Mapping[Address, str], *, allow: Collection[Address] = ()) -> str | None:
    """Return why an address must not receive money, or None. `allow` exempts known accounts, such as the treasury."""
    if to in allow:
        return None
    if to.startswith(_KEYLESS):
        return "it is a burn address, to which nobody has a key"
    name = known.get(to) or _LOST.get(to)
    return None if name is None else f"it is {name}, not a wallet"


def check_recipient(to: Address, known: Mapping[Address, str], *, allow: Collection[Address] = ()) -> None:
    """Raise UsageError if an address must not receive money, judged without asking TRON."""
    _refuse(to, recipient_problem(to, known, allow=allow))


def read_recipient(text: str, known: Mapping[Address, str]) -> Address:
    """Parse and check an address that a user gave. Raises UsageError."""
    to = parse_recipient(text)
    check_recipient(to, known)
    return to


async def check_on_tron(
    tron: TronSimulator, payouts: Payouts, to: Address, *, allow: Collection[Address] = (), is_usdt: bool = True
) -> None:
    """Apply every check to a recipient of USDT, or else of TRX. Raises UsageError or UnavailableError."""
    check_recipient(to, known_accounts(payouts), allow=allow)
    if is_usdt:
        _refuse(to, await usdt_problem(tron, payouts.usdt, to, contracts=to not in allow))
    elif to not in allow:
        _refuse(to, await contract_problem(tron, payouts.usdt, to))


async def usdt_problem(tron: TronSimulator, usdt: Address, to: Address, *, contracts: bool = True) -> str | None:
    """Return why USDT would be stuck at an address, or None. This takes one request, or two with `contracts`.

    USDT accepts a transfer to a frozen account, so simulating the transfer does not reveal this.
    """
    frozen = await tron.view(usdt, routers.call("isBlackListed(address)", to), usdt)
    if frozen.refusal is None and any(frozen.output):  # a test token may have no such list
        return "USDT's issuer has frozen it, so it can receive USDT but never spend them"
    return await contract_problem(tron, usdt, to) if contracts else None


async def code_at(tron: TronSimulator, address: Address, caller: Address) -> bytes:
    """Return a contract's code, or nothing for an ordinary account. `caller` is any account.

    A simulated deployment returns the code, so a TRON node needs to offer no further endpoint.
    """
    push = b"\x73" + address
    # size = EXTCODESIZE(address); EXTCODECOPY(address, 0, 0, size); RETURN(0, size)
    probe = push + bytes.fromhex("3b8060006000") + push + bytes.fromhex("3c6000f3")
    output = await tron.view(None, probe, caller)
    if output.refusal is not None:
        raise UnavailableError(
            f"the TRON node cannot tell whether {format_address(address)} is a contract ({output.refusal}): "
            "try again, or use another node"
        )
    return output.output


async def contract_problem(tron: TronSimulator, caller: Address, to: Address) -> str | None:
    """Return why a contract would keep the money, or None. An exchange's forwarder or a smart wallet passes."""
    if not (code := await code_at(tron, to, caller)):
        return None
    for function, kind in _KINDS.items():
        try:
            output = await tron.view(to, routers.call(function), caller)
        except UnavailableError:  # the nodes have just answered, and the code may loop or answer each differently
            return "it is a contract that cannot be checked"
        if output.refusal is None and len(output.output) == 32:
            return f"it is {kind}, not a wallet"
    return None if _makes_calls(code) else "it is a contract that cannot pass money on"


def _makes_calls(code: bytes) -> bool:
    metadata = int.from_bytes(code[-2:]) + 2  # Solidity appends a hash, which is not code, and its length
    end = len(code) - metadata if code[-metadata - 1 : -metadata] == b"\xfe" else len(code)
    at = 0
    while at < end:
        if code[at] in _CALLS:
            return True
        at += 1 + (code[at] - _PUSH_0 if _PUSH_0 < code[at] <= _PUSH_32 else 0)
    return False


def refuse_key(key: Address, problem: str | None) -> None:
    """Raise UsageError if there is a problem with an address that is to sign."""
    if problem is not None:
        raise UsageError(
            f"{format_address(key)} cannot sign, because {problem}: give an account that `lucid-node wallet keys` lists"
        )


def _refuse(to: Address, problem: str | None) -> None:
    if problem is not None:
        raise UsageError(f"cannot use {format_address(to)}, because {problem}: {ADVICE}")
