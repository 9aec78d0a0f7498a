"""Execute blocks with EELS, the Ethereum executable specification. Each JSON input line gets one JSON output line.

    {"chain", "timestamp", "gas_limit", "base_fee", "accounts": {address: [balance, nonce, code]}}  ──→  {"name", "state_root"}
    {"payload", "left_out": [[place, transaction], …]}    ──→  {"name", the roots, "gas", "taken"}, or {"refused": why}

The first form starts a chain and the second adds a block; bytes are in hex. Roots and gas are computed by EELS,
regardless of the values in the payload. `left_out` lists transactions that the builder skipped before the given index,
and `taken` those of them that EELS would have accepted there. This module runs in a separate Python environment and
imports nothing from the project.
"""  # noqa: E501

import json
import sys
from collections.abc import Iterator, Mapping
from typing import Any

from ethereum.crypto.hash import keccak256
from ethereum.exceptions import EthereumException, InvalidTransaction
from ethereum.forks.prague import vm
from ethereum.forks.prague.blocks import Block, Header, Receipt, decode_receipt
from ethereum.forks.prague.bloom import logs_bloom
from ethereum.forks.prague.fork import (
    BEACON_ROOTS_ADDRESS,
    EMPTY_OMMER_HASH,
    HISTORY_STORAGE_ADDRESS,
    BlockChain,
    check_transaction,
    get_last_256_block_hashes,
    process_general_purpose_requests,
    process_transaction,
    process_unchecked_system_transaction,
    process_withdrawals,
    validate_header,
)
from ethereum.forks.prague.fork_types import Account, Address, Bloom, Root
from ethereum.forks.prague.requests import compute_requests_hash
from ethereum.forks.prague.state import State, set_account, state_root
from ethereum.forks.prague.transactions import LegacyTransaction, decode_transaction, validate_transaction
from ethereum.forks.prague.trie import Trie, root, trie_get
from ethereum_rlp import rlp
from ethereum_rlp.exceptions import RLPException
from ethereum_types.bytes import Bytes, Bytes8, Bytes32
from ethereum_types.numeric import U64, U256, Uint

EMPTY: Any = root(Trie(secured=False, default=None))


def start_chain(said: Mapping[str, Any]) -> tuple[BlockChain, dict[str, Any]]:
    """Return a chain that contains only the genesis, and the genesis hash and state root."""
    state = State()
    for address, (balance, nonce, code) in said["accounts"].items():
        account = Account(nonce=Uint(nonce), balance=U256(balance), code=Bytes.fromhex(code))
        set_account(state, Address(bytes.fromhex(address)), account)
    header = Header(
        parent_hash=Bytes32(bytes(32)),
        ommers_hash=EMPTY_OMMER_HASH,
        coinbase=Address(bytes(20)),
        state_root=state_root(state),
        transactions_root=EMPTY,
        receipt_root=EMPTY,
        bloom=Bloom(bytes(256)),
        difficulty=Uint(0),
        number=Uint(0),
        gas_limit=Uint(said["gas_limit"]),
        gas_used=Uint(0),
        timestamp=U256(said["timestamp"]),
        extra_data=Bytes(b""),
        prev_randao=Bytes32(bytes(32)),
        nonce=Bytes8(bytes(8)),
        base_fee_per_gas=Uint(said["base_fee"]),
        withdrawals_root=EMPTY,
        blob_gas_used=U64(0),
        excess_blob_gas=U64(0),
        parent_beacon_block_root=Root(bytes(32)),
        requests_hash=compute_requests_hash([]),
    )
    genesis = Block(header=header, transactions=(), ommers=(), withdrawals=())
    chain = BlockChain(blocks=[genesis], state=state, chain_id=U64(said["chain"]))
    return chain, {"name": block_hash(header), "state_root": header.state_root.hex()}


def block_hash(header: Header) -> str:
    """Return a block's hash."""
    return str(keccak256(rlp.encode(header)).hex())


def execute(chain: BlockChain, payload: bytes, left_out: list[tuple[int, bytes]]) -> dict[str, Any]:
    """Execute a block, append it to the chain and return the results. Raise EthereumException if it is invalid."""
    block = rlp.decode_to(Block, payload)
    validate_header(chain, block.header)
    environment = environment_of(chain, block.header)
    output, taken = vm.BlockOutput(), []
    process_unchecked_system_transaction(environment, BEACON_ROOTS_ADDRESS, block.header.parent_beacon_block_root)
    process_unchecked_system_transaction(environment, HISTORY_STORAGE_ADDRESS, environment.block_hashes[-1])
    for position in range(len(block.transactions) + 1):
        taken += [data.hex() for at, data in left_out if at == position and is_includable(environment, output, data)]
        if position < len(block.transactions):
            process_transaction(environment, output, read(environment, block.transactions[position]), Uint(position))
    process_withdrawals(environment, output, block.withdrawals)
    process_general_purpose_requests(environment, output)
    chain.blocks = [*chain.blocks[-255:], block]
    return {
        "name": block_hash(block.header),
        "state_root": state_root(environment.state).hex(),
        "transaction_root": root(output.transactions_trie).hex(),
        "receipt_root": root(output.receipts_trie).hex(),
        "withdrawals_root": root(output.withdrawals_trie).hex(),
        "requests_hash": compute_requests_hash(output.requests).hex(),
        "bloom": logs_bloom(output.block_logs).hex(),
        "gas_used": int(output.block_gas_used),
        "gas": [[bool(one.succeeded), int(one.cumulative_gas_used)] for one in receipts(output)],
        "taken": taken,
    }


def environment_of(chain: BlockChain, header: Header) -> vm.BlockEnvironment:
    """Return the execution environment of a block."""
    return vm.BlockEnvironment(
        chain_id=chain.chain_id,
        state=chain.state,
        block_gas_limit=header.gas_limit,
        block_hashes=get_last_256_block_hashes(chain),
        coinbase=header.coinbase,
        number=header.number,
        base_fee_per_gas=header.base_fee_per_gas,
        time=header.timestamp,
        prev_randao=header.prev_randao,
        excess_blob_gas=header.excess_blob_gas,
        parent_beacon_block_root=header.parent_beacon_block_root,
    )


def read(environment: vm.BlockEnvironment, spelled: LegacyTransaction | bytes) -> Any:
    """Decode a transaction. Raise InvalidTransaction for a wrong chain ID, which EELS checks only in legacy ones."""
    one = decode_transaction(spelled)
    if not isinstance(one, LegacyTransaction) and one.chain_id != environment.chain_id:
        raise InvalidTransaction("another chain")
    return one


def is_includable(environment: vm.BlockEnvironment, output: vm.BlockOutput, data: bytes) -> bool:
    """Return whether a transaction would be valid as the block's next."""
    try:
        one = read(environment, data if data and data[0] < 0x80 else rlp.decode_to(LegacyTransaction, data))
        validate_transaction(one)
        check_transaction(environment, output, one)
    except (EthereumException, RLPException, ValueError, OverflowError):
        return False
    return True


def receipts(output: vm.BlockOutput) -> Iterator[Receipt]:
    """Yield a block's receipts in order."""
    for key in output.receipt_keys:
        yield decode_receipt(trie_get(output.receipts_trie, key))


def main() -> None:
    """Answer requests until the end of input."""
    chain: BlockChain | None = None
    for line in sys.stdin:
        said = json.loads(line)
        if "accounts" in said:
            chain, answer = start_chain(said)
        else:
            assert chain is not None
            left_out = [(index, bytes.fromhex(data)) for index, data in said["left_out"]]
            try:
                answer = execute(chain, bytes.fromhex(said["payload"]), left_out)
            except (EthereumException, RLPException) as error:
                answer = {"refused": f"{type(error).__name__}: {error}"}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
