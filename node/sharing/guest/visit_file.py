"""Writes a guest's visit file (pipeline/proofs/delivery.py) to disk as the visit goes on, for `connect --save`."""

from collections import deque
from itertools import islice
from typing import BinaryIO, Final

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import NodeId, SessionId
from node.exits import CheckFailedError
from node.sharing.protocol import SharingMessage, SharingMessageKind
from pipeline.proofs.delivery import CHAT_TAG, STATEMENT_TAG, Delivery, open_statement, tagged_box

UNSIGNED_BYTES_MAX: Final = 256 << 20
"""The most data that waits in memory for the owner's signature."""
FALSE_STATEMENT: Final = "the desktop's signature does not match what it sent, so your copy ends here"
NO_STATEMENTS: Final = "the desktop does not sign what it sends: ask its owner to update Lucid, or leave --save out"


class VisitFile:
    """Appends each block to the file once the owner's signature on it has been checked."""

    def __init__(self, file: BinaryIO, owner: NodeId, session: SessionId) -> None:
        self._file = file
        self._owner = owner
        self._session = session
        self._header = b""
        self._written_header = b""
        self._unsigned = deque[tuple[bytes, bytes]]()
        """Each item that no statement covers yet, after the header that it needs, which is empty for a chat line."""
        self._unsigned_bytes = 0
        self._before_video = bytearray()
        """Blocks that must wait for the first header, because an MP4 file starts with one."""

    def add(self, message: SharingMessage) -> None:
        """Process a message from the desktop. Raises CheckFailedError or OSError."""
        match message.kind:
            case SharingMessageKind.WELCOME:  # the rest of the previous connection will never be signed
                self._unsigned.clear()
                self._unsigned_bytes = 0
            case SharingMessageKind.EPOCH:
                self._header = message.content
            case SharingMessageKind.FRAME:
                self._hold(self._header, message.content[4:])
            case SharingMessageKind.CHAT:
                self._hold(b"", tagged_box(CHAT_TAG, message.content))
            case SharingMessageKind.DELIVERY:
                self._write_block(message.content)
            case _:
                pass

    def _hold(self, header: bytes, item: bytes) -> None:
        self._unsigned.append((header, item))
        self._unsigned_bytes += len(item)
        if self._unsigned_bytes + len(self._before_video) > UNSIGNED_BYTES_MAX:
            raise CheckFailedError(NO_STATEMENTS)

    def _write_block(self, statement: bytes) -> None:
        delivery = self._open(statement)
        block = [*islice(self._unsigned, min(delivery.items, len(self._unsigned)))]
        headers = {header for header, _ in block if header}
        header = next(iter(headers), b"")
        digest = blake3(b"".join(blake3(item).digest() for _, item in block)).digest()
        actual = len(block), digest, blake3(header).digest() if header else bytes(32)
        if len(headers) > 1 or actual != (delivery.items, delivery.digest, delivery.header):
            raise CheckFailedError(FALSE_STATEMENT)
        for _ in block:
            self._unsigned_bytes -= len(self._unsigned.popleft()[1])
        data = b"".join(item for _, item in block) + tagged_box(STATEMENT_TAG, statement)
        if header and header != self._written_header:
            data = header + self._before_video + data
            self._written_header = header
            self._before_video.clear()
        if self._written_header:
            self._append(data)
        else:
            self._before_video += data

    def _append(self, data: bytes) -> None:
        """Write a whole block or nothing, so that the file stays valid when the disk fills."""
        start = self._file.tell()
        rest = memoryview(data)
        try:
            while rest:
                rest = rest[self._file.write(rest) :]
        except OSError:
            self._file.truncate(start)
            raise

    def _open(self, statement: bytes) -> Delivery:
        try:
            delivery = open_statement(statement)
        except MalformedError:
            raise CheckFailedError(FALSE_STATEMENT) from None
        if (delivery.owner, delivery.session) != (self._owner, self._session):
            raise CheckFailedError(FALSE_STATEMENT)
        return delivery
