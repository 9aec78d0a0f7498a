"""Sanitising received file names: any input becomes one safe path component."""

from itertools import islice

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from node.sharing.files.filenames import NAME_BYTES_MAX, NAMELESS, clean, free_names


@given(st.text(alphabet=st.characters(), max_size=300) | st.text(alphabet="a./\\ \0\u202econ-ü€😀", max_size=300))
@example("😀" * 100 + ". .a")
def test_clean_name_is_one_bounded_component_and_idempotent(name: str) -> None:
    cleaned = clean(name)
    assert 0 < len(cleaned.encode()) <= NAME_BYTES_MAX
    assert not {*cleaned} & {*'/\\\0\n\r\t<>:"|?*\u202e'}
    assert not cleaned.startswith((".", " ", "-"))
    assert not cleaned.endswith((".", " "))
    assert clean(cleaned) == cleaned


@pytest.mark.parametrize(
    ("name", "cleaned"),
    [
        ("report.pdf", "report.pdf"),
        ("Übersicht 2. Quartal.ods", "Übersicht 2. Quartal.ods"),
        ("../../.bashrc", "bashrc"),
        ("C:\\Users\\me\\a.txt", "a.txt"),
        ("folder/", "folder"),
        ("a\0b.txt", "ab.txt"),
        ("invoice\u202efdp.exe", "invoicefdp.exe"),
        ("CON", "CON_"),
        ("con.txt", "con_.txt"),
        ("concert.txt", "concert.txt"),
        ("trailing. . ", "trailing"),
        ("-rf", "rf"),
        ("u\u0308ber", "über"),
        ("x" * 300 + ".tar", "x" * (NAME_BYTES_MAX - 4) + ".tar"),
        ("..", NAMELESS),
        ("", NAMELESS),
        ("\udcff", "_"),
    ],
)
def test_ordinary_and_hostile_names_are_cleaned(name: str, cleaned: str) -> None:
    assert clean(name) == cleaned


def test_name_in_use_gets_a_number() -> None:
    assert [*islice(free_names("a.txt"), 3)] == ["a.txt", "a (1).txt", "a (2).txt"]
    assert [*islice(free_names("README"), 2)] == ["README", "README (1)"]
