"""The shared directory: the one directory of the owner to which guests upload and from which they download.

    guest ── upload ──→ written as an unnamed file ──→ once complete, linked into the directory under a free name
          ←── download of a file that the owner put there ──

An upload's name is sanitised, and a folder is recreated in new directories (folder_uploads.py). A download must be an
entry of the directory; a subdirectory is sent as an archive (folder_archive.py).
The audit trail records every transfer, whether it succeeds or not (transfer_account.py).
"""

import errno
import os
import stat
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import Final, NamedTuple

import trio

from consensus.ids import NodeId
from node.exits import reason
from node.sharing.clipboards.clipboard import FILES, PICTURE
from node.sharing.connections.guests import Guest
from node.sharing.files.file_transfer import (
    ConnectionLostError,
    FileRefusedError,
    TransferStream,
    parse_fields,
    receive_file,
    send_file,
)
from node.sharing.files.filenames import clean, free_names
from node.sharing.files.folder_archive import FolderArchive, FolderChanges
from node.sharing.files.folder_uploads import FolderUploads
from node.sharing.files.transfer_account import AuditedTransfer
from node.sharing.files.transfer_storage import DownloadContent, FileDownload, ImageUpload, PartialUpload
from node.sharing.host.desktop import SharedDesktop
from node.sharing.policies.policy import file_refusal
from node.sharing.protocol import BadMessageError, SharingMessage, SharingMessageKind
from pipeline.proofs.rights import Right
from pipeline.stores import free_bytes

FILE_BYTES_MAX: Final = 64 * 10**9
LEFT_FREE: Final = 10**9
"""Disk space that uploads must leave free, because the recording needs it too."""
LISTED_MAX: Final = 1_000
"""Maximum files in the list for guests, which is sent again whenever it changes."""
POLL_S: Final = 1.0
POLL_SHARE: Final = 0.05
"""The share of the time that listing may take. Large folders are listed less often than every POLL_S."""
RESUME_S: Final = 300.0
"""How long a partial upload waits for the guest to reconnect."""
TRANSFERS_MAX: Final = 2
PAUSE_S: Final = 0.2
"""The delay between a guest's transfers: too short for a person to notice, but it limits the audit events."""
_GONE: Final = "the file no longer exists"
_ONLY_ONE: Final = "the desktop's owner has allowed only one file: ask for the right again, without `once`"


class ListedFile(NamedTuple):
    """A file that a guest may download."""

    name: str
    size: int
    changes: FolderChanges | None = None
    """How a folder's archive differs from the folder. A file has none."""


def build_file_list(listing: list[ListedFile]) -> list[dict[str, object]]:
    """Build the list of downloadable files. If it is truncated, `more` in its last entry counts the omitted files."""
    entries: list[dict[str, object]] = [
        {"name": file.name, "size": file.size, **({"folder": True, **file.changes._asdict()} if file.changes else {})}
        for file in listing[:LISTED_MAX]
    ]
    if len(listing) > LISTED_MAX:
        entries[-1]["more"] = len(listing) - LISTED_MAX
    return entries


class _Upload(NamedTuple):
    """A file that a guest offers. FolderUploads checks `batch` and `directory`."""

    name: str
    size: int
    batch: object
    directory: object


class _OpenDownload(NamedTuple):
    """The content of a download, with its size and a version that changes when the content does."""

    content: DownloadContent
    size: int
    version: str


class _ResumableTransfer(AuditedTransfer):
    """An upload, which continues on a new connection."""

    def __init__(self, desktop: SharedDesktop, node: NodeId, right: Right, line: TransferStream, item: str) -> None:
        super().__init__(desktop, node, right, line, item)
        self._next = trio.Event()
        self.over = trio.Event()
        self.scope = trio.CancelScope()
        self.waiting: trio.CancelScope | None = None
        """The wait for a new connection, if the last one is lost."""

    def resume(self, line: TransferStream) -> None:
        """Switch to a new connection. The previous one is abandoned, even if it has not failed yet."""
        self.line = line
        self._next.set()
        self.scope.cancel()

    async def wait_for_resume(self) -> None:
        """Wait for a new connection. Raises FileRefusedError on timeout."""
        with trio.move_on_after(RESUME_S) as self.waiting:
            await self._next.wait()
        self.waiting = None
        if not self._next.is_set():
            raise FileRefusedError("the connection was lost and not restored")
        self._next = trio.Event()


class SharedFiles:
    """Serves uploads and downloads in the shared directory, as far as the owner allows them."""

    def __init__(
        self,
        folder: Path,
        desktop: SharedDesktop,
        *,
        offers_folders: bool = False,
        room: Callable[[], int] | None = None,
        folder_on_desktop: Path | None = None,
    ) -> None:
        """Create the handler. With `offers_folders`, guests may also download the subdirectories.

        `room` returns the size of the largest upload that may be stored now, and may block. `folder_on_desktop` is
        the path at which a sandbox shows the directory.
        """
        self._folder_on_desktop = folder_on_desktop or folder
        self._upload_room = room
        self._desktop = desktop
        self._offers_folders = offers_folders
        self._folder_uploads = FolderUploads(folder)
        self._copied = b""
        self._copies = 0
        self.folder = folder
        self._versions = dict[tuple[NodeId, Right], str]()
        """The version of each guest's last download, on which a right that was allowed once may have been spent."""
        self._coming = dict[tuple[NodeId, str], _ResumableTransfer]()
        self._finished = dict[tuple[NodeId, str], dict[str, object]]()
        self._promised = 0
        self._room = defaultdict[tuple[NodeId, bool], trio.CapacityLimiter](lambda: trio.CapacityLimiter(TRANSFERS_MAX))
        """Two queues for each guest, so that a refusal does not wait for the running transfers."""

    # ------------------------------------------------------------------ the directory

    def ready(self) -> str:
        """Create the directory if needed. Return its path for a message, followed by the error if that failed."""
        try:
            with _translate_os_errors("made"):
                self.folder.mkdir(parents=True, exist_ok=True)
        except FileRefusedError as error:
            return f"{self.folder}. However, {error}"
        return str(self.folder)

    def listing(self) -> list[ListedFile]:
        """List the downloadable files and folders, newest first."""
        files = list[tuple[float, ListedFile]]()
        for name, (entry, about) in self._entries().items():
            if not stat.S_ISDIR(about.st_mode):
                files.append((-about.st_mtime, ListedFile(name, about.st_size)))
            elif folder := self._list_folder(name, entry):
                files.append((-about.st_mtime, folder))
        return [listed for _, listed in sorted(files)]

    def _entries(self) -> dict[str, tuple[str, os.stat_result]]:
        """Return the name on disk and the status of each entry that guests may see, by the name that they see."""
        with _translate_os_errors("read"), os.scandir(self.folder) as entries:
            visible = {entry.name: entry.stat(follow_symlinks=False) for entry in entries if entry.name[0] != "."}
        by_name = {_display_name(name): (name, about) for name, about in visible.items() if stat.S_ISREG(about.st_mode)}
        for name, about in sorted(visible.items()):
            if self._offers_folders and stat.S_ISDIR(about.st_mode):
                candidates = free_names(f"{_display_name(name)}.zip")
                by_name[next(candidate for candidate in candidates if candidate not in by_name)] = name, about
        return by_name

    def _file_refusal(self, name: str, size: int) -> str:
        return file_refusal(self._desktop.policy, name, size)

    def _list_folder(self, name: str, entry: str) -> ListedFile | None:
        """Describe a subdirectory's archive, or return None if it would be empty."""
        try:
            archive = FolderArchive(self.folder, entry, self._file_refusal)
        except (FileRefusedError, OSError):  # it stays in the list, so that a guest who requests it learns the reason
            return ListedFile(name, 0, FolderChanges())
        return ListedFile(name, archive.size, archive.changes) if archive.files else None

    async def announce(self) -> None:
        """Send the file list to guests who may download, whenever it changes, until cancelled."""
        announced_to = dict[Guest, list[dict[str, object]]]()
        while True:
            here = self._desktop.recipients(Right.DOWNLOAD)
            listing = list[dict[str, object]]()
            started = trio.current_time()
            if here:
                with suppress(FileRefusedError):  # the directory does not exist
                    listing = build_file_list(await trio.to_thread.run_sync(self.listing))
                here = self._desktop.recipients(Right.DOWNLOAD)  # listing takes time
            for guest in here:
                if announced_to.get(guest) != listing:
                    guest.enqueue(SharingMessageKind.LIST, listing)
            announced_to = dict.fromkeys(here, listing)
            if here:
                await trio.sleep(max(POLL_S, (trio.current_time() - started) / POLL_SHARE))
            else:
                await self._desktop.wait_changed()

    def _open(self, name: str, fields: dict[str, object], is_once: bool) -> _OpenDownload:
        """Open a listed file or folder, never a symbolic link or a device. Raises FileRefusedError."""
        if (listed := self._entries().get(name)) is None:
            raise FileRefusedError(_GONE)
        entry, about = listed
        with _translate_os_errors("read"):
            if stat.S_ISDIR(about.st_mode):
                return self._open_folder(entry, fields, is_once)
            flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
            file = os.fdopen(os.open(self.folder / entry, flags), "rb")
        about = os.fstat(file.fileno())
        fields["size"] = about.st_size
        if why := self._file_refusal(name, about.st_size) if stat.S_ISREG(about.st_mode) else _GONE:
            file.close()
            raise FileRefusedError(why)
        return _OpenDownload(file, about.st_size, f"{about.st_ino}-{about.st_mtime_ns}-{about.st_size}")

    def _open_folder(self, name: str, fields: dict[str, object], is_once: bool) -> _OpenDownload:
        archive = FolderArchive(self.folder, name, self._file_refusal)
        if not archive.files:
            raise FileRefusedError(_GONE)
        if archive.files > 1 and is_once:
            raise FileRefusedError(_ONLY_ONE)
        fields["files"] = archive.files
        return _OpenDownload(archive, archive.size, archive.version)

    def set_copied_image(self, picture: bytes) -> None:
        """Store the image in the desktop's clipboard, which guests may download until the next one replaces it."""
        self._copied, self._copies = picture, self._copies + 1

    def _open_copied(self) -> _OpenDownload:
        return _OpenDownload(BytesIO(self._copied), len(self._copied), f"{self._copies}")

    async def _paste_files(self, node: NodeId, names: Iterable[object]) -> None:
        """Put uploaded files on the desktop's clipboard."""
        paths = [self.folder / clean(name) for name in names if isinstance(name, str)]
        if self._desktop.refusal(node, Right.PASTE) or not all(map(os.path.isfile, paths)):
            self._desktop.input.refuse_upload(node)
            return
        uris = [(self._folder_on_desktop / path.name).as_uri() for path in paths]
        listed = "\n".join(["copy", *uris]).encode()  # the format of GNOME, Xfce and MATE file managers
        self._desktop.audit(Right.PASTE, node=node.hex(), files=len(paths))
        self._desktop.spend(node, Right.PASTE)
        content = {FILES: "".join(f"{uri}\r\n" for uri in uris).encode(), "x-special/gnome-copied-files": listed}
        if not await self._desktop.pastes.write(node, content):
            self._desktop.input.refuse_upload(node)

    # ------------------------------------------------------------------ guests

    async def receive(self, node: NodeId, line: TransferStream, first: SharingMessage) -> None:
        """Receive an upload from a guest."""
        request = parse_fields(first, id=str, name=str, size=int)
        key = (node, request["id"][:64])
        size = request["size"]
        name = clean(request["name"])
        if (coming := self._coming.get(key)) is not None:
            coming.resume(line)
            await coming.over.wait()
            return
        if (done := self._finished.get(key)) is not None:  # the connection broke just before the confirmation
            with suppress(ConnectionLostError, FileRefusedError):
                await line.send_json(SharingMessageKind.GO, {"at": size})
                await line.receive_json(SharingMessageKind.WHOLE)
                await line.send_json(SharingMessageKind.WHOLE, done)
            return
        is_picture = request.get("as") == PICTURE
        right = Right.PASTE if is_picture else Right.UPLOAD
        coming = self._coming[key] = _ResumableTransfer(self._desktop, node, right, line, f"upload {key[1]}")
        coming.fields |= {"name": name, "size": size}
        upload = _Upload(name, size, request.get("batch", ""), request.get("directory", []))
        try:
            if await self._run(coming, partial(self._receive_picture if is_picture else self._receive, coming, upload)):
                if isinstance(beside := request.get("beside"), list) and not request.get("directory"):
                    await self._paste_files(node, [*beside, coming.fields["name"]])
                self._finished[key] = done = {name: coming.fields[name] for name in ("digest", "name")}
                if len(self._finished) > LISTED_MAX:
                    del self._finished[next(iter(self._finished))]
                with suppress(ConnectionLostError):
                    await coming.line.send_json(SharingMessageKind.WHOLE, done)
        finally:
            del self._coming[key]
            coming.finish()
            coming.over.set()

    async def _receive(self, coming: _ResumableTransfer, upload: _Upload) -> None:
        self._check_upload(upload.name, upload.size)
        self._promised += upload.size
        try:
            with ExitStack() as stack:
                part, parents = await trio.to_thread.run_sync(self._create_upload, coming.node, upload, stack)
                try:
                    await self._take(coming, part)
                except BaseException:
                    part.discard()
                    raise
            coming.fields["name"] = "/".join((*parents, part.path.name))
        finally:
            self._promised -= upload.size

    def _check_upload(self, name: str, size: int) -> None:
        if why := self._file_refusal(name, size):
            raise FileRefusedError(why)
        if not 0 <= size <= FILE_BYTES_MAX:
            raise FileRefusedError(f"files are limited to {FILE_BYTES_MAX // 10**9} GB: split it into parts")
        if free_bytes(self.folder) - self._promised < size + LEFT_FREE:
            raise FileRefusedError("there is not enough space on the owner's disk")

    def _create_upload(self, node: NodeId, upload: _Upload, stack: ExitStack) -> tuple[PartialUpload, tuple[str, ...]]:
        """Create an upload's unnamed file. Return it with the names of its directories, which `stack` keeps open."""
        name, size = upload.name, upload.size
        with _translate_os_errors("written"):
            if self._upload_room and size > self._upload_room():
                raise FileRefusedError("this file exceeds the desktop's storage limit: delete some files there")
            self.folder.mkdir(parents=True, exist_ok=True)
            if upload.directory == []:
                return PartialUpload(self.folder, name, size), ()
            directory = self._folder_uploads.open(node, upload.batch, upload.directory)
            stack.callback(directory.close)
            return PartialUpload(directory.path, name, size), directory.names

    async def _receive_picture(self, coming: _ResumableTransfer, upload: _Upload) -> None:
        part = ImageUpload(upload.size)
        await self._take(coming, part)
        if not await self._desktop.pastes.write(coming.node, {PICTURE: part.content.getvalue()}):
            self._desktop.input.refuse_upload(coming.node)

    async def _take(self, coming: _ResumableTransfer, part: PartialUpload) -> None:
        async def put(piece: bytes) -> None:
            coming.move(len(piece))
            with _translate_os_errors("written"), trio.CancelScope(shield=True):  # what is counted must be written
                await trio.to_thread.run_sync(part.write, piece)

        digest = ""
        while not digest:
            with trio.CancelScope() as coming.scope, suppress(ConnectionLostError):
                await coming.line.send_json(SharingMessageKind.GO, {"at": part.at})
                digest = await receive_file(coming.line, put, part.at)
            if not digest:
                await coming.wait_for_resume()
        if (part.at, part.digest()) != (part.size, digest):
            raise FileRefusedError("the file was corrupted in transit: send it again")
        coming.move(0)  # an empty file is a use too
        with _translate_os_errors("written"):
            coming.fields |= {"name": await trio.to_thread.run_sync(part.finish), "digest": digest}

    async def send(self, node: NodeId, line: TransferStream, first: SharingMessage) -> None:
        """Serve a guest's download."""
        request = parse_fields(first, name=str, at=int, version=str)
        right = Right.COPY if request.get("as") == PICTURE else Right.DOWNLOAD
        name = request["name"]
        transfer = AuditedTransfer(self._desktop, node, right, line, f"{self._versions.get((node, right))} {name}")
        transfer.fields |= {"name": clean(name), "size": 0}
        await self._run(transfer, partial(self._send, transfer, name, request["at"], request["version"]))

    async def _send(self, transfer: AuditedTransfer, name: str, at: int, wanted_version: str) -> None:
        fields = transfer.fields
        if transfer.right is Right.COPY:
            file, size, version = self._open_copied()
        else:
            is_once = self._desktop.grants.is_once(transfer.node, transfer.right)
            file, size, version = await trio.to_thread.run_sync(self._open, name, fields, is_once)
        with closing(file):
            fields["size"] = size
            if wanted_version not in {"", version} or not 0 <= at <= size:
                raise FileRefusedError("the file has changed: download it again")
            transfer.item = f"{version} {name}"
            transfer.check()
            self._versions[transfer.node, transfer.right] = version
            fields |= {"at": at} if at else {}
            kept = FileDownload(file, size)
            await transfer.line.send_json(SharingMessageKind.GO, {"at": at, "size": size, "version": version})
            answer = await send_file(transfer.line, kept, at, transfer.move)
            if at + transfer.passed != size or answer["digest"] != kept.digest():
                raise BadMessageError("the guest's checksum does not match the file that was sent")
            fields["digest"] = answer["digest"]

    async def _run(self, transfer: AuditedTransfer, work: Callable[[], Awaitable[None]]) -> bool:
        """Run a transfer when it is its turn, and return whether it is complete."""
        node, is_refused = transfer.node, bool(transfer.refusal)
        room = self._room[node, is_refused]
        if not is_refused and not room.available_tokens:  # an upload that may never resume gives up its place
            waits = [other.waiting for other in self._coming.values() if other.node == node and other.waiting]
            for wait in waits[:1]:
                wait.cancel()
        async with room:
            is_complete = await transfer.run(work)
            await trio.sleep(PAUSE_S)
        return is_complete


def _display_name(name: str) -> str:
    """Return a file name as shown to guests. Names on disk need not be valid UTF-8."""
    return name.encode(errors="surrogateescape").decode(errors="replace")


@contextmanager
def _translate_os_errors(what: str) -> Iterator[None]:
    """Convert an OSError to a FileRefusedError whose message discloses no path to the guest."""
    try:
        yield
    except OSError as error:
        is_missing = error.errno in {errno.ENOENT, errno.ENOTDIR}
        why = "it does not exist" if is_missing else reason(error)
        raise FileRefusedError(f"the owner's shared directory cannot be {what}: {why}") from error
