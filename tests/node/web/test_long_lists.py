"""Pages of a node that has more policies and sessions than fit on one screen."""

from pathlib import Path

import pytest

from node.home.data_directory import Home
from node.web.pages.policies import policies
from tests.node.web.long_playback import part, recorded, store_records
from tests.node.web.rendering import render
from tests.system.homes import typed_here

pytestmark = pytest.mark.component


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
