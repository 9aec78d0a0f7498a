"""File transfers between a guest's browser and the shared directory: each is atomic and is audited."""

import json
import os
import random
from collections import deque
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import trio
from blake3 import blake3

from node.commands.desktop.share_terminal import describe_event
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sharing.clipboards.clipboard import FILES, PICTURE, PICTURE_BYTES_MAX
from node.sharing.files import shared_folder as hosting_files
from node.sharing.files.file_transfer import SendWindow
from node.sharing.files.shared_folder import FILE_BYTES_MAX, LISTED_MAX, build_file_list
from node.sharing.files.transfer_storage import PNG, PartialUpload
from node.sharing.protocol import PIECE_BYTES, SharingMessage, SharingMessageKind, SharingMessageReader
from pipeline.proofs.rights import Right
from tests.node.sharing.desktop_harness import KEYS, FakeGuest
from tests.node.sharing.transfer_harness import CONTENT, transfer_harness

pytestmark = pytest.mark.usefixtures("short_transfer_delays")


DIGEST = blake3(CONTENT).hexdigest()


async def test_upload_arrives_intact_under_an_unused_name(tmp_path: Path) -> None:
    async with transfer_harness(tmp_path / "new", Right.UPLOAD) as one:
        assert (await one.upload("../ü.txt"))["name"] == "ü.txt"
        assert (await one.upload("ü.txt", b""))["name"] == "ü (1).txt"
        assert [(kind, fields["name"], fields["size"], fields["digest"]) for kind, fields in await one.trail(2)] == [
            ("upload", "ü.txt", len(CONTENT), DIGEST),
            ("upload", "ü (1).txt", 0, blake3().hexdigest()),
        ]
    assert {path.name: path.read_bytes() for path in (tmp_path / "new").iterdir()} == {
        "ü.txt": CONTENT,
        "ü (1).txt": b"",
    }
    assert not any(path.stat().st_mode & 0o111 for path in (tmp_path / "new").iterdir())


async def test_transfer_resumes_after_connection_loss(tmp_path: Path) -> None:
    async with transfer_harness(tmp_path, Right.UPLOAD, Right.DOWNLOAD) as one:
        one.breaks_after = len(CONTENT) // 2
        assert (await one.upload("a"))["name"] == "a"
        assert len(one.passed) == 2
        assert sum(one.passed) < len(CONTENT) * 1.5, "what had arrived is not sent again"
        assert (tmp_path / "a").read_bytes() == CONTENT
        one.breaks_after = 200  # bytes sent by the guest; some pieces have arrived by then
        assert await one.request("GET files/a") == CONTENT
        assert [kind for kind, _ in await one.trail(3)] == ["upload", "refused", "download"]
        assert 0 < one.stage.trail[1][1]["passed"] < len(CONTENT)
        assert one.stage.trail[2][1]["digest"] == DIGEST


async def test_denial_aborts_upload_notifies_both_sides_and_leaves_no_file(tmp_path: Path) -> None:
    async with transfer_harness(tmp_path, Right.UPLOAD) as one:
        (tmp_path / "here").write_bytes(b"")
        write = PartialUpload.write

        def deny(part: Any, piece: bytes) -> None:
            write(part, piece)
            if part.at > len(CONTENT) // 2:
                trio.from_thread.run_sync(lambda: one.stage.desk.allow(Right.UPLOAD, yes=False))

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(PartialUpload, "write", deny)
            event = await one.upload("a")
        assert event["error"] == "the desktop's owner has not allowed this (upload)"
        assert (await one.trail(2))[-1][0] == "refused"
        assert one.stage.trail[-1][1]["reason"] == event["error"]
        assert len(CONTENT) // 2 < one.stage.trail[-1][1]["passed"] < len(CONTENT)
    assert os.listdir(tmp_path) == ["here"]


async def test_refused_transfers_are_explained_and_audited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with transfer_harness(tmp_path / "new", Right.UPLOAD) as one:
        assert "limited to 64 GB" in (await one.upload("large", b"", FILE_BYTES_MAX + 1))["error"]
        await one.request("PUT files/id/half", body=CONTENT[:99], size=len(CONTENT))
        await one.request("DELETE files/id")
        assert one.events[-1]["error"] == (await one.trail(2))[-1][1]["reason"] == "cancelled by the guest"
        monkeypatch.setattr(hosting_files, "free_bytes", lambda _: hosting_files.LEFT_FREE + 99)
        assert "not enough space" in (await one.upload("full"))["error"]
        one.stage.desk.allow(Right.UPLOAD, yes=False)
        assert "has not allowed this" in (await one.upload("no"))["error"]
        assert b"has not allowed this" in await one.request("GET files/a")
        refused = [fields["name"] for kind, fields in await one.trail(5) if kind == "refused"]
        assert refused == ["large", "half", "full", "no", "a"]
    assert os.listdir(tmp_path / "new") == []


@pytest.mark.parametrize("right", [Right.DOWNLOAD, Right.COPY])
async def test_single_use_covers_one_content_until_it_has_arrived(tmp_path: Path, right: Right) -> None:
    request = {"name": "a", "at": 0, "version": ""} | ({"as": PICTURE} if right is Right.COPY else {})
    async with transfer_harness(tmp_path) as one:

        def offer(content: bytes) -> None:
            (tmp_path / "a").write_bytes(content)
            one.files.set_copied_image(content)

        async def fetch(*, confirms: bool = False) -> tuple[str, int]:
            """Fetch without acknowledging, and return the kind of the trail's line and the bytes that it counts."""
            one.stage.trail.clear()
            async with one.connection() as stream:
                guest = FakeGuest(KEYS[0], stream)
                await guest.send(SharingMessageKind.FETCH, request)
                async for message in SharingMessageReader(stream.receive_some, 1 << 20):
                    if message.kind is SharingMessageKind.WHOLE and confirms:
                        await guest.send(message.kind, message.content)
                    elif message.kind in {SharingMessageKind.WHOLE, SharingMessageKind.NO}:
                        break
            while not (lines := [line for line in one.stage.trail if "size" in line[1]]):
                await one.trail(len(one.stage.trail) + 1)
            return lines[0][0], lines[0][1].get("passed", lines[0][1]["size"])

        offer(b"first")
        one.stage.desk.allow(right, once=True)
        assert [await fetch(), await fetch()] == [("refused", 5), ("refused", 5)]
        assert not one.stage.desk.allowed
        offer(b"second")
        assert await fetch() == ("refused", 0)
        one.stage.desk.allow(right, once=True)
        assert [await fetch(confirms=True), await fetch()] == [(right, 6), ("refused", 0)]


async def test_observer_is_refused_at_the_first_attempt(tmp_path: Path) -> None:
    async with transfer_harness(tmp_path, Right.DOWNLOAD, watches=True) as one:
        assert b"not an observer" in await one.request("GET files/a")
        assert len(one.passed) == 1


async def test_trail_attributes_a_reason_to_the_guest_who_gave_it(tmp_path: Path) -> None:
    async with transfer_harness(tmp_path, Right.UPLOAD) as one, one.connection() as stream:
        guest = FakeGuest(KEYS[0], stream)
        await guest.send(SharingMessageKind.OFFER, {"id": "1", "name": "a", "size": 9})
        await guest.send(SharingMessageKind.NO, "the owner's disk is full")
        assert (await one.trail(1))[0][1]["reason"] == "the guest reports: the owner's disk is full"


async def test_download_excludes_links_special_and_hidden_files(tmp_path: Path) -> None:
    folder = tmp_path / "shared"
    folder.mkdir()
    (tmp_path / "secret").write_text("secret")
    (folder / "link").symlink_to("../secret")
    (folder / ".hidden").write_text("secret")
    (folder / "sub").mkdir()
    os.mkfifo(folder / "pipe")
    (folder / "für dich.txt").write_bytes(CONTENT)
    (folder / os.fsdecode(b"\xff")).write_bytes(b"no text")
    async with transfer_harness(folder, Right.DOWNLOAD) as one:
        assert {listed.name for listed in one.files.listing()} == {"für dich.txt", "\ufffd"}
        assert await one.request(f"GET files/{quote('für dich.txt')}") == CONTENT
        assert await one.request("GET files/%EF%BF%BD") == b"no text"
        for name in ("link", ".hidden", "sub", "pipe", "../secret", "..", "none"):
            assert b"secret" not in await one.request(f"GET files/{quote(name, safe='')}"), name
        assert sorted(kind for kind, _ in await one.trail(9)) == ["download"] * 2 + ["refused"] * 7


async def test_clipboard_pastes_images_and_files_and_copies_images(tmp_path: Path) -> None:
    picture, as_picture = PNG + CONTENT, quote(json.dumps(PICTURE))
    async with transfer_harness(tmp_path, Right.PASTE) as one:
        assert (await one.upload("image.png", picture, **{"as": PICTURE}))["name"] == PICTURE
        assert "only PNG" in (await one.upload("image.png", b"GIF89a", **{"as": PICTURE}))["error"]
        assert "up to 16 MiB" in (await one.upload("image.png", b"", PICTURE_BYTES_MAX + 1, **{"as": PICTURE}))["error"]
        assert "has not allowed this" in (await one.upload("a b"))["error"]
        one.stage.desk.allow(Right.UPLOAD)
        await one.upload("a b")
        await one.upload("c", beside=["a b"])
        uris = f"{tmp_path.as_uri()}/a%20b", f"{tmp_path.as_uri()}/c"
        assert [pasted.get(PICTURE) or pasted[FILES].decode() for pasted in one.pasted] == [
            picture,
            "".join(f"{uri}\r\n" for uri in uris),
        ]
        one.files.set_copied_image(picture)
        assert await one.request(f"GET files/picture.png?as={as_picture}") != picture
        one.stage.desk.allow(Right.COPY)
        one.breaks_after = 200
        assert await one.request(f"GET files/picture.png?as={as_picture}") == picture
        assert (await one.trail(12))[-1][0] == "copy"
        assert os.listdir(tmp_path) in (["a b", "c"], ["c", "a b"])


@pytest.mark.parametrize("seed", range(8))
async def test_malformed_transfer_messages_do_not_disconnect_guest(seed: int, tmp_path: Path) -> None:
    draw = random.Random(seed)
    result = [{"id": "a", "name": "n", "size": 9}, {"name": "n", "at": 1, "version": ""}, [], "x", {"id": 1}, None]
    async with transfer_harness(tmp_path, Right.UPLOAD, Right.DOWNLOAD) as one:
        (tmp_path / "n").write_bytes(b"123")
        for _ in range(20):
            async with one.connection() as stream:
                kinds = [SharingMessageKind.OFFER, SharingMessageKind.FETCH, *draw.choices([*SharingMessageKind], k=4)]
                for kind in kinds[draw.randrange(2) :]:
                    content = draw.choice(
                        [json.dumps(draw.choice(result)).encode(), draw.randbytes(draw.randrange(20))]
                    )
                    try:
                        await stream.send_all(SharingMessage(kind, content).pack())
                    except trio.BrokenResourceError:
                        break
        assert len(one.stage.desk.guests) == 1
    assert (tmp_path / "n").read_bytes() == b"123"


@pytest.mark.parametrize(
    ("trip_s", "rate", "uneven_s"), [(0.0, 1e6, 0), (0.3, 0.5e6, 0), (0.7, 2e6, 0), (0.3, 0.5e6, 0.3), (0.5, 1e6, 0.4)]
)
def test_send_window_fills_link_with_little_queueing_delay(trip_s: float, rate: float, uneven_s: float) -> None:
    async def main() -> None:
        pace, end, free_at, last = SendWindow(0), 0, 0.0, 0.0
        waits, come = list[float](), deque[tuple[float, int]]()
        more = [uneven_s * random.Random(turn).random() for turn in range(500)]  # the delay changes every 200 ms
        while (now := trio.current_time()) < 60:
            while come and come[0][0] <= now:
                pace.acknowledge(come.popleft()[1])
            while pace.in_flight < pace.room:
                end += PIECE_BYTES
                pace.record_sent(end)
                free_at = max(free_at, now) + PIECE_BYTES / rate
                waits.append(free_at - now)
                last = max(last, free_at + trip_s + more[int(5 * free_at)])
                come.append((last, end))
            await trio.sleep(max(come[0][0] - now, 1e-6))
        assert end / 60 > 0.7 * rate
        assert max(waits) < 0.6
        assert sorted(waits)[len(waits) // 2] < 0.3

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


async def test_unlisted_files_are_counted_and_many_files_can_be_pasted(tmp_path: Path) -> None:
    names = [f"scan {number}" for number in range(LISTED_MAX + 7)]
    for name in names:
        (tmp_path / name).touch()
    async with transfer_harness(tmp_path, Right.UPLOAD, Right.PASTE) as one:
        listed = build_file_list(one.files.listing())
        assert [entry.get("more") for entry in listed] == [None] * (LISTED_MAX - 1) + [7]
        await one.upload("last", b"", beside=names[:300])
        assert one.pasted[-1][FILES].count(b"\r\n") == 301


@pytest.mark.parametrize(
    ("kind", "fields", "sentence"),
    [
        ("refused", {"right": "download", "reason": "why", "passed": 0}, "The file a was not transferred"),
        ("refused", {"right": "download", "reason": "why", "passed": 9}, "stopped after 9 B of 9 B had been sent"),
        ("refused", {"right": "upload", "reason": "why", "passed": 4}, "stopped after 4 B of 9 B had been received"),
        ("download", {"at": 5, "passed": 4}, "has downloaded the last 4 B of a, 9 B."),
        ("upload", {}, "has uploaded a, 9 B."),
    ],
)
def test_terminal_says_how_many_bytes_moved(tmp_path: Path, kind: str, fields: dict[str, Any], sentence: str) -> None:
    fields = {"node": KEYS[0].public.hex(), "name": "a", "size": 9, **fields}
    assert sentence in describe_event(kind, fields, PeerNames(Home(tmp_path).names))
