"""The committed viewer is what its sources build, and is one small file."""

import re

import pytest

from tests.viewer.build import VIEWER, WEB_TILES, build_viewer, build_web_tiles

pytestmark = pytest.mark.component


def test_committed_viewer_is_current() -> None:
    is_current = VIEWER.read_text() == build_viewer()
    assert is_current, "run ./lucid page"


def test_committed_script_of_the_web_ui_is_current() -> None:
    is_current = WEB_TILES.read_text() == build_web_tiles()
    assert is_current, "run ./lucid page"


def test_viewer_is_one_request_of_at_most_400_kb() -> None:
    markup = re.sub(r"<script.*?</script>", "", VIEWER.read_text(), flags=re.DOTALL)
    assert re.findall(r'\b(?:src|href)="([^"]*)"', markup) == ["data:,"]
    assert "url(" not in markup
    assert VIEWER.stat().st_size <= 400_000
