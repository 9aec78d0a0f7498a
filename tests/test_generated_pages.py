"""The generated pages are up to date."""

from pathlib import Path

import pytest

from tools.reference.__main__ import main


def test_generated_pages_are_up_to_date(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--check"]) == 0, capsys.readouterr().out


def test_missing_or_edited_page_is_reported_and_rewritten(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--check"], tmp_path) == 1
    assert list(tmp_path.iterdir()) == []
    assert main([], tmp_path) == 0
    assert {"commands.md", "configuration.md", "doctor.md"} <= {
        file.name for file in (tmp_path / "docs/reference").iterdir()
    }
    (tmp_path / "docs/reference/doctor.md").write_text("edited")
    capsys.readouterr()
    assert main(["--check"], tmp_path) == 1
    assert capsys.readouterr().out == "docs/reference/doctor.md is out of date: run `./lucid docs`\n"
