"""The library of a real daemon, without JavaScript: titles, thumbnails, and actions on several sessions."""

import re
import zipfile
from html import unescape
from io import BytesIO
from pathlib import Path
from urllib.parse import unquote

import httpx
import pytest
import trio
from PIL import Image, ImageColor

from node.home.data_directory import Home
from node.wallet.passphrases import unlock
from pipeline.proofs.fingerprint import fingerprint
from tests.node.web.feeds import logged
from tests.showcase import VISITS, guest_keys, label_visits, recent_starts, store_visits
from tests.system.homes import typed
from tests.system.standalone_node import EXPORT_PHRASE, daemon, signed_in, standalone

pytestmark = pytest.mark.system

PERSIAN = "می\u200cخواهم 12"


async def titles(client: httpx.AsyncClient, query: str = "") -> list[str]:
    return [*map(unescape, re.findall('<b dir="auto">(.*?)</b>', (await client.get(f"/sessions{query}")).text))]


async def check_titles_and_thumbnails(home: Home, owner: httpx.AsyncClient, sessions: list[str]) -> None:
    labels = [visit.label for visit in VISITS]
    assert await titles(owner) == ["Shared with “Ann”", *labels[1:3], "Recording of Mail", labels[4]]
    assert "“Bob” and “Chen”" in (await owner.get("/sessions")).text
    thumbnail = f"/sessions/{sessions[2]}/thumbnail.jpg"
    async with signed_in(home, "auditor") as auditor:
        assert await titles(auditor) == ["Shared with 1 guest", *labels[1:3], "Screen recording", labels[4]]
        for page in ("/", "/sessions", f"/sessions/{sessions[2]}", f"/sessions/{sessions[2]}/export"):
            assert re.findall("Bob|Ann|thumbnail.jpg|<video", (await auditor.get(page)).text) == [], page
        assert (await auditor.get(thumbnail)).status_code == 403
    await owner.post("/names", data={"node": guest_keys("Ann", "visit 0").public.hex(), "name": "Ann Lee", "back": "/"})
    assert (await titles(owner))[0] == "Shared with Ann Lee"

    answer = await owner.get(thumbnail)
    corner = Image.open(BytesIO(answer.content)).getpixel((10, 100))
    assert corner == pytest.approx(ImageColor.getrgb(VISITS[2].desktop), abs=12)
    (stored,) = (home.thumbnails / sessions[2]).iterdir()
    assert (answer.headers["cache-control"], answer.content[200:216] in stored.read_bytes()) == ("no-store", False)
    stored.write_bytes(stored.read_bytes()[:-1])
    assert (await owner.get(thumbnail)).content == answer.content
    await owner.get(f"/sessions/{sessions[3]}/thumbnail.jpg")
    assert [entry[1:3] for entry in logged(home.path)].count(("view thumbnails", "succeeded")) == 1
    assert "watch" not in [entry[1] for entry in logged(home.path)]
    await owner.get(f"/sessions/{sessions[2][:10]}")
    assert logged(home.path)[-1][1:] == ("watch", "succeeded", {"session": sessions[2]})


async def check_exports(home: Home, owner: httpx.AsyncClient, both: str, folder: Path) -> None:
    assert fingerprint(unlock(home, str(folder / "phrase")).identity.public) in (await owner.get(f"{both}/export")).text
    form = {"passphrase": EXPORT_PHRASE, "again": EXPORT_PHRASE, "remarks": "1"}
    files = zipfile.ZipFile(BytesIO((await owner.post(f"{both}/export", data=form)).content))
    assert files.namelist()[2:] == ["SHA256SUMS", "index.csv"]
    for name in files.namelist()[:2]:
        assert re.fullmatch(r"Lucid [\d-]{10} \d\d\.\d\d .*12\.html", name)
        assert (await typed(folder / "nobody", "verify", files.extract(name, folder)))["valid"]
    videos = zipfile.ZipFile(BytesIO((await owner.get(f"{both}/video.mp4")).content))
    assert [videos.read(name)[4:8] for name in videos.namelist()[:-2]] == [b"ftyp"] * 2
    one = both.partition(",")[0]
    for remarks, ending in (({}, r'\d\d\.\d\d\.html"'), ({"remarks": "1"}, r"خواهم 12\.html")):
        answer = await owner.get(f"{one}/export/proof", params=remarks)
        assert re.search(f"{ending}$", unquote(answer.headers["content-disposition"]))


async def test_sessions_are_recognised_and_handled_together(node_folder: Path) -> None:
    home = standalone(node_folder, "owner")
    sessions = await store_visits(home, unlock(home, str(node_folder / "phrase")), recent_starts(len(VISITS)))
    await trio.to_thread.run_sync(label_visits, home, sessions, str(node_folder / "phrase"))
    async with daemon(home, ""), signed_in(home, "operator") as owner:
        await check_titles_and_thumbnails(home, owner, sessions)
        selection = {"session": sessions[2:4], "do": "label", "back": "/sessions?held="}
        both = (await owner.get("/selection", params=selection)).headers["location"].partition("/label")[0]
        assert (await owner.get("/selection?do=delete")).status_code == 400

        form = {"do": "label", "text": "x" * 2001, "back": "/sessions?held="}
        refused = await owner.post(both, data=form)
        assert (refused.status_code, "at most 2000 characters" in refused.text) == (400, True)
        assert (await owner.post(both, data=form | {"text": PERSIAN})).headers["location"] == form["back"]
        assert (await titles(owner))[2:4] == [PERSIAN] * 2
        await check_exports(home, owner, both, node_folder)

        deletion = {"reason": "asked for at 2:36\u202fPM", "confirmed": "1"}
        await owner.post(f"/sessions/{sessions[3]}", data={"do": "hold", "reason": "case 7"})
        refused = await owner.post(f"{both}/delete", data=deletion)
        assert (refused.status_code, await titles(owner, "?state=deleted")) == (409, [])
        assert await titles(owner, "?held=1") == [PERSIAN]
        await owner.post(both, data={"do": "release", "reason": "settled"})
        assert len([*home.thumbnails.iterdir()]) == 2
        assert (await owner.post(f"{both}/delete", data=deletion)).status_code == 303
        assert logged(home.path)[-1][3]["session"].split() == sessions[2:4]
        assert "Deleted session" not in (await owner.get("/sessions")).text + (await owner.get("/")).text
        blank = await owner.post(f"/sessions/{sessions[0]}", data={"do": "note", "text": "  "})
        assert "Type the note first." in blank.text
        assert (await titles(owner, "?state=deleted"), [*home.thumbnails.iterdir()]) == (["Deleted session"] * 2, [])
        assert (await owner.get(f"/sessions/{sessions[2]}/thumbnail.jpg")).status_code == 404
        for page in ("/sessions", f"/sessions/{sessions[2]}", "/log"):
            assert re.findall("Bob|Mail|خواهم", (await owner.get(page)).text) == [], page
