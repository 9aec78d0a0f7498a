"""Pages of a node that has more chunks, policies and sessions than fit on one screen."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Millis
from node.home.data_directory import Home
from node.web.pages.policies import policies
from node.web.session_pages.session import recorded_spans
from tests.node.web.test_playback import part, recorded, store_records
from tests.node.web.test_templates import render
from tests.pipeline.sessions import small
from tests.system.homes import typed_here

pytestmark = pytest.mark.component


def test_the_time_line_covers_all_chunks_in_few_spans() -> None:
    chunk = small().chunks[0]
    chunks = [replace(chunk, first=Millis(10 * at), last=Millis(10 * at + 9)) for at in range(3_000) if at // 100 != 7]
    assert recorded_spans(chunks, 30) == [{"first": 0, "last": 6_999}, {"first": 8_000, "last": 29_999}]


async def test_all_policies_are_listed_and_truncated_session_list_is_noted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    typed_here(tmp_path, "init", "--insecure-plaintext-keys")
    home = Home(tmp_path)
    home.policies.mkdir()
    for number in range(250):
        (home.policies / f"customer {number}.policy").write_text('[rights]\nmay = ["mouse"]\n')
    for name in "abc":
        await store_records(home, recorded(home, name, [part(0)], count=1))
    page = render("policies.html", **policies(home))
    assert (page.count("share --policy"), "Only the newest" in page) == (250, False)
    monkeypatch.setattr("node.web.pages.policies.SESSIONS_LISTED", 2)
    assert "Only the newest 2 sessions" in render("policies.html", **policies(home))
