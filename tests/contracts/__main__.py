"""`./lucid contracts [--check]`: recompile the contracts, then write or check their artefacts and call costs.

Exit codes: 0 if the files were written or are up to date; 1 if a file differs or compilation fails.
"""

import argparse
import json
import sys
import tempfile
from pathlib import Path

from tests.contracts.compiler import ENERGY, GAS, GENESIS, ROOT, TRON, DoesNotCompile, compile_into
from tests.contracts.energy import energies
from tests.contracts.gas import measured


def main() -> int:
    """Compile into a temporary directory first, so that a compilation error changes no files."""
    parser = argparse.ArgumentParser(prog="lucid contracts", description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; exit 1 if anything differs")
    check = parser.parse_args().check
    wanted: dict[Path, str] = {}
    with tempfile.TemporaryDirectory(prefix="lucid-contracts-") as name:
        for target in (GENESIS, TRON):
            try:
                made = compile_into(Path(name) / target.name, target)
            except DoesNotCompile as error:
                print(error, file=sys.stderr)
                return 1
            wanted |= {target.built / file.name: file.read_text() for file in made}
    contracts = len(wanted)
    differ = _update_files(wanted, check)
    for old in {file for target in (GENESIS, TRON) for file in target.built.glob("*.json")} - wanted.keys():
        differ = True
        print(f"{'differs' if check else 'removed'}: {old.relative_to(ROOT)}")
        if not check:
            old.unlink()
    if check and differ:
        return 1
    costs = {GAS: measured(), ENERGY: energies()}
    differ |= _update_files({file: json.dumps(cost, indent=1) + "\n" for file, cost in costs.items()}, check)
    print(f"{contracts} contracts, {sum(map(len, costs.values()))} calls")
    return int(check and differ)


def _update_files(wanted: dict[Path, str], check: bool) -> bool:
    """Write the files that differ, or only list them if `check` is set. Return whether any differed."""
    differ = [file for file, text in sorted(wanted.items()) if not file.exists() or file.read_text() != text]
    for file in differ:
        if not check:
            file.parent.mkdir(exist_ok=True)
            file.write_text(wanted[file])
        print(f"{'differs' if check else 'written'}: {file.relative_to(ROOT)}")
    return bool(differ)


if __name__ == "__main__":
    sys.exit(main())
