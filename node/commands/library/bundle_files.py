"""Output that `verify`, `extract` and `export` share: progress lines, and warnings about pages and extensions."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.proofs.progress import StageProgress
from node.text.console import Console, Progress
from pipeline.proofs.released_pages import PageCheck

_EXTENSIONS: Final = {
    "a tar archive": ".tar",
    "an MP4 file": ".mp4 .m4a .m4v .mov",
    "JSON Lines text": ".jsonl .json .txt",
    "a ZIP file": ".zip",
    "other": ".html .htm .pdf .csv .gz .tgz .xz .zst .7z .webm .mkv .avi .gif .mp3 .wav .ogg .opus .flac",
}
"""Well-known file name extensions by format. The first is the one to suggest."""


@contextlib.contextmanager
def progress_lines(console: Console) -> Iterator[StageProgress]:
    """Yield a callback that shows the progress of an action's stages. The line is cleared at the end."""
    lines = dict[str, Progress]()

    def show(stage: str, done: int, total: int) -> None:
        if stage not in lines:
            lines[stage] = console.progress(stage)
        lines[stage].total = total
        lines[stage].update(done)

    try:
        yield show
    finally:
        for line in lines.values():
            line.end()


def page_lines(page: PageCheck, *, has_bundle: bool) -> Iterator[str]:
    """Yield what an auditor must know about the page that came with a bundle."""
    if page.is_released:
        yield f"The page {page.file!r} is genuine: its code is that of Lucid ({page.release})."
        if page.banner:
            yield f"  Someone added this text to it, which proves nothing: {page.banner!r}"
        return
    yield f"UNKNOWN PAGE: do not rely on what a browser shows for {page.file!r}."
    if page.status == "saved":
        yield "  It looks like a copy that a browser saved, which shows an old verdict and checks nothing."
        yield "  If it was saved after the passphrase was entered, it also holds decrypted text."
    else:
        yield "  It was edited, or comes from a version of Lucid that this one does not know."
    if has_bundle:
        yield "  To watch safely, run `lucid-node verify --write-page trusted.html`, open that, and choose this file."


def warn_if_misnamed(console: Console, name: str, written: str, advice: str = "") -> None:
    """Warn if a file's extension belongs to a format other than `written`, which is a key of `_EXTENSIONS`."""
    suffix = Path(name).suffix.lower()
    if any(suffix in extensions.split() for kind, extensions in _EXTENSIONS.items() if kind != written):
        advice = advice or f"rename it to end in {_EXTENSIONS[written].split()[0]}"
        console.warn(f"{name} is {written}, although its name ends in {suffix}: {advice}")
