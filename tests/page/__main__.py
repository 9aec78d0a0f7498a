"""`./lucid page [--check]`: rebuild the lists of rights, the auditor's page, the viewer and the web UI's tiles.js.

Exit codes: 0 written or up to date; 1 a committed page differs.
"""

import argparse
import sys
from pathlib import Path

from tests.page.build import PAGE, build_page
from tests.page.rights import RIGHT_LISTS
from tests.viewer.build import VIEWER, WEB_TILES, build_viewer, build_web_tiles


def update(page: Path, made: str, *, check: bool) -> bool:
    """Write a page unless `check` is set, and return whether the committed one differed."""
    differs = not page.exists() or page.read_text() != made
    if differs and not check:
        page.write_text(made)
    outcome = "as it was" if not differs else "differs" if check else "written"
    print(f"{page.name}: {len(made.encode())} bytes, {outcome}")
    return differs


def main() -> int:
    """Write or compare the pages, and return the exit code."""
    parser = argparse.ArgumentParser(prog="lucid page", description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; exit 1 if one differs")
    check = parser.parse_args().check
    builds = RIGHT_LISTS | {PAGE: build_page, VIEWER: build_viewer, WEB_TILES: build_web_tiles}
    differing = [update(page, build(), check=check) for page, build in builds.items()]
    return int(check and any(differing))


if __name__ == "__main__":
    sys.exit(main())
