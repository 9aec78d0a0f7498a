"""Where the manual is: built pages in a package or a checkout, or else a checkout's Markdown."""

from pathlib import Path
from typing import Final

CHECKOUT: Final = Path(__file__).parents[2]
BUILT: Final = (Path(__file__).parent / "html", CHECKOUT / "build" / "manual")
"""The directories of the built pages in a wheel, and in a checkout after `./lucid install` or `./lucid docs`."""


def built_manual() -> Path | None:
    """Return the directory of the built pages, if there are any."""
    return next((folder for folder in BUILT if (folder / "index.html").exists()), None)


def page_of(section: str) -> str:
    """Return the path of a section's built page below that directory, with its anchor."""
    return f"docs/{section.replace('.md', '.html', 1)}"


def file_url(section: str) -> str:
    """Return the address at which a browser on this machine shows a section without a server."""
    folder = built_manual()
    page, _, anchor = (f"docs/{section}" if folder is None else page_of(section)).partition("#")
    return ((folder or CHECKOUT) / page).as_uri() + (f"#{anchor}" if anchor else "")
