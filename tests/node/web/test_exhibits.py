"""Exhibits in the web UI."""

import re
from dataclasses import replace

import pytest

from node import api
from node.proofs.bundles import prepare_bundle
from node.wallet.handover import passphrase_handover
from node.wallet.passphrases import unlock
from node.web.session_pages import exporting
from tests.node.proofs import long_recordings
from tests.node.web.clients import PHRASE, csrf_of, signed_in
from tests.node.web.served_recording import recorded
from tests.pipeline.sessions import terms

pytestmark = pytest.mark.component


async def test_a_session_and_an_excerpt_download_as_exhibits(tmp_path, monkeypatch):
    def hand_over(home, title, phrase):  # the test's daemon has no keys
        opening = prepare_bundle(home, title.session).records.opening
        return passphrase_handover(unlock(home, None), opening, phrase.encode())

    def terms_of_a_screen(*args, **options):  # the page offers no playable file of other data
        params = terms(*args, **options)
        return replace(params, opening=replace(params.opening, codec="H.264 in fragmented MP4"))

    monkeypatch.setattr(long_recordings, "terms", terms_of_a_screen)
    monkeypatch.setattr(exporting, "_handover", hand_over)
    sent = {"passphrase": PHRASE, "again": PHRASE, "exhibit": "1"}
    async with recorded(tmp_path, seconds=30, key_s=10, pause_s=(3, 5)) as (client, accounts, session):
        await signed_in(client, accounts)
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
        assert "The video and the activity are not encrypted" in page.text
        (tmp_path / "exhibit.zip").write_bytes(answer.content)
        request = api.VerifyRequest(tmp_path / "exhibit.zip", excerpt=True, passphrase_file=str(tmp_path / "phrase"))
        result = api.verify(request, api.Home(tmp_path / "none"))
        assert (result.ok, bool(result.exhibit.video_sha256), bool(result.excerpt)) == (True, True, answer is part)
