"""A protocol-level fake of the Ledger TRON app, with the framings of a USB device and of Ledger's Speculos emulator.

Like the real app, it parses each part of a transaction separately, and it returns the app's status codes
(LedgerHQ/app-tron 0.7.1, src/handlers and src/parse.c).
"""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from hashlib import blake2b, sha256

from eth_keys.datatypes import PrivateKey
from google.protobuf.message import DecodeError

from consensus.ids import keccak256
from node.ethereum.secp256k1 import address_of, sign_digest
from node.tron.addresses import format_address
from node.tron.messages import RAW, message

TETHER = bytes.fromhex("41a614f803b6fd780986a42c78ec9c7f77e6ded13c")
"""The one entry of the app's token list that matters here."""
CALL, UPDATE_PERMISSIONS = 31, 46
PARSED = {1, CALL, UPDATE_PERMISSIONS, 54, 55, 56, 57, 58}
"""Those of Lucid's transaction types that the app parses. Creating a contract and cancelling unstaking are missing."""
TOKEN_SELECTORS = (bytes.fromhex("a9059cbb"), bytes.fromhex("095ea7b3"))


@dataclass
class TronApp:
    """The app, with its settings and its user's behaviour."""

    custom_contracts: bool = True
    by_hash: bool = False
    memos: bool = False
    is_locked: bool = False
    presses_no: bool = False
    is_pulled: bool = False
    """Unplugged, starting with the next request."""
    heard: list[bytes] = field(default_factory=list)
    _path: bytes = b""
    _raw: bytes = b""

    def answer(self, request: bytes) -> bytes | None:
        """Return the response with its status word, or None if the device is unplugged."""
        self.heard.append(request)
        if self.is_pulled:
            return None
        if self.is_locked:
            return b"\x55\x15"
        kind, what, part, more, size = request[:5]
        data = request[5:]
        assert (kind, more, size) == (0xE0, 0, len(data))
        if what != 4 or part in {0x00, 0x10}:
            steps = 1 + 4 * data[0]
            self._path, self._raw, data = data[:steps], b"", data[steps:]
        key = blake2b(self._path, digest_size=32).digest()
        if what == 2:
            public = b"\x04" + PrivateKey(key).public_key.to_bytes()
            return b"\x41" + public + b"\x22" + format_address(address_of(key)).encode() + b"\x90\x00"
        if what == 5:
            return self._confirm(key, data) if self.by_hash else b"\x6a\x8c"
        if what == 8:
            assert int.from_bytes(data[:4], "big") == len(data) - 4
            return self._confirm(key, keccak256(b"\x19TRON Signed Message:\n" + str(len(data) - 4).encode() + data[4:]))
        if what != 4:
            return b"\x6d\x00"
        if refusal := self._parse(data):
            return refusal
        self._raw += data
        if data and part in {0x00, 0x80}:  # an empty part ends the transaction
            return b"\x90\x00"
        return self._missing_setting() or self._confirm(key, sha256(self._raw).digest())

    def _confirm(self, key: bytes, digest: bytes) -> bytes:
        return b"\x69\x85" if self.presses_no else sign_digest(key, digest) + b"\x90\x00"

    def _parse(self, part: bytes) -> bytes | None:
        """Return the status with which `processTx` refuses one part, if it does."""
        try:
            parsed = RAW.FromString(part)
        except DecodeError:
            return b"\x6a\x80"
        if parsed.memo and not self.memos:
            return b"\x6a\x8b"
        for contract in parsed.contracts:
            if contract.type not in PARSED:
                return b"\x6a\x80"
            if contract.type == CALL:
                data = message("TriggerSmartContract").FromString(contract.parameter.value).data
                if data and (len(data) % 32 != 4 or (data.startswith(TOKEN_SELECTORS) and len(data) != 68)):
                    return b"\x6a\x80"
        return None

    def _missing_setting(self) -> bytes | None:
        """Return the status with which `handleSign` asks for a setting, if it does."""
        (contract,) = RAW.FromString(self._raw).contracts
        if contract.type == UPDATE_PERMISSIONS and not self.by_hash:
            return b"\x6a\x8c"
        if contract.type == CALL and not self.custom_contracts:
            call = message("TriggerSmartContract").FromString(contract.parameter.value)
            if call.contract != TETHER or not call.data.startswith(TOKEN_SELECTORS):
                return b"\x6a\x8d"
        return None


@contextmanager
def emulated(app: TronApp) -> Iterator[str]:
    """Serve the app on a local TCP port, one client at a time."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            while True:
                try:
                    line, _ = server.accept()
                except OSError:
                    return
                with line, line.makefile("rb") as heard:
                    while size := heard.read(4):
                        if (answer := app.answer(heard.read(int.from_bytes(size, "big")))) is None:
                            break
                        line.sendall((len(answer) - 2).to_bytes(4, "big") + answer)

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"127.0.0.1:{server.getsockname()[1]}"
        finally:
            server.shutdown(socket.SHUT_RDWR)
            thread.join()


@contextmanager
def plugged(app: TronApp) -> Iterator[int]:
    """Serve the app on a file descriptor that carries USB packets."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)

    def serve() -> None:
        request, number = b"", 0
        while packet := theirs.recv(100):
            assert packet[:6] == b"\0\1\1\5" + number.to_bytes(2, "big")
            assert len(packet) == 65
            request, number = request + packet[6:], number + 1
            size = int.from_bytes(request[:2], "big")
            if len(request) < 2 + size:
                continue
            if (answer := app.answer(request[2 : 2 + size])) is None:
                break
            rest = len(answer).to_bytes(2, "big") + answer
            for at in range(0, len(rest), 59):
                theirs.send((b"\1\1\5" + (at // 59).to_bytes(2, "big") + rest[at : at + 59]).ljust(64, b"\0"))
            request, number = b"", 0
        theirs.close()

    thread = threading.Thread(target=serve)
    thread.start()
    with ours:
        try:
            yield ours.fileno()
        finally:
            with suppress(OSError):  # the device may be unplugged already
                ours.shutdown(socket.SHUT_RDWR)
            thread.join()
