"""Each text of the pages has a translation, and numbers and times are written as the reader's country does."""

import re
import string
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.web.pages.i18n import LANGUAGES, Wording, commands, texts
from node.web.rendering import HERE

SAID = re.compile(r'_\("([^"]*)"')
CHECKS = {"clock", "daemon", "disk", "home and settings", "key vault", "libraries", "permissions", "restore drill"}
CHECKS |= {"backup", "network", "records", "service", "updates"}
"""What findings are named by, which the overview translates as well."""


@pytest.fixture(autouse=True)
def _utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with monkeypatch.context() as changed:
        changed.setenv("TZ", "UTC")
        time.tzset()
        yield
    time.tzset()


def places(text: str) -> set[str | None]:
    return {name for _, name, _, _ in string.Formatter().parse(text)} - {None}


def test_every_text_has_its_translation_with_the_same_places_and_none_is_left_over() -> None:
    said = {text for file in HERE.glob("*/templates/*.html") for text in SAID.findall(file.read_text())}
    for language in LANGUAGES.keys() - {"en"}:
        table = texts(language)
        assert said | CHECKS == table.keys()
        assert all(places(english) == places(other) for english, other in table.items())


@pytest.mark.parametrize(
    ("accepted", "number", "size", "coins", "at", "text"),
    [
        ("", "1,234,567", "12.3\u00a0MB", "1,234.56", "Dec 23, 2026, 1:07:38\u202fPM", "Sessions"),
        ("en-GB,en;q=0.5", "1,234,567", "12.3\u00a0MB", "1,234.56", "23 Dec 2026, 13:07:38", "Sessions"),
        ("de-DE", "1.234.567", "12,3\u00a0MB", "1.234,56", "23.12.2026, 13:07:38", "Sitzungen"),
        ("de-CH", "1'234'567", "12.3\u00a0MB", "1'234.56", "23.12.2026, 13:07:38", "Sitzungen"),
        ("fr, xx-rubbish;q=z, de;q=0.4, en-US;q=0.3", "1.234.567", "12,3\u00a0MB", "1.234,56", None, "Sitzungen"),
    ],
)
def test_each_country_has_its_spelling(
    accepted: str, number: str, size: str, coins: str, at: str | None, text: str
) -> None:
    w = Wording(accepted)
    assert (w.number(1_234_567), w.size(12_345_678), w.coins(1_234_567_890, 6)) == (number, size, coins)
    assert at in (None, w.time(1_798_031_258_000))
    assert w.text("Sessions") == text


@given(st.text(max_size=200))
def test_no_header_is_an_error(accepted: str) -> None:
    assert Wording(accepted).language in LANGUAGES


def test_only_commands_stand_out_and_all_else_stays_text() -> None:
    assert commands("a `b <i>` <img src=x>") == "a <code>b &lt;i&gt;</code> &lt;img src=x&gt;"
    assert commands("one ` alone") == "one ` alone"


def test_no_page_brings_a_script_or_a_style_of_its_own() -> None:
    for file in Path(HERE, "pages", "templates").iterdir():
        assert not re.search(r"<script(?! src=./static/)|<style|\sstyle=|\son\w+=|javascript:", file.read_text()), (
            file.name
        )


def test_one_of_a_kind_is_called_so_in_each_language() -> None:
    text = "Due to {count} {count:account|accounts}"
    said = [Wording(language).text(text, count=count) for language in ("en", "de") for count in ("1", "1.000")]
    assert said == ["Due to 1 account", "Due to 1.000 accounts", "Fällig an 1 Konto", "Fällig an 1.000 Konten"]
