"""Exhibits in the web UI of a real daemon."""

import re
from dataclasses import replace
from functools import partial

import pytest
import trio

from node import api
from tests.node.proofs import long_recordings
from tests.node.web.clients import PHRASE, csrf_of
from tests.pipeline.sessions import terms
from tests.system.homes import typed_here
from tests.system.standalone_node import daemon, signed_in, with_web_ui

pytestmark = pytest.mark.system


async def test_a_session_and_an_excerpt_download_as_exhibits(node_folder, tmp_path, monkeypatch):
    def terms_of_a_screen(*args, **options):  # the page offers no playable file of other data
        params = terms(*args, **options)
        return replace(params, opening=replace(params.opening, codec="H.264 in fragmented MP4"))

    monkeypatch.setattr(long_recordings, "terms", terms_of_a_screen)
    typed_here(node_folder / "owner", "init", "--insecure-plaintext-keys")
    home = with_web_ui(api.Home(node_folder / "owner"))
    record = partial(long_recordings.record_desktop, seconds=30, home=home, key_s=10, pause_s=(3, 5))
    session = f"/sessions/{(await trio.to_thread.run_sync(record)).opening.session.hex()}"
    sent = {"passphrase": PHRASE, "again": PHRASE, "exhibit": "1"}
    async with daemon(home, ""), signed_in(home, "operator") as client:
        form = await client.get(f"{session}/export")
        whole = await client.post(f"{session}/export", data=sent | {"csrf": csrf_of(form)})
        preview = await client.get(f"{session}/excerpt", params={"include": "0:10-end"})
        hidden = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', preview.text))
        part = await client.post(f"{session}/excerpt", data=hidden | sent)
        log = (await client.get("/log")).text
    assert "<bdi>the screen was locked</bdi>" in form.text
    assert log.count("As an exhibit, with the unencrypted video") == 2
    (tmp_path / "phrase").write_text(PHRASE)
    for page, answer in ((form, whole), (preview, part)):
        assert 'name="exhibit"' in page.text
        assert answer.headers["content-disposition"].endswith(' Exhibit.zip"')
        assert "The video and the activity are not encrypted" in page.text
        (tmp_path / "exhibit.zip").write_bytes(answer.content)
        request = api.VerifyRequest(tmp_path / "exhibit.zip", excerpt=True, passphrase_file=str(tmp_path / "phrase"))
        result = api.verify(request, api.Home(tmp_path / "none"))
        assert (result.ok, bool(result.exhibit.video_sha256), bool(result.excerpt)) == (True, True, answer is part)
