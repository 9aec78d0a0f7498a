"""Account and storage proofs against a state root (EIP-1186), built with the `trie` library."""

from collections.abc import Sequence
from typing import Any

import rlp
from trie.hexary import HexaryTrie

from consensus.ids import Address, keccak256
from node.chain.execution.accounts import NO_CODE, NO_NODES
from node.chain.execution.index import Get
from node.chain.jsonrpc.views import data, quantity


class _Nodes(dict[bytes, bytes]):
    """A mapping that loads trie nodes on demand."""

    def __init__(self, get: Get) -> None:
        super().__init__()
        self._get = get

    def __missing__(self, name: bytes) -> bytes:
        node = self._get(name)
        if node is None:
            raise KeyError(name)
        return node

    def __contains__(self, name: object) -> bool:
        return isinstance(name, bytes) and self._get(name) is not None


def _lookup(get: Get, root: bytes, key: bytes) -> tuple[bytes, list[str]]:
    """Return a key's value (empty if absent) and the nodes that prove its presence or absence."""
    if root == NO_NODES:
        return b"", []
    made: Any = HexaryTrie(_Nodes(get), root)
    hashed = keccak256(key)
    return bytes(made.get(hashed)), [data(rlp.encode(node)) for node in made.get_proof(hashed)]


def proof(get: Get, root: bytes, address: Address, slots: Sequence[int]) -> dict[str, object]:
    """Return an account and some of its storage slots, each with its Merkle proof."""
    account, nodes = _lookup(get, root, address)
    nonce, balance, storage, code = rlp.decode(account) if account else (b"", b"", NO_NODES, NO_CODE)
    words = []
    for slot in slots:
        value, way = _lookup(get, storage, slot.to_bytes(32, "big"))
        word = int.from_bytes(rlp.decode(value), "big") if value else 0
        words.append({"key": quantity(slot), "value": quantity(word), "proof": way})
    return {
        "address": data(address),
        "accountProof": nodes,
        "balance": quantity(int.from_bytes(balance, "big")),
        "nonce": quantity(int.from_bytes(nonce, "big")),
        "codeHash": data(code),
        "storageHash": data(storage),
        "storageProof": words,
    }
