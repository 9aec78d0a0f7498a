"""The check that Tesseract and its languages are installed."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from node.alerts.findings import Finding
from node.exits import CommandError
from node.home.data_directory import Home

_PATIENCE_S: Final = 60


def ocr_problem(languages: str) -> str:
    """Return why text in these languages cannot be read and how to fix that, or an empty string. Blocks."""
    wanted = languages.split()
    if shutil.which("tesseract") is None:
        return f"tesseract is not installed: run `sudo apt-get install tesseract-ocr {_packages(wanted)}`"
    try:
        listed = subprocess.run(
            ["tesseract", "--list-langs"], capture_output=True, text=True, check=True, timeout=_PATIENCE_S
        )
    except (OSError, subprocess.SubprocessError):
        return "`tesseract --list-langs` fails: run `sudo apt-get install --reinstall tesseract-ocr`"
    if missing := [language for language in wanted if language not in listed.stdout.splitlines()]:
        return (
            f"tesseract has no data for {', '.join(missing)}: run `sudo apt-get install {_packages(missing)}`, "
            "or correct search.languages in the settings"
        )
    return ""


def _packages(languages: list[str]) -> str:
    return " ".join(f"tesseract-ocr-{language.replace('_', '-')}" for language in languages)


def check_ocr(home: Home) -> Iterator[Finding]:
    """Check that on-screen text can be read, if the search index is on."""
    with suppress(CommandError):  # reported by the check of the settings
        config = home.config()
        if config.search_index and (problem := ocr_problem(config.search_languages)):
            yield Finding("tesseract.missing", f"on-screen text is not indexed, because {problem}")
