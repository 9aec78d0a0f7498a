"""Excerpts in the web UI: the file is what was previewed, and no mistake yields the whole recording."""

import json
import re
import zipfile
from html import unescape
from io import BytesIO
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from node.home.data_directory import Home
from node.proofs.excerpt_reading import check_excerpt, coverage_of
from node.sessions.export import proof_page
from node.wallet.passphrases import unlock
from node.wallet.vault import seal_vault
from node.web.accounts import ROLES, Scope
from node.web.playback.excerpt_preview import ExcerptPreview, build_preview
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Stream
from tests.node.proofs.long_recordings import FIRST_FRAME_MS, ORIGIN, markers
from tests.node.web.clients import PHRASE, signed_in
from tests.node.web.served_recording import recorded

pytestmark = pytest.mark.component
SPANS = {"include": "0:20-2:30", "withhold": "1:05-1:10"}
GERMAN = {"accept-language": "de"}


def download_form(preview: httpx.Response) -> dict[str, str]:
    hidden = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', preview.text)
    return dict(hidden) | {"passphrase": PHRASE, "again": PHRASE}


async def test_the_file_has_exactly_what_was_previewed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proof_page, "EMBEDDED_BYTES_MAX", 1000)
    async with recorded(tmp_path, pause_s=(160, 165)) as (client, accounts, session):
        await signed_in(client, accounts)
        preview = await client.get(f"{session}/excerpt", params=SPANS)
        video = await client.get(f"{session}/excerpt/video.mp4", params=SPANS)
        other_tab = await client.get(f"{session}/excerpt", params={"include": "0:00-end"})
        assert ["Nothing is withheld" in page.text for page in (preview, other_tab)] == [False, True]
        answer = await client.post(f"{session}/excerpt", data=download_form(preview))
        entries = [json.loads(line) for line in (await client.get("/log/export")).text.splitlines()]
        log = (await client.get("/log")).text
    assert answer.headers["content-disposition"].endswith(' Excerpt.zip"')
    files = zipfile.ZipFile(BytesIO(answer.content))
    (tmp_path / "phrase").write_text(PHRASE)
    bundle = memoryview(files.read(files.namelist()[1]))
    _, excerpt = check_excerpt(bundle, "excerpt", Home(tmp_path), str(tmp_path / "phrase"))
    headline = "Excerpt: 0:30 to 1:00, 1:30 to 2:30 of 3:00"
    assert coverage_of(excerpt).headline.startswith(f"{headline} (")
    assert f"<h1>{coverage_of(excerpt).headline}</h1>" in preview.text
    assert "Rounding leaves out the video for 15 of the 45 s that you chose, in 0:20 to 0:30, 1:00 to" in preview.text
    assert "The span 0:00-1:05 keeps 10 of 15, and also discloses 0:00 to 0:20." in preview.text
    assert re.findall(r"<dt>Withheld (\w+)</dt>", preview.text) == ["video", "sound", "activity"]
    for stream, shown in ((Stream.VIDEO, video), (Stream.SOUND, video), (Stream.AUDIT, preview)):
        positions = markers(stream, shown.content)
        assert positions == markers(stream, b"".join(excerpt.parts(stream))) != set(), stream
        assert all(30_000 <= at < 60_000 or 90_000 <= at < 150_000 for at in positions), stream
    assert ["the screen was locked" in preview.text, "accept_limits" in preview.text] == [True, False]
    assert [entry["action"] for entry in entries if "session" in entry["details"]] == ["watch", *["export excerpt"] * 2]
    assert "exported an excerpt of" in log
    assert "Disclosed: 0:30–1:00, 1:30–2:30" in log


async def test_the_disclosed_activity_is_readable_and_has_only_what_is_in_the_file(tmp_path: Path) -> None:
    guest = "ab" * 32
    receipt = {"node": guest, "first": FIRST_FRAME_MS + 41_000, "last": FIRST_FRAME_MS + 42_000, "frames": 2}
    events = [
        (25_000, line("chat", ORIGIN + 25_000, node=guest, text="too early")),
        (42_000, line("chat", ORIGIN + 42_000, node=guest, text="in time")),
        (43_000, line("seen", ORIGIN + 43_000, **receipt)),
    ]
    async with recorded(tmp_path, seconds=70, events=events) as (client, accounts, session):
        csrf = await signed_in(client, accounts)
        await client.post("/names", data={"csrf": csrf, "node": guest, "name": "Private Name", "back": session})
        assert "Private Name" in (await client.get(session)).text
        preview = await client.get(f"{session}/excerpt", params={"include": "0:22-1:05"})

        async def follow(label: str) -> str:
            return (await client.get(unescape(re.search(f'href="([^"]*)">{label}', preview.text)[1]))).text

        words = ("wrote: “in time”", "too early", "Private Name", "signed a receipt", "&#34;k&#34;")
        assert [word in preview.text for word in words] == [True, False, False, False, False]
        details = await follow("Show receipts")
        assert [word in details for word in words] == [True, False, False, True, True]
        assert "too early" in await follow("Preview with 0:00-1:")


async def test_the_player_works_while_a_preview_is_planned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with recorded(tmp_path, seconds=20) as (client, accounts, session):
        statuses = []

        async def play() -> None:
            with trio.move_on_after(30):
                statuses.append((await client.get(f"{session}/video.mp4")).status_code)

        def play_and_build(*arguments: Any) -> ExcerptPreview:
            trio.from_thread.run(play, trio_token=token)
            return build_preview(*arguments)

        token = trio.lowlevel.current_trio_token()
        monkeypatch.setattr("node.web.session_pages.excerpts.build_preview", play_and_build)
        await signed_in(client, accounts)
        preview = await client.get(f"{session}/excerpt", params={"include": "0:00-0:15"})
    assert (preview.status_code, statuses) == (200, [200])


async def test_mistakes_and_missing_permissions_export_nothing(tmp_path: Path) -> None:
    async with recorded(tmp_path) as (client, accounts, session):
        address = f"{session}/excerpt"
        await signed_in(client, accounts)
        form = download_form(await client.get(address, params=SPANS))
        for include, withhold, complaint in (
            ("", "", "Mark at least one span"),
            (" , ", ";", "Mark at least one span"),
            ("0:30-2:00", "1:00-", "“1:00-” is not a span"),
            ("2:00-1:00", "", "is not a span"),
            ("", "1-2", "is not a span"),
            ("", "1:00-1:30,5", "“5” is not a span"),
            ("<b>{x}", "", "“&lt;b&gt;{x}” is not a span"),
            ("", "10:00-12:00", "which lasts 3:00"),
            ("1:00-2:00", "0:00-end", "leaves out everything"),
            ("0:35-0:38", "", "nearest usable span is 0:30-0:40"),
            ("0:35-0:38", "0:31-0:33", "would disclose 0:31-0:33, which you leave out"),
            ("22:14-22:15", "", "write “22:14-22:15 UTC”"),
            ("14:05-14:10 UTC", "", "Choose times within 2023-11-14 22:13:20-22:16:20 UTC"),
            ("14:05-14:10 XYT", "", "is ambiguous"),
        ):
            spans = {"include": include, "withhold": withhold}
            shown = await client.get(address, params=spans)
            assert (shown.status_code, complaint in shown.text, "<video" in shown.text) == (400, True, False), spans
            assert f'value="{include or withhold}"' in unescape(shown.text) or not include + withhold
            assert (await client.get(f"{address}/video.mp4", params=spans)).status_code == 400, spans
            assert (await client.post(address, data=form | spans)).status_code == 409, spans
        for change in ({"withhold": ""}, {"include": ""}, {"previewed": ""}):
            refused = await client.post(address, data=form | change)
            assert (refused.status_code, "preview was out of date" in refused.text) == (409, True), change
        mistyped = await client.post(address, data=form | {"again": "another passphrase"})
        assert (mistyped.status_code, download_form(mistyped)) == (409, form)
        client.app.state.has_onion = True
        assert (await client.post(address, data=form)).status_code == 409, "the TOTP code is missing"
        client.app.state.has_onion = False
        home = Home(tmp_path)
        home.vault.write_bytes(seal_vault(unlock(home, None), PHRASE.encode()))
        reused = await client.post(address, data=form)
        assert (reused.status_code, 'id="refusal-passphrase"' in reused.text) == (409, True)

        token = {"authorization": f"Bearer {accounts.issue_token('all', frozenset(Scope))}"}
        assert (await client.post(address, data=form, headers=token)).status_code == 403
        for role in sorted(ROLES.keys() - {"operator"}):
            csrf = await signed_in(client, accounts, role)
            assert address not in (await client.get(session)).text
            assert (await client.post(address, data=form | {"csrf": csrf})).status_code == 403, role
            for part in ("", "/video.mp4", "/tiles"):
                assert (await client.get(address + part, params=SPANS)).status_code == 403, role


async def test_the_limits_of_an_earlier_recording_must_be_accepted(tmp_path: Path) -> None:
    async with recorded(tmp_path, cut_points=False) as (client, accounts, session):
        address = f"{session}/excerpt"
        await signed_in(client, accounts)
        preview = await client.get(address, params=SPANS, headers=GERMAN)
        assert "keine Schnittpunkte" in preview.text
        assert markers(Stream.AUDIT, preview.content) == set()
        refused = await client.post(address, data=download_form(preview))
        assert (refused.status_code, "Accept these limits" in refused.text) == (409, True)
        answer = await client.post(address, data=download_form(preview) | {"accept_limits": "1"}, headers=GERMAN)
        assert answer.headers["content-disposition"].endswith(' Auszug.html"')
