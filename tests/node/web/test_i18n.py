"""Translations fit their texts, and numbers and times follow the reader's locale."""

import re
import string
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from babel.messages.catalog import Catalog
from hypothesis import given
from hypothesis import strategies as st

from node.web.pages import i18n
from node.web.pages.i18n import CATALOGUES, LANGUAGES, Localizer, commands
from node.web.rendering import HERE
from tools import catalogues


@pytest.fixture(autouse=True)
def _utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with monkeypatch.context() as changed:
        changed.setenv("TZ", "UTC")
        time.tzset()
        yield
    time.tzset()


def placeholders(text: str) -> set[str | None]:
    return {name for _, name, _, _ in string.Formatter().parse(text)} - {None}


def translations(catalogue):
    """Yield each English text with each of its translated forms, which are empty if it has none yet."""
    for message in catalogue:
        if message.pluralizable:
            yield from ((message.id[-1], form) for form in message.string)
        elif message.id:
            yield message.id, message.string


@pytest.mark.parametrize("language", sorted(LANGUAGES - {"en"}))
def test_a_translation_has_the_placeholders_of_its_text(language: str) -> None:
    pairs = [(english, translated) for english, translated in translations(catalogues.updated(language)) if translated]
    assert len(pairs) > 400
    assert [english for english, translated in pairs if placeholders(translated) != placeholders(english)] == []


@pytest.mark.long
@pytest.mark.parametrize("language", sorted(LANGUAGES - {"en"}))
def test_a_release_translates_every_text(language: str) -> None:
    """This is quick, but in the tier that a release runs, so that a contributor needs no other language."""
    catalogue = catalogues.updated(language)
    stored = (CATALOGUES / f"{language}.po").read_bytes()
    assert catalogues.encode(catalogue) == stored, "run `python -m tools.catalogues`"
    assert [english for english, translated in translations(catalogue) if not translated] == []


def test_a_text_without_a_translation_is_shown_in_english(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    catalogue = Catalog("de")
    catalogue.add("Listed {name}")
    catalogue.add(("{count} disk", "{count} disks"), ("", ""))
    (tmp_path / "de.po").write_bytes(catalogues.encode(catalogue))
    monkeypatch.setattr(i18n, "CATALOGUES", tmp_path)
    monkeypatch.setattr(i18n, "_translations", i18n._translations.__wrapped__)
    german = Localizer("de")
    assert german.gettext("Listed {name}", name=1) == "Listed 1"
    assert german.gettext("Not listed") == "Not listed"
    assert german.ngettext("{count} disk", "{count} disks", 2) == "2 disks"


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
def test_formatting_follows_the_locale(
    accepted: str, number: str, size: str, coins: str, at: str | None, text: str
) -> None:
    w = Localizer(accepted)
    assert (w.number(1_234_567), w.size(12_345_678), w.coins(1_234_567_890, 6)) == (number, size, coins)
    assert at in (None, w.time(1_798_031_258_000))
    assert w.gettext("Sessions") == text


@given(st.text(max_size=200))
def test_any_accept_language_header_is_tolerated(accepted: str) -> None:
    assert Localizer(accepted).language in LANGUAGES


def test_only_commands_are_marked_up_and_everything_is_escaped() -> None:
    assert commands("a `b <i>` <img src=x>") == "a <code>b &lt;i&gt;</code> &lt;img src=x&gt;"
    assert commands("one ` alone") == "one ` alone"


def test_templates_have_no_inline_scripts_or_styles() -> None:
    for file in Path(HERE, "pages", "templates").iterdir():
        assert not re.search(
            r"<script(?! src=./(static|player)/)|<style|\sstyle=|\son\w+=|javascript:", file.read_text()
        ), file.name


def test_plural_forms_follow_the_language() -> None:
    forms = ("Due to {count} account", "Due to {count} accounts")
    shown = [Localizer(language).ngettext(*forms, count) for language in ("en", "de") for count in (1, 1000)]
    assert shown == ["Due to 1 account", "Due to 1,000 accounts", "Fällig an 1 Konto", "Fällig an 1.000 Konten"]
