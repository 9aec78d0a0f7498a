"""The ZIP files that Lucid writes, in readers that use the directory and in one that cannot seek."""

import random
import struct
import subprocess
import time
import zipfile
from io import BytesIO

import pytest

from node.files.input_files import map_input
from node.files.zip_stream import SizedParts, ZipEntry, zip_parts, zip_size
from node.sessions.export.proof_page import stream_zip
from node.sharing.files.folder_archive import FolderArchive
from pipeline.proofs.zip_directory import zip_members

FILES = {f"für/{size}.bin": random.Random(size).randbytes(size) for size in (0, 1, 65_534, 65_535, 65_536, 200_000)}


def in_pieces(data, size):
    return [data[at : at + size] for at in range(0, len(data), size)]


def test_the_bytes_and_their_number_do_not_depend_on_the_pieces():
    modified = time.gmtime(1_700_000_000)
    (archive,) = {
        b"".join(zip_parts(ZipEntry(name, modified, in_pieces(data, size)) for name, data in FILES.items()))
        for size in (1000, 65_535, 1 << 20)
    }
    assert len(archive) == zip_size((name, len(data)) for name, data in FILES.items())
    assert [member.name for member in zip_members(memoryview(archive))] == [*FILES]
    with zipfile.ZipFile(BytesIO(archive)) as opened:
        assert {info.filename: opened.read(info) for info in opened.infolist()} == FILES
        assert {(info.date_time, info.external_attr >> 16) for info in opened.infolist()} == {(modified[:6], 0o100644)}


@pytest.mark.needs("openjdk")
def test_java_unpacks_downloads_and_folders_from_a_pipe(tmp_path):
    files = {name.replace("ü", "u"): data for name, data in FILES.items()}  # Java's file names depend on the locale
    download = b"".join(stream_zip((name, [data]) for name, data in files.items()))
    subprocess.run(["jar", "x"], input=download, cwd=tmp_path, check=True)
    assert {name: (tmp_path / name).read_bytes() for name in files} == files
    folder = FolderArchive(tmp_path, "fur", lambda _name, _size: "")
    listed = subprocess.run(["jar", "t"], input=folder.read(folder.size), capture_output=True, check=True).stdout
    assert listed.decode().split() == sorted(files)


@pytest.mark.parametrize(("size", "is_announced"), [(4_294_639_630, False), (4_294_639_631, True)])
def test_the_header_announces_exactly_the_members_whose_packed_size_needs_zip64(size, is_announced):
    assert (zip_size([("a", size)]) - zip_size([("a", 0)]) + 5 > 0xFFFF_FFFF) == is_announced
    header = next(stream_zip([("a", SizedParts([], size))]))
    assert header.endswith(b"a" + struct.pack("<2H2Q", 1, 16, 0, 0)) == is_announced


@pytest.mark.long
@pytest.mark.needs("openjdk")
@pytest.mark.parametrize("known_bytes", [0, 257 << 24])
def test_a_member_above_4_gib_can_be_read_both_ways(known_bytes, tmp_path):
    zeros, path = bytes(1 << 24), tmp_path / "large.zip"
    reader = subprocess.Popen(["jar", "t"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    with reader, path.open("wb") as sparse:
        for part in stream_zip([("large", SizedParts([zeros] * 257, known_bytes)), ("after", [b"small"])]):
            reader.stdin.write(part)
            sparse.write(part) if len(part) < len(zeros) // 2 else sparse.seek(len(part), 1)
        assert reader.communicate()[0].split() == [b"large", b"after"]
    with zipfile.ZipFile(path) as opened:
        assert (opened.getinfo("large").file_size, opened.read("after")) == (257 << 24, b"small")
    with map_input(path) as view:
        assert [member.size for member in zip_members(view)] == [257 << 24, 5]
