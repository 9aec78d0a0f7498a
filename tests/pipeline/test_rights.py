"""The rights' stored names, and the lists that are generated from them."""

from pipeline.proofs.rights import Right, known_rights
from tests.page.rights import RIGHT_LISTS


def test_generated_lists_are_current() -> None:
    for file, build in RIGHT_LISTS.items():
        assert file.read_text() == build(), "run `./lucid page`"


def test_stored_names_are_read_in_order_and_unknown_ones_are_left_out() -> None:
    stored = ["sound", "download", "upload", "printer", "copy", "paste", "mouse", "keyboard"]
    assert known_rights(stored) == tuple(Right)
    assert [*map(str, Right)] == ["keyboard", "mouse", "paste", "copy", "upload", "download", "sound"]
