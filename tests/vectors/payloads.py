"""Generate and read the recorded payload chain: run `python -m tests.vectors.payloads` in the repository.

The twenty blocks contain every kind of call that the genesis contracts accept, and some that they reject. The vector
includes all genesis accounts, so it stays executable however `contracts/` changes. It is never regenerated.
"""

import hashlib
import json
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from eth.vm.forks.prague.transactions import PragueTransactionBuilder

from consensus.ids import Address, Digest, session_id
from node.chain.execution.evm import Attributes, Evm, Executed, Grant
from node.chain.execution.genesis import ADDRESSES, CONSOLIDATIONS, WITHDRAWALS, ChainSpec, GenesisAccount
from node.chain.execution.rows import ChainRows, MemoryRows
from tests.contracts.world import ACCOUNTS, BEGAN, SLOT_S, SPEC, Account, encoded
from tests.vectors.stored import FOLDER, vector

BEACON_ROOTS: Final = Address(bytes.fromhex("000f3df6d732807ef1319fb7b8bb8522d0beac02"))
BLOCK_HASHES: Final = Address(bytes.fromhex("0000f90827f1c53a10cb7a02335b175320002935"))
BLOCKS: Final = 20
LEADERS: Final = tuple(Address(bytes([0xE0 + number]) * 20) for number in range(3))
NEWCOMER: Final = Account(100)
"""An account that has no coins until a block grants some."""
ANCHORS, CHUNKS, TOKEN = ADDRESSES["LucidAnchors"], ADDRESSES["LucidChunkStore"], ADDRESSES["LucidToken"]


class Slot(NamedTuple):
    """The inputs of one block."""

    attributes: Attributes
    transactions: Sequence[bytes]


def derived_bytes(*what: object) -> bytes:
    """Return 32 bytes derived deterministically from the arguments."""
    return hashlib.sha256(repr(what).encode()).digest()


class TransactionSigner:
    """A signer that tracks nonces and cycles through transaction types 0, 1 and 2."""

    def __init__(self) -> None:
        self._nonces: Counter[bytes] = Counter()
        self._count = 0

    def sign(self, who: Account, to: bytes, data: bytes = b"", value: int = 0, gas: int = 400_000) -> bytes:
        """Sign an account's next transaction."""
        builder: Any = PragueTransactionBuilder
        said = {"nonce": self._nonces[who.address], "gas": gas, "to": to, "value": value, "data": data}
        fees = {"max_fee_per_gas": 1_000, "max_priority_fee_per_gas": self._count % 5}
        chain = {"chain_id": SPEC.chain_id}
        warm = {"access_list": ((to, (0, 1)), (ANCHORS, ()))}
        match self._count % 3:
            case 0:
                one = builder.new_unsigned_dynamic_fee_transaction(**said, **fees, **chain, access_list=())
                made = one.as_signed_transaction(who.key)
            case 1:
                one = builder.create_unsigned_transaction(**said, gas_price=9)
                made = one.as_signed_transaction(who.key, chain_id=SPEC.chain_id)
            case _:
                one = builder.new_unsigned_access_list_transaction(**said, **chain, **warm, gas_price=11)
                made = one.as_signed_transaction(who.key)
        self._nonces[who.address] += 1
        self._count += 1
        return bytes(made.encode())


def attributes(number: int) -> Attributes:
    """Return a block's attributes, with occasional skipped slots and varying seeds, leaders and grants."""
    grants = (Grant(Address(NEWCOMER.address), 10**9), Grant(LEADERS[0], number)) if number % 4 == 1 else ()
    time = BEGAN + SLOT_S * (number + number // 3)
    leader = LEADERS[number % len(LEADERS)]
    return Attributes(
        time, Digest(derived_bytes("seed", number)), leader, Digest(derived_bytes("beacon", number)), grants
    )


def slots() -> list[Slot]:
    """Return the inputs of all blocks after the genesis."""
    author = TransactionSigner()
    return [Slot(attributes(number), _calls(number, author)) for number in range(1, BLOCKS + 1)]


def _calls(number: int, author: TransactionSigner) -> list[bytes]:
    """Return a block's transactions.

    Over four blocks, one of eight accounts opens a session, anchors a head, commits chunks and closes it. Calls that
    must fail are mixed in.
    """
    who, other, third = (ACCOUNTS[(number // 4 + step) % len(ACCOUNTS)] for step in range(3))
    uuid, key = derived_bytes("uuid", number // 4)[:16], derived_bytes("key", number // 4)
    session = session_id(Address(who.address), uuid, key)
    opens = encoded("LucidAnchors", "open", uuid, key, derived_bytes("policy"))
    head = encoded("LucidAnchors", "head", session, number, derived_bytes("head", number))
    chunks = [
        (derived_bytes("chunk", number, index), 8_000_000 + index, [bytes(32)] * 3) for index in range(number % 3 + 1)
    ]
    commits = encoded("LucidChunkStore", "commit", session, 0, chunks)
    closes = encoded("LucidAnchors", "close", session, derived_bytes("manifest"), derived_bytes("root"), 4, 2)
    match number % 4:
        case 0:
            # the second sender is not the owner
            made = [author.sign(who, ANCHORS, opens), author.sign(other, ANCHORS, head)]
        case 1:
            made = [author.sign(who, ANCHORS, head), author.sign(who, ANCHORS, opens)]  # the session is already open
        case 2:
            # the second commit is out of order
            made = [author.sign(who, CHUNKS, commits), author.sign(who, CHUNKS, commits)]
        case _:
            made = [author.sign(who, ANCHORS, closes), author.sign(who, ANCHORS, head)]  # the session is already closed
    others = _other_calls(number, Address(other.address))
    made += [author.sign(third, *others[at % len(others)]) for at in (number, number + 3)]
    if number > 1:
        made.append(author.sign(NEWCOMER, other.address, b"", number))
    return made


def _other_calls(number: int, somebody: Address) -> Sequence[tuple[Address, bytes, int]]:
    """Return (to, data, wei) for unauthorised calls, token calls and calls to Prague's system contracts."""
    before = attributes(number - 1).timestamp.to_bytes(32, "big")
    return (
        (TOKEN, encoded("LucidToken", "transfer", somebody, number % 2), 0),  # no account holds tokens
        (TOKEN, encoded("LucidToken", "approve", somebody, 1 << number), 0),
        (TOKEN, encoded("LucidToken", "mint", somebody, 1), 0),
        (ADDRESSES["ParamRegistry"], encoded("ParamRegistry", "set", b"dMinPpm".ljust(32, b"\0"), 1), 0),
        (BEACON_ROOTS, before, 0),
        (BLOCK_HASHES, (number - 1).to_bytes(32, "big"), 0),
        (WITHDRAWALS, derived_bytes("validator") + bytes(24), 2),
        (CONSOLIDATIONS, derived_bytes("validator") + bytes(64), 2),
    )


class Allotted(Evm):
    """A chain with explicitly given genesis accounts, independent of the current `contracts/`."""

    def __init__(self, rows: ChainRows, spec: ChainSpec, accounts: Mapping[Address, GenesisAccount]) -> None:
        self._given = accounts
        super().__init__(rows, spec)

    def _accounts(self, spec: ChainSpec) -> Mapping[Address, GenesisAccount]:
        del spec
        return self._given


def payloads_v1() -> dict[str, Any]:
    """Return the chain's genesis accounts, its payloads and their results."""
    evm = Evm(MemoryRows(), SPEC)
    parent, blocks = evm.genesis, []
    for slot in slots():
        name, payload = evm.build(parent, *slot)
        done = evm.execute(parent, slot.attributes, payload)
        blocks.append(_block_json(slot.attributes, payload, done))
        parent = name
    return {
        "origin": "Twenty payloads of version 1 as first released, made by payloads.py; EELS 2.20.0 came to the same.",
        "chain_id": SPEC.chain_id,
        "began_s": SPEC.began_s,
        "accounts": {
            address.hex(): [one.balance, one.nonce, one.code.hex()] for address, one in evm._accounts(SPEC).items()
        },
        "genesis": evm.genesis.hex(),
        "blocks": blocks,
    }


def _block_json(said: Attributes, payload: bytes, done: Executed) -> dict[str, Any]:
    return {
        "timestamp": said.timestamp,
        "randao": said.randao.hex(),
        "fee_recipient": said.fee_recipient.hex(),
        "beacon_root": said.beacon_root.hex(),
        "grants": [[grant.to.hex(), grant.gwei] for grant in said.grants],
        "payload": payload.hex(),
        "name": done.name.hex(),
        "receipts": [[receipt.ok, receipt.gas_used, len(receipt.logs)] for receipt in done.receipts],
    }


def main(folder: Path = FOLDER) -> int:
    """Write the vector. If it already exists, leave it unchanged and return 1."""
    try:
        with (folder / "payloads_v1.json").open("x") as out:
            out.write(json.dumps(payloads_v1(), indent=1) + "\n")
    except FileExistsError:
        print("payloads_v1.json exists and stays as it is: give a new version of a format a new name")
        return 1
    return 0


class Recorded(NamedTuple):
    """A recorded chain."""

    spec: ChainSpec
    accounts: Mapping[Address, GenesisAccount]
    genesis: Digest
    blocks: Sequence[tuple[Attributes, bytes, Digest, Sequence[tuple[bool, int, int]]]]
    """Per block: attributes, payload, block hash, and each transaction's status, gas used and log count."""


def recorded(name: str) -> Recorded:
    """Load the chain stored in a vector."""
    said = vector(name)
    blocks = [
        (
            Attributes(
                one["timestamp"],
                Digest(bytes.fromhex(one["randao"])),
                Address(bytes.fromhex(one["fee_recipient"])),
                Digest(bytes.fromhex(one["beacon_root"])),
                tuple(Grant(Address(bytes.fromhex(to)), gwei) for to, gwei in one["grants"]),
            ),
            bytes.fromhex(one["payload"]),
            Digest(bytes.fromhex(one["name"])),
            [(ok, gas, logs) for ok, gas, logs in one["receipts"]],
        )
        for one in said["blocks"]
    ]
    accounts = {
        Address(bytes.fromhex(address)): GenesisAccount(balance, nonce, bytes.fromhex(code))
        for address, (balance, nonce, code) in said["accounts"].items()
    }
    spec = ChainSpec(said["chain_id"], said["began_s"], ())
    return Recorded(spec, accounts, Digest(bytes.fromhex(said["genesis"])), blocks)


if __name__ == "__main__":
    sys.exit(main())
