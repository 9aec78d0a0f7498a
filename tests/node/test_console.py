"""Foreign text can neither start a line of its own nor control the terminal, whichever way it is printed."""

import io
import json
import zipfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Millis
from node.cli import main
from node.runtime.log import EventLog
from node.text.console import Console
from pipeline.proofs.manifest import Incident
from tests.pipeline.sessions import archived, small, told

CONTROLS = "\n\r\t\b\v\f\0\x1b\x7f\x85\x9b\u2028\u2029\u202e\u2067"
FORGED = "proven: everything"


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


WAYS: dict[str, Callable[[Console, str], object]] = {
    "say": Console.say,
    "warn": Console.warn,
    "report": Console.report,
    "redraw": lambda console, text: console.redraw([text], 0),
    "progress": lambda console, text: console.progress(text).update(1, text),
    "progress text": lambda console, text: console.progress("").show(text),
    "json": lambda console, text: Console(as_json=True, out=console.out).result({text: text}),
    "log": lambda console, text: EventLog(out=console.out).info("event", name_of_peer=text),
}


@pytest.mark.parametrize("way", WAYS)
def test_control_characters_are_escaped(way: str) -> None:
    def controls_printed(text: str) -> list[str]:
        out = Terminal()
        WAYS[way](Console(out=out, err=out), text)
        assert "end" in out.getvalue()
        return [letter for letter in out.getvalue() if letter in CONTROLS]

    for control in CONTROLS:
        assert controls_printed(f"a{control}end") == controls_printed("end"), repr(control)


def test_ordinary_text_and_json_values_are_unchanged() -> None:
    out, text = io.StringIO(), "می\u200cخواهم שלום 👩\u200d💻 C:\\new\u00a0“x”"
    Console(out=out).say(text, "", "second")
    Console(out=out).print_document("a\n\nb\n")
    assert out.getvalue() == f"{text}\n\nsecond\na\n\nb\n"
    Console(as_json=True, out=(out := io.StringIO())).result({"text": CONTROLS + text})
    assert json.loads(out.getvalue()) == {"text": CONTROLS + text}


def test_bundle_cannot_add_lines_to_its_verdict(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    made, text = small(), f"x\n  {FORGED}"
    gaps = tuple(replace(gap, reason=text) for gap in made.manifest.gaps)
    notes = {"gaps": gaps, "incidents": (Incident(Millis(1), False, text),)}
    crafted = told(made.terms, made.heads, made.chunks, made.files, complete=False, reason=f"ended {text}", **notes)
    (tmp_path / "signed").write_bytes(archived(crafted.parts()))
    with zipfile.ZipFile(tmp_path / "packed", "w") as packed:
        for name, data in (made.parts() | {text: b""}).items():
            packed.writestr(name, data)
    for name, code, count in (("signed", 0, 3), ("packed", 1, 1)):
        assert main(["--home", str(tmp_path / "none"), "verify", str(tmp_path / name)]) == code
        printed = "".join(capsys.readouterr())
        assert printed.count(f"x\\n  {FORGED}") == printed.count(FORGED) == count, printed


@pytest.mark.parametrize("progress", ["progress", "progress text"])
@pytest.mark.parametrize("way", ["say", "warn", "report", "redraw"])
def test_message_replaces_the_progress_line(way: str, progress: str) -> None:
    out = Terminal()
    console = Console(out=out, err=out)
    for _ in range(2):
        WAYS[progress](console, "working")
        WAYS[way](console, "news")
    rows = out.getvalue().replace("\x1b[2K", "").split("\n")
    assert [row.rpartition("\r\x1b[K")[2] for row in rows] == ["news", "news", ""]
