"""`./lucid page [--check]`: rebuild the auditor's page, or compare it with the committed one.

Exit codes: 0 written or up to date; 1 the committed page differs.
"""

import argparse
import sys

from tests.page.build import PAGE, build_page


def main() -> int:
    """Write or compare the page, and return the exit code."""
    parser = argparse.ArgumentParser(prog="lucid page", description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; exit 1 if it differs")
    check, made = parser.parse_args().check, build_page()
    differs = not PAGE.exists() or PAGE.read_text() != made
    if differs and not check:
        PAGE.write_text(made)
    print(
        f"{PAGE.name}: {len(made.encode())} bytes, {'as it was' if not differs else 'differs' if check else 'written'}"
    )
    return int(check and differs)


if __name__ == "__main__":
    sys.exit(main())
