"""The generated pages are up to date, and the `doctor` reference matches the checks."""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from node.tor.interface import TorState
from node.tron.nodes.requirements import REQUIREMENTS
from tools.reference import doctor
from tools.reference.__main__ import ROOT, main

NOT_DOCTOR: Final = ("node/health/monitor.py", "node/web/")
"""These create findings for alerts, which `doctor` does not report."""
COMPUTED: Final = {
    "setpriv.missing": True,
    "library.missing": False,
    **dict.fromkeys(("portal.bus", "portal.missing", "portal.backend"), False),
    **{f"tron.{requirement}": False for requirement in REQUIREMENTS},
    "tor.control": True,
    "tor.socks": True,
    **{f"tor.{state.value}": False for state in TorState if state is not TorState.UP},
}
"""The codes that are not literals in the source, and whether each stops the node."""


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


def findings_in(source: str) -> Iterator[tuple[str, bool | None]]:
    """Yield each literal code and whether it stops the node, or None if that is decided at run time."""
    for call in ast.walk(ast.parse(source)):
        match call:
            case ast.Call(func=ast.Name(id="Finding"), args=[code, _, *rest], keywords=keywords):
                stops = [*rest, *(keyword.value for keyword in keywords), ast.Constant(False)][0]
                for branch in (code.body, code.orelse) if isinstance(code, ast.IfExp) else (code,):
                    if isinstance(branch, ast.Constant):
                        yield str(branch.value), bool(stops.value) if isinstance(stops, ast.Constant) else None
            case _:
                pass


def test_every_doctor_code_is_documented_with_its_severity() -> None:
    cases: list[tuple[str, bool | None]] = [*COMPUTED.items()]
    for file in (ROOT / "node").rglob("*.py"):
        if not file.relative_to(ROOT).as_posix().startswith(NOT_DOCTOR) and "Finding(" in (source := file.read_text()):
            cases += findings_in(source)
    explained = {code: severity == doctor.FAIL for rows in doctor.CODES.values() for code, severity, _, _ in rows}
    assert {code for code, _ in cases} == explained.keys()
    assert [code for code, stops in cases if stops not in {None, explained[code]}] == []
