"""The player without JavaScript: links to a moment, the timeline's parts, and bookmarks with their permissions."""

import re
from io import BytesIO
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from consensus.ids import Millis, SessionId
from node.sessions.index.entry_rows import EntryRows
from node.store.index import BOOKMARKS_MAX, TEXT_MAX, Index, read
from node.web.accounts import Scope
from node.web.playback.recordings import THUMBNAIL_STEPS
from tests.node.web.clients import bearer, signed_in
from tests.node.web.reviewed import SCENES, reviewed
from tests.system.scenes import SCROLLED, UPPER

pytestmark = pytest.mark.component
SESSION = SessionId(bytes(32))
MASTERS = [bytes(32)]


async def test_the_page_and_its_parts(tmp_path: Path) -> None:
    async with reviewed(tmp_path) as (client, accounts, player):
        await signed_in(client, accounts, "reviewer")
        page = (await client.get(player, params={"t": "9.5"})).text
        assert 'video.mp4#t=9.5"' in page
        assert re.search(r'data-second="9.0">.*Ann uploaded setup.exe \(1.2\u00a0MB\)', page)
        assert ["f0" * 32 in page, "receipt for" in page] == [False, False]
        detailed = (await client.get(player, params={"details": 1})).text
        assert ["f0" * 32 in detailed, "receipt for" in detailed] == [True, True]
        assert "Recording ended" not in page
        assert "Recording ended" in (await client.get(player, params={"t": 59})).text
        for query in ("t=-1", "t=nan", "t=inf", "t=x", "topic=x", "first=-1"):
            assert (await client.get(f"{player}?{query}")).status_code == 400, query

        captions = (await client.get(f"{player}/gaps.vtt")).text
        assert "00:00:40.000 --> 00:00:45.000\nNo video for 5 seconds: the screen was &lt;locked&gt;" in captions
        assert (await client.get(f"{player}/idle.json")).json() == [[13, 38]]
        assert "<path" in (await client.get(f"{player}/activity.svg")).text
        strip = np.asarray(Image.open(BytesIO((await client.get(f"{player}/thumbnails.jpg")).content)))
        borders = [cell[2].mean(axis=0) for cell in np.hsplit(strip, 8)]
        shown = [min(SCENES.values(), key=lambda scene: abs(border - scene.colour).sum()) for border in borders]
        assert shown == [UPPER, *[SCROLLED] * 6, UPPER]
        assert (await client.get(f"{player}/thumbnails.jpg?step={THUMBNAIL_STEPS}")).status_code == 400

        await signed_in(client, accounts, "auditor")
        for part in ("trail", "gaps.vtt", "idle.json", "activity.svg", "thumbnails.jpg"):
            assert (await client.get(f"{player}/{part}")).status_code == 403


async def test_operators_write_bookmarks_and_reviewers_read_them(tmp_path: Path) -> None:
    async with reviewed(tmp_path) as (client, accounts, player):
        form = {"csrf": await signed_in(client, accounts), "position": "0:09.5", "text": "<b>the upload"}
        added = await client.post(f"{player}/bookmarks", data=form)
        assert added.headers["location"] == f"{player}?t=9.5"
        for wrong in ({"position": "soon"}, {"position": "2:00"}, {"text": "x" * (TEXT_MAX + 1)}):
            assert (await client.post(f"{player}/bookmarks", data=form | wrong)).status_code == 400
        token = bearer(accounts, Scope.WATCH, Scope.OPERATE)
        await client.post(f"{player}/bookmarks", data={"position": "3", "text": "by a program"}, headers=token)
        page = (await client.get(player)).text
        assert re.search("by a program</p><small><bdi>watchxoperate<", page)
        _, upload = re.findall(r'name="bookmark" value="(\w+)"', page)
        assert "upload" not in (await client.get("/api/v1/annotations")).text, "comments need the scope watch"

        form |= {"bookmark": upload}
        blind = bearer(accounts, Scope.OPERATE)
        for path in (f"{player}/bookmarks", f"{player}/bookmarks/remove"):
            assert (await client.post(path, data=form, headers=blind)).status_code == 403
            for role in ("observer", "auditor", "reviewer"):
                form["csrf"] = await signed_in(client, accounts, role)
                assert (await client.post(path, data=form)).status_code == 403
        page = (await client.get(player)).text
        assert ["&lt;b&gt;the upload" in page, "/bookmarks" in page] == [True, False]

        form["csrf"] = await signed_in(client, accounts)
        removals = [(await client.post(f"{player}/bookmarks/remove", data=form)).status_code for _ in range(2)]
        assert removals == [303, 400]
        assert "the upload" not in (await client.get(player)).text


async def test_an_operator_removes_a_note_of_several_lines(tmp_path: Path) -> None:
    async with reviewed(tmp_path) as (client, accounts, player):
        csrf = await signed_in(client, accounts)
        for text in ("hunter2\n100%25 <b>", "stays"):
            await client.post(player.replace("play", "sessions"), data={"csrf": csrf, "do": "note", "text": text})
        page = (await client.get(player)).text
        (path,) = set(re.findall(r'action="(\S+/notes/\d+/remove)"', page))
        form = {"csrf": csrf, "note": re.findall(r'name="note" value="(hunter2\S+)"', page)[0]}
        assert (await client.post(path, data=form, headers=bearer(accounts, Scope.READ_SESSIONS))).status_code == 403
        assert [(await client.post(path, data=form)).status_code for _ in range(2)] == [303, 400]
        page = (await client.get(player)).text
        assert ("hunter2" in page, ">stays<" in page) == (False, True)
        log = (await client.get("/log")).text
        assert ("hunter2" in log, "removed a note" in log) == (False, True)


def test_bookmarks_reach_other_devices_and_are_deleted_with_their_session() -> None:
    here = Index(MASTERS)
    bodies = [here.add_bookmark(SESSION, number, Millis(7), "ann", "look") for number in range(BOOKMARKS_MAX)]
    with pytest.raises(ValueError, match="at most 200 bookmarks"):
        here.add_bookmark(SESSION, 0, Millis(7), "ann", "")
    there = read(MASTERS, bodies)
    entry = there.entry(SESSION)
    assert [bookmark.position for bookmark in entry.bookmarks] == list(range(BOOKMARKS_MAX))
    rows = EntryRows(MASTERS)
    assert rows.open(SESSION, rows.changes(None, entry)[0].value) == entry

    there.remove_bookmark(SESSION, entry.bookmarks[0].id)
    there.add_bookmark(SESSION, 0, Millis(8), "bob", "before the deletion arrives")
    there.merge(here.delete(SESSION, b"signed"))
    assert here.entry(SESSION).bookmarks == there.entry(SESSION).bookmarks == ()
    assert not here._roots["bookmarks"]
    with pytest.raises(ValueError, match="deleted"):
        here.add_bookmark(SESSION, 0, Millis(9), "ann", "")


async def test_the_title_is_the_sessions_label(tmp_path: Path) -> None:
    async with reviewed(tmp_path) as (client, accounts, player):
        label = {"session": player.removeprefix("/play/"), "text": "<Payroll>"}
        await client.post("/api/v1/label", json=label, headers=bearer(accounts, Scope.OPERATE))
        await signed_in(client, accounts, "reviewer")
        assert ">&lt;Payroll&gt;</h1>" in (await client.get(player)).text
