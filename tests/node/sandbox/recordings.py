"""Replays a running java-tron's recorded exchanges on the sandbox, and compares what Lucid reads of the responses.

A recorded transaction refers to another chain, so it is signed anew. IDs, signatures and the addresses of contracts
then differ, and are translated in both directions.
"""

import json
import re
from contextlib import suppress
from functools import partial
from pathlib import Path

from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UnavailableError
from node.testbed.sandbox import wire
from node.testbed.sandbox.blocks import BLOCK_MS, FAUCET, Sandbox
from node.testbed.sandbox.fronts import Front
from node.testbed.sandbox.server import SandboxServer
from node.tron import responses, transactions
from node.tron.addresses import format_address
from node.tron.messages import TRANSACTION
from node.tron.transactions import BlockRef, Deploy, SignedTransaction, deployed_at, txid

FOLDER = Path(__file__).parents[2] / "vectors" / "java_tron"
KEYS = {address_of(key): key for key in (FAUCET, *(bytes([number]) * 32 for number in range(1, 0xFF)))}
STEPS_PER_MS = 100
"""Enough for the token, and an endless loop ends soon."""


def recorded(name):
    return json.loads((FOLDER / f"{name}.json").read_text())


class Watched(dict):
    """A JSON object that adds each field that is read, with its value, to `seen`."""

    def __init__(self, fields, path, seen):
        super().__init__(fields)
        self._path, self._seen = path, seen

    def get(self, key, default=None):
        return watch(super().get(key, default), (*self._path, key), self._seen)

    def __getitem__(self, key):
        return watch(super().__getitem__(key), (*self._path, key), self._seen)


def watch(value, path, seen):
    if isinstance(value, dict):
        seen.setdefault((), bool(value))
        return Watched(value, path, seen)
    if isinstance(value, list):
        seen[path] = len(value)
        return [watch(item, (*path, at), seen) for at, item in enumerate(value)]
    seen[path] = value
    return value


def fields_read(exchange, response):
    """Give a response to the parser that Lucid has for it, and return every field that the parser reads."""
    request, seen = exchange["request"], {}
    name = request.get("method") or exchange["path"].rpartition("/")[2]
    asked = request.get("value") or str(request.get("params", [""])[:1]).strip("[']").removeprefix("0x")
    if not isinstance(response, dict) or "error" in response or "Error" in response:
        error = response.get("error", response) if isinstance(response, dict) else response
        return {("refusal",): {key: error[key] for key in error.keys() - {"data"}} if "code" in error else error}
    document = watch(response["result"] if "method" in request else response, (), seen)
    parsers = {
        "broadcasthex": responses.broadcast_in,
        "getaccount": lambda account: responses.account_in(account, {}),
        "getaccountresource": partial(responses.account_in, {}),
        "getblock": lambda block: (responses.block_in(block), responses.transactions_in(block)),
        "getcandelegatedmaxsize": lambda _: None,
        "getchainparameters": responses.prices_in,
        "gettransactionbyid": responses.transaction_in,
        "gettransactioninfobyid": lambda info: responses.outcome_in(info, bytes.fromhex(asked)),
        "triggerconstantcontract": responses.view_in,
        "eth_getLogs": responses.logs_in,
        "eth_getTransactionByHash": responses.block_number_in,
        "eth_getTransactionReceipt": lambda receipt: responses.receipt_in(receipt, bytes.fromhex(asked)),
    }
    with suppress(responses.BadTronResponseError, UnavailableError):  # a simulation that the node has refused
        if document:
            parsers[name](document)
    return seen


class Replay:
    """A sandbox whose blocks have the recorded numbers and times."""

    def __init__(self, path, began_ms):
        self.ms = began_ms
        self.box = Sandbox(path, lambda: self.ms, 0)
        self.box.set_speed(STEPS_PER_MS)
        self.front = Front(self.box, "full")
        self.front.change({"steps_per_ms": STEPS_PER_MS})
        self._server = SandboxServer(self.box, BLOCK_MS)
        self.ours = {}
        """The sandbox's text for each text of the recording that differs."""
        self.differences = {}
        self.fields = set()

    def mine_until(self, number, ms):
        """Mine blocks three seconds apart, of which the last has this number and time."""
        while (missing := number - self.box.head.number) > 0:
            self.ms = ms - (missing - 1) * BLOCK_MS
            self.box.mine()

    def alias(self, theirs, ours):
        self.ours |= {theirs.hex(): ours.hex(), format_address(theirs): format_address(ours)}

    def execute(self, operation, fee_limit=10**9):
        """Execute an operation of the set-up that a recording lacks, and return its raw data."""
        head = self.box.head
        raw = transactions.draft(operation, BlockRef(head.number, head.id), head.ms, head.ms + 600_000, fee_limit)
        self.box.broadcast(wire.TRANSACTION.FromString(SignedTransaction(raw, (sign_digest(FAUCET, txid(raw)),)).wire))
        return raw

    def compare(self, label, exchange):
        """Make a recorded request, and note each field of the response that differs."""
        request = exchange["request"]
        if "transaction" in request:
            self._sign_anew(request["transaction"])
        body = _translate(json.dumps(request), self.ours)
        status, answer = self._server._answer(exchange["path"].strip("/"), {}, body.encode(), self.front)
        answer = json.loads(_translate(json.dumps(answer), {ours: theirs for theirs, ours in self.ours.items()}))
        real, emulated = (fields_read(exchange, response) for response in (exchange["response"], answer))
        self.fields |= {key for path in real for key in path if isinstance(key, str)}
        real["HTTP",], emulated["HTTP",] = exchange["status"], status
        for path in real.keys() | emulated.keys():
            if real.get(path) != emulated.get(path):
                self.differences[label, ".".join(map(str, path))] = real.get(path), emulated.get(path)

    def _sign_anew(self, text):
        if text in self.ours or not re.fullmatch("[0-9a-f]+", text):
            return
        theirs = TRANSACTION.FromString(bytes.fromhex(text))
        draft = transactions.read(raw := bytes.fromhex(_translate(theirs.raw.hex(), self.ours)))
        if (number := int.from_bytes(draft.ref[:2])) <= self.box.head.number and len({*draft.ref[2:]}) > 1:
            raw = raw.replace(draft.ref[2:], self.box.block(number).id[8:16], 1)  # unless the reference is made up
        signers = [transactions.signer_of(theirs.raw, signature).hex() for signature in theirs.signatures]
        keys = [KEYS[bytes.fromhex(self.ours.get(signer, signer))] for signer in signers]
        signed = SignedTransaction(raw, tuple(sign_digest(key, txid(raw)) for key in keys))
        pairs = [(txid(theirs.raw), txid(raw)), *zip(theirs.signatures, signed.signatures, strict=True)]
        self.ours = {text: signed.wire.hex()} | self.ours | {old.hex(): new.hex() for old, new in pairs}
        if isinstance(draft.operation, Deploy):
            self.alias(deployed_at(theirs.raw, draft.operation.owner), deployed_at(raw, draft.operation.owner))


def _translate(text, replacements):
    for old, new in replacements.items():
        text = text.replace(old, new)
    return text
