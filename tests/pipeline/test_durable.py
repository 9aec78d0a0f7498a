"""Files are created atomically and never overwrite anything, even on filesystems without hard links."""

import errno
import os
import signal
import sys
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from pipeline import durable

DATA = os.urandom(10_000)
REAL_OPEN = os.open


@pytest.fixture(params=["ext4", "FAT by the kernel", "exFAT by FUSE"])
def disk(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """A simulated filesystem. ext4 has links and unnamed files, FAT a no-replace rename, exFAT only plain rename."""

    def refuse(*_: object, **__: object) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    def opened(path: Any, flags: int, *mode: int, dir_fd: int | None = None) -> int:
        if flags & os.O_TMPFILE == os.O_TMPFILE:
            raise OSError(errno.ENOTSUP, "Operation not supported")
        return REAL_OPEN(path, flags, *mode, dir_fd=dir_fd)

    name: str = request.param
    if name != "ext4":
        monkeypatch.setattr(os, "link", refuse)
        monkeypatch.setattr(os, "open", opened)
    if name == "exFAT by FUSE":
        monkeypatch.setattr(durable, "_rename_no_replace", lambda *_: False)
    return name


def test_create_writes_complete_file_and_no_temporary_file(disk: str, tmp_path: Path) -> None:
    durable.create(tmp_path / "new", DATA, 0o640)
    assert (tmp_path / "new").read_bytes() == DATA
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o640
    assert os.listdir(tmp_path) == ["new"]


@pytest.mark.parametrize("there", ["file", "folder", "link to nothing"])
def test_existing_path_is_never_replaced(there: str, disk: str, tmp_path: Path) -> None:
    path, late = tmp_path / "taken", tmp_path / "late"
    if there == "file":
        path.write_text("mine")
    elif there == "folder":
        path.mkdir()
    else:
        path.symlink_to("nowhere")
    with pytest.raises(FileExistsError), durable.new(path):
        pytest.fail("nothing is begun for a name that is taken")
    with pytest.raises(FileExistsError), durable.new(late) as out:
        out.write(DATA)
        late.write_text("came meanwhile")
    assert late.read_text() == "came meanwhile"
    assert sorted(os.listdir(tmp_path)) == ["late", "taken"]


def test_failure_in_block_leaves_no_file(disk: str, tmp_path: Path) -> None:
    with pytest.raises(KeyboardInterrupt), durable.new(tmp_path / "new") as out:
        out.write(DATA)
        raise KeyboardInterrupt
    assert os.listdir(tmp_path) == []


def test_oversized_file_is_refused_before_writing(disk: str, tmp_path: Path) -> None:
    for size, refused in ((1 << 62, errno.EFBIG), (1 << 43, errno.ENOSPC)):
        with pytest.raises(OSError) as error, durable.new(tmp_path / "new", size=size):
            pytest.fail("it was begun")
        assert error.value.errno == refused
    assert os.listdir(tmp_path) == []


def test_kill_at_any_point_leaves_no_partial_file(disk: str, tmp_path: Path) -> None:
    """Kill the process before each C call in turn. Only the filesystem with plain rename may leave an empty file."""
    path, call = tmp_path / "new", 0
    while True:
        call += 1
        if (child := os.fork()) == 0:
            made = 0

            def count(frame: FrameType, event: str, _what: Any) -> None:
                nonlocal made
                if event == "c_call" and frame.f_code.co_filename == durable.__file__:
                    made += 1
                    if made == call:  # noqa: B023 - the child has its own
                        os.kill(os.getpid(), signal.SIGKILL)

            sys.setprofile(count)
            durable.create(path, DATA)
            os._exit(0)
        if not os.WIFSIGNALED(os.waitpid(child, 0)[1]):
            break
        if path.exists():
            assert path.read_bytes() in ({DATA, b""} if disk == "exFAT by FUSE" else {DATA})
            path.unlink()
    assert call > 10
    assert path.read_bytes() == DATA


def test_replace_follows_symlink(tmp_path: Path) -> None:
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "elsewhere" / "file").write_text("old")
    (tmp_path / "file").symlink_to("elsewhere/file")
    durable.replace(tmp_path / "file", b"new")
    assert (tmp_path / "file").is_symlink()
    assert (tmp_path / "elsewhere" / "file").read_text() == "new"


def test_unsupported_directory_sync_is_not_an_error(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def refuse(_fd: int) -> None:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "fsync", refuse)
    code = errno.EINVAL
    durable.sync(tmp_path)
    code = errno.EIO
    with pytest.raises(OSError):
        durable.sync(tmp_path)
