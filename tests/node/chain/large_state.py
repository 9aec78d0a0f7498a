"""Synthetic account state of any size, with the shape of the token's history of balances."""

from collections import Counter
from random import Random

import rlp
from trie import HexaryTrie

from consensus.ids import keccak256
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.rlp_limits import encode_rlp
from node.chain.execution.rows import UncommittedRows

SLOT_BYTES = 116
"""What a storage slot adds to a checkpoint: its leaf, and its share of the branches."""
BATCH_ROWS = 1 << 20


def write_storage(rows, size):
    """Store a valid trie of about `size` bytes, and return its root. It is built from the top, with one hash a node."""
    random, batch = Random(size), []

    def node(depth, slots):
        if slots == 1:
            rest = random.randbytes((64 - depth) // 2)
            path = bytes([0x30 | random.getrandbits(4) if depth % 2 else 0x20]) + rest
            value = encode_rlp([path, b"\x90" + random.randbytes(16)])
        else:
            while len(shares := Counter(random.randbytes(slots).translate(bytes(range(16)) * 16))) < 2:
                pass
            value = encode_rlp([node(depth + 1, shares[nibble]) if nibble in shares else b"" for nibble in range(17)])
        batch.append((key := keccak256(value), value))
        if len(batch) == BATCH_ROWS or depth == 0:
            rows.commit(sorted(batch))
            batch.clear()
        return key

    return node(0, max(2, size // SLOT_BYTES))


def aged_evm(rows, spec, size):
    """Return an EVM whose genesis gives the token about `size` bytes of storage."""
    evm = Evm(rows, spec)
    layer, header = UncommittedRows(rows), evm.header(evm.genesis)
    state, token = HexaryTrie(layer, header.state_root), keccak256(ADDRESSES["LucidToken"])
    nonce, balance, _, code = rlp.decode(state[token])
    state[token] = rlp.encode([nonce, balance, write_storage(rows, size), code])
    header = header.copy(state_root=state.root_hash)
    rows.commit([*layer.changes.items(), (header.hash, rlp.encode(header))])
    evm.genesis = header.hash
    return evm
