"""The owner's side of a transfer's data: an upload that is being written, or a download that is being read."""

import os
from contextlib import ExitStack
from io import BytesIO
from pathlib import Path
from typing import BinaryIO, Final, Protocol

import trio
from blake3 import blake3

from node.sharing.clipboards.clipboard import PICTURE, PICTURE_BYTES_MAX
from node.sharing.files.file_transfer import (
    FileRefusedError,
)
from node.sharing.files.filenames import free_names
from node.sharing.protocol import PIECE_BYTES, BadMessageError
from pipeline import durable

PNG: Final = b"\x89PNG\r\n\x1a\n"
SYNC_BYTES: Final = 32 << 20
"""An upload is synced after this many bytes, so that the final sync does not take minutes."""
BLOCK_BYTES: Final = 1 << 20
"""The size of one read from disk."""


class PartialUpload:
    """An upload in progress, which has no name until it is complete. All methods block."""

    def __init__(self, folder: Path, name: str, size: int) -> None:
        """Create the unnamed file. Raises OSError."""
        self.size = size
        self.at = 0
        self._digest = blake3()
        self._synced = 0
        names = (folder / candidate for candidate in free_names(name))
        self.path = next(path for path in names if not os.path.lexists(path))

        def instead() -> Path:
            self.path = next(names)
            return self.path

        self._stack = ExitStack()
        mode = 0o666  # never executable; the umask or the directory's ACL decides who may write
        self._file: BinaryIO = self._stack.enter_context(durable.new(self.path, mode, size, instead))

    def write(self, piece: bytes) -> None:
        """Append a received block to the file. Raises OSError or BadMessageError."""
        self.at += len(piece)
        if self.at > self.size:
            raise BadMessageError("the upload is larger than announced")
        self._file.write(piece)
        self._digest.update(piece)
        if self.at - self._synced >= SYNC_BYTES:
            self._synced = self.at
            self._file.flush()
            os.fdatasync(self._file.fileno())

    def digest(self) -> str:
        """Return the hex BLAKE3 of the data received."""
        return self._digest.hexdigest()

    def finish(self) -> str:
        """Link the file into the directory and return its final name. Raises OSError."""
        self._stack.close()
        return self.path.name

    def discard(self) -> None:
        """Discard the partial file."""
        gone = FileRefusedError("upload abandoned")
        self._stack.__exit__(FileRefusedError, gone, None)


class ImageUpload(PartialUpload):
    """An uploaded image for the clipboard, which is kept in memory and never written to a file."""

    def __init__(self, size: int) -> None:
        """Create the buffer. Raises FileRefusedError if the image is too large."""
        if not 0 <= size <= PICTURE_BYTES_MAX:
            raise FileRefusedError(
                f"the clipboard accepts images of up to {PICTURE_BYTES_MAX >> 20} MiB: send it as a file"
            )
        self.size = size
        self.at = 0
        self._digest = blake3()
        self._synced = 0
        self._file = self.content = BytesIO()

    def finish(self) -> str:
        """Return the MIME type. Raises FileRefusedError if the data is not a PNG image."""
        if not self.content.getvalue().startswith(PNG):
            raise FileRefusedError("the clipboard accepts only PNG images")
        return PICTURE

    def discard(self) -> None:
        """Discard the image."""
        self.content.close()


class DownloadContent(Protocol):
    """The content of a download, which is read once from its start."""

    def read(self, count: int, /) -> bytes:
        """Return the next bytes, at most `count`."""

    def close(self) -> None:
        """Release the open files."""


class FileDownload:
    """A file that is being downloaded."""

    def __init__(self, file: DownloadContent, size: int) -> None:
        self._file = file
        self._size = size
        self._digest = blake3()
        self._hashed = 0
        self._block = b""
        """The last block read."""

    async def read(self, at: int) -> bytes:
        """Return some bytes from offset `at`. Raises FileRefusedError if the file has been truncated."""
        if at >= self._hashed or not self._block:
            self._block = await trio.to_thread.run_sync(self._read, at)
        offset = at - self._hashed + len(self._block)
        return self._block[offset : offset + PIECE_BYTES]

    def _read(self, at: int) -> bytes:
        while self._hashed < at:  # resuming: hash the part that was already sent
            self._piece(min(SYNC_BYTES, at - self._hashed))
        return self._piece(min(BLOCK_BYTES, self._size - at)) if at < self._size else b""

    def _piece(self, count: int) -> bytes:
        piece = self._file.read(count)
        if not piece:
            raise FileRefusedError("the file has changed: download it again")
        self._digest.update(piece)
        self._hashed += len(piece)
        return piece

    def taken(self, end: int) -> None:
        """Ignore an acknowledgement: a resumed download reads the file again."""

    def digest(self) -> str:
        return self._digest.hexdigest()
