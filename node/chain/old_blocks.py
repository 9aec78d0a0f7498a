"""Payloads from before a node's starting checkpoint. They are verified by their hashes and stored without execution."""

from collections.abc import Callable, Sequence

import rlp

from consensus.encoding import MalformedError
from consensus.ids import Digest, keccak256
from consensus.replicas.session_events import split
from node.chain.execution import index, receipts
from node.chain.execution.evm import Evm, InvalidPayloadError
from node.chain.execution.rlp_limits import decode_rlp
from node.chain.execution.rows import ChainRows, UncommittedRows
from node.chain.execution.worker_protocol import Verbs
from node.chain.pruning import ChainPruner


def history_verbs(evm: Evm, rows: ChainRows, pruner: ChainPruner) -> dict[str, Callable[..., object]]:
    """Return the execution worker's handlers for old blocks."""

    def store(payloads: Sequence[bytes], exported: Sequence[bytes]) -> None:
        pruner.cancel()  # its copy would have a gap above these payloads
        import_payloads(evm, rows, payloads, exported)

    return {
        **Verbs.HISTORY_START.handled_by(lambda: evm.history_start),
        **Verbs.OLD_RECEIPTS.handled_by(lambda names, budget: export_receipts(evm, names, budget)),
        **Verbs.OLD_PAYLOADS.handled_by(store),
    }


def export_receipts(evm: Evm, names: Sequence[Digest], budget: int) -> list[bytes]:
    """Return each payload's receipts as an RLP list, until a payload is missing or `budget` bytes are used."""
    exported = []
    for name in names:
        if budget <= 0 or (block := evm.payload(name)) is None:
            break
        exported.append(bytes(rlp.encode(receipts.encode_receipts(evm.receipts(name), receipts.kinds_of(block)))))
        budget -= len(exported[-1])
    return exported


def import_payloads(evm: Evm, rows: ChainRows, payloads: Sequence[bytes], exported: Sequence[bytes]) -> None:
    """Store the payloads of final blocks, newest first, with untrusted receipts. Raises InvalidPayloadError."""
    layer = UncommittedRows(rows)
    number = evm.history_start
    for payload, claimed in zip(payloads, exported, strict=True):
        block = split(payload)[1]
        fields, transactions, *_ = decode_rlp(block)
        header = bytes(rlp.encode(fields))
        name = Digest(keccak256(header))
        number = receipts.number_of(header)
        hashes = [keccak256(sent if isinstance(sent, bytes) else rlp.encode(sent)) for sent in transactions]
        verified = _verify_receipts(claimed, len(hashes), fields[receipts.RECEIPTS_ROOT])
        layer.update({name: header, index.payload_key(name): block, index.number_key(number): name})
        layer.update(index.rows_of(name, verified, hashes, layer.get))
    layer[index.HISTORY] = number.to_bytes(8, "big")
    rows.commit(layer.changes.items())
    evm.history_start = number


def _verify_receipts(claimed: bytes, count: int, root: bytes) -> list[index.TransactionReceipt]:
    try:
        encoded = decode_rlp(claimed)
    except MalformedError as error:
        raise InvalidPayloadError(str(error)) from error
    if len(encoded) != count or not all(isinstance(item, bytes) for item in encoded) or receipts.root(encoded) != root:
        raise InvalidPayloadError("the receipts do not match their block")
    cumulative = [receipts.decode_receipt(item) for item in encoded]
    before = [0, *(receipt.gas_used for receipt in cumulative)]
    return [receipt._replace(gas_used=receipt.gas_used - gas) for receipt, gas in zip(cumulative, before, strict=False)]
