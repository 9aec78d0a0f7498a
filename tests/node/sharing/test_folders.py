"""Folder transfers: uploads recreate directories safely, and a subdirectory is downloaded as a ZIP archive."""

import json
import os
import zipfile
from dataclasses import replace
from io import BytesIO
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
import trio
from blake3 import blake3

from node.sharing.files import folder_archive, folder_uploads
from node.sharing.files.file_transfer import FileRefusedError
from node.sharing.files.folder_archive import ARCHIVE_BYTES_MAX, FolderArchive
from node.sharing.files.folder_uploads import DEPTH_MAX
from node.sharing.files.shared_folder import build_file_list
from node.sharing.guest import guest_files
from node.sharing.policies.policy import UNRESTRICTED
from pipeline.proofs.rights import Right
from tests.node.sharing.transfer_harness import CONTENT, transfer_harness

pytestmark = pytest.mark.usefixtures("short_transfer_delays")


def files_in(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def create(folder: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def unpack(data: bytes) -> dict[str, bytes]:
    with zipfile.ZipFile(BytesIO(data)) as archive:
        assert {entry.compress_type for entry in archive.infolist()} == {zipfile.ZIP_DEFLATED}
        return {name: archive.read(name) for name in archive.namelist()}


async def test_each_uploaded_folder_gets_its_own_directory(tmp_path: Path) -> None:
    create(tmp_path, {"v1.2/mine": b"owner"})
    async with transfer_harness(tmp_path, Right.UPLOAD) as one:
        one.breaks_after = len(CONTENT) // 2
        assert (await one.upload("a", directory=["v1.2"], batch="x"))["name"] == "v1.2 (1)/a"
        await one.upload("a", b"2", directory=["v1.2"], batch="y")
        await one.upload("b", b"3", directory=["v1.2", "ssh"], batch="x")
        await one.upload("b", b"4", directory=["v1.2", ".ssh"], batch="x")
        await one.upload("c", b"5", directory=["v1.2", "ssh"], batch="x")
        assert [fields["name"] for _, fields in await one.trail(5)][-1] == "v1.2 (1)/ssh/c"
    assert files_in(tmp_path) == {
        "v1.2/mine": b"owner",
        "v1.2 (1)/a": CONTENT,
        "v1.2 (2)/a": b"2",
        "v1.2 (1)/ssh/b": b"3",
        "v1.2 (1)/ssh (1)/b": b"4",
        "v1.2 (1)/ssh/c": b"5",
    }


@pytest.mark.parametrize("directory", [[".."], ["a", "..", ".."], ["/a"], ["a/b"], [""], "a", [1], [["a"]], {}, None])
async def test_invalid_directory_is_refused(directory: Any, tmp_path: Path) -> None:
    async with transfer_harness(tmp_path / "shared", Right.UPLOAD) as one:
        assert "the folder's" in (await one.upload("a", b"", directory=directory, batch="x"))["error"]
        assert b"not valid JSON" in await one.request("PUT files/1/a?directory=[")
    assert list(tmp_path.rglob("*")) == [tmp_path / "shared"]


async def test_upload_follows_no_link(tmp_path: Path) -> None:
    shared, outside = tmp_path / "shared", tmp_path / "outside"
    shared.mkdir()
    outside.mkdir()
    (shared / "a").symlink_to(outside)
    async with transfer_harness(shared, Right.UPLOAD) as one:
        assert (await one.upload("first", b"", directory=["a"], batch="x"))["name"] == "a (1)/first"
        (shared / "a (1)").rename(shared / "moved")
        (shared / "a (1)").symlink_to(outside)
        for directory in (["a"], ["a", "b"]):
            assert "cannot be written" in (await one.upload("second", b"", directory=directory, batch="x"))["error"]
    assert os.listdir(outside) == []


async def test_upload_limits_and_policy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_uploads, "FILES_MAX", 2)
    monkeypatch.setattr(folder_uploads, "DIRECTORIES_MAX", DEPTH_MAX + 1)
    deepest = ["d"] * DEPTH_MAX
    async with transfer_harness(tmp_path, Right.UPLOAD) as one:
        one.stage.desk.grants.policy = replace(UNRESTRICTED, no_files=("*.exe",))
        assert "policy" in (await one.upload("a.exe", b"", directory=["programs"], batch="p"))["error"]
        assert "16 levels" in (await one.upload("a", b"", directory=[*deepest, "d"], batch="x"))["error"]
        await one.upload("a", b"", directory=deepest, batch="x")
        await one.upload("b", b"", directory=["d"], batch="x")
        assert "2 files" in (await one.upload("c", b"", directory=["d"], batch="x"))["error"]
        assert "17 directories" in (await one.upload("a", b"", directory=["e", "f"], batch="y"))["error"]
    assert os.listdir(tmp_path) == ["d"]
    assert set(files_in(tmp_path)) == {"/".join([*deepest, "a"]), "d/b"}


async def test_right_allowed_once_covers_one_file(tmp_path: Path) -> None:
    query = urlencode({"directory": json.dumps(["new"]), "batch": json.dumps("x")})
    create(tmp_path, {"two/a": b"", "two/b": b""})
    async with transfer_harness(tmp_path, offers_folders=True) as one:
        one.stage.desk.allow(Right.UPLOAD, once=True)
        async with trio.open_nursery() as nursery:
            for name in "abc":
                nursery.start_soon(one.request, f"PUT files/{name}/{name}?{query}")
        assert len(files_in(tmp_path / "new")) == 1
        one.stage.desk.allow(Right.DOWNLOAD, once=True)
        assert b"only one file" in await one.request("GET files/two.zip")


async def test_folder_download_omits_what_guests_may_not_have(tmp_path: Path) -> None:
    shared = tmp_path / "shared"
    public = {"docs/a.txt": CONTENT, "docs/empty": b"", "docs/für/b.txt": b"b"}
    secret = ["outside/x", "shared/docs/.env", "shared/docs/.git/x", "shared/docs/für/key.pem", "shared/keys/a.pem"]
    create(shared, public | {"docs/x\\..\\a.txt": b"renamed", "docs.zip": b"a file", ".hidden/x": b"secret"})
    create(tmp_path, dict.fromkeys(secret, b"secret"))
    (shared / "docs/directory").symlink_to(tmp_path / "outside")
    (shared / "docs/file").symlink_to(tmp_path / "outside/x")
    (shared / "link").symlink_to(tmp_path / "outside")
    os.mkfifo(shared / "docs/pipe")
    (shared / "docs/nothing").mkdir()
    os.utime(shared / "docs/empty", (0, 0))
    async with transfer_harness(shared, Right.DOWNLOAD, offers_folders=True) as one:
        one.stage.desk.grants.policy = replace(UNRESTRICTED, no_files=("*.pem",))
        data = await one.request("GET files/docs%20(1).zip")
        assert unpack(data) == public | {"docs/a (1).txt": b"renamed"}
        kind, fields = (await one.trail(1))[0]
        assert (kind, fields["files"], fields["digest"]) == ("download", 4, blake3(data).hexdigest())
        assert build_file_list(sorted(one.files.listing())) == [
            {"name": "docs (1).zip", "size": len(data), "folder": True, "omitted": 7, "renamed": 1},
            {"name": "docs.zip", "size": 6},
        ]
        one.breaks_after = 200
        assert await one.request("GET files/docs%20(1).zip") == data
        assert len(one.passed) == 3, "the second download was resumed"
        for name in ("link.zip", ".hidden.zip", "keys.zip", "...zip", "docs%2Ff%C3%BCr.zip"):
            assert b"no longer exists" in await one.request(f"GET files/{name}"), name


async def test_subdirectories_are_not_offered_by_default(tmp_path: Path) -> None:
    create(tmp_path, {"private/a": b"secret"})
    async with transfer_harness(tmp_path, Right.DOWNLOAD) as one:
        assert one.files.listing() == []
        assert b"no longer exists" in await one.request("GET files/private.zip")


async def test_download_limits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_archive, "ENTRIES_MAX", 20)
    create(tmp_path, {"deep/" * (DEPTH_MAX + 1) + "a": b"", "large/a": b""} | {f"many/{n}": b"" for n in range(21)})
    os.truncate(tmp_path / "large/a", ARCHIVE_BYTES_MAX)
    async with transfer_harness(tmp_path, Right.DOWNLOAD, offers_folders=True) as one:
        reasons = {"deep.zip": b"16 levels", "large.zip": b"2 GB", "many.zip": b"20 entries"}
        assert {listed.name for listed in one.files.listing()} == set(reasons)
        for name, reason in reasons.items():
            assert reason in await one.request(f"GET files/{name}")


@pytest.mark.parametrize("becomes_link", [False, True])
def test_archive_stops_if_a_file_changes(becomes_link: bool, tmp_path: Path) -> None:
    create(tmp_path, {"docs/a": b"public", "secret": b"secret"})
    archive = FolderArchive(tmp_path, "docs", lambda _name, _size: "")
    (tmp_path / "docs/a").write_bytes(b"longer than before")
    if becomes_link:
        (tmp_path / "docs/a").unlink()
        (tmp_path / "docs/a").symlink_to(tmp_path / "secret")
    assert FolderArchive(tmp_path, "docs", lambda _name, _size: "").version != archive.version
    with pytest.raises(FileRefusedError, match="has changed"):
        archive.read(archive.size)


async def test_download_reports_progress(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guest_files, "REPORT_S", 0)
    create(tmp_path, {"a": CONTENT})
    async with transfer_harness(tmp_path, Right.DOWNLOAD) as one:
        assert await one.request("GET files/a") == CONTENT
    *progress, last = one.events
    assert last == {"id": "a", "name": "a"}
    assert {(event["id"], event["size"]) for event in progress} == {("a", len(CONTENT))}
    assert any(0 < event["at"] < len(CONTENT) for event in progress)
