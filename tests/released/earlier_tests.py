"""Runs a release's own command-line and API tests against HEAD: `python -m tests.released.earlier_tests COMMIT`.

They are scripts written against that release, so they notice changes of behaviour that no list of names can. Many also
use internal names or compare sentences, which may change. Each failure must therefore be fixed, or explained in
differences/COMMIT.txt. The exit code is 1 if one is not. differences/COMMIT.sed can adapt the tests to internal names
that have changed, so that they reach their assertions.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from fnmatch import fnmatchcase
from pathlib import Path

from tests.costs import ROOT

FOLDER = ROOT / ".run/earlier-tests"
DIFFERENCES = Path(__file__).parent / "differences"
FROM_RELEASE = ("tests", "docs", "README.md")
"""The manual is among them, because its commands are run too."""
USES_INTERFACE = re.compile(
    r"node\.cli\b|netsim\.cli\b|command_line|import .*\btyped\b|tests\.system\.(homes|programs)"
    r"|node\.api\b|from node import .*\bapi\b|/api/v1"
)
CHANGES_ENVIRONMENT = {"tests/system/test_launcher.py"}
FAILURE = re.compile(r"^(?:FAILED|ERROR) (tests/.*?)(?: - .*)?$", re.MULTILINE)


def extract(commit, *paths):
    archive = subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", FOLDER], input=archive, check=True)


def assemble(release):
    """Create a tree with the product of HEAD, and the tests and the manual of a release."""
    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    extract("HEAD", ".", *(f":!{path}" for path in FROM_RELEASE))
    extract(release, *FROM_RELEASE)
    (FOLDER / ".venv").symlink_to(ROOT / ".venv")
    (FOLDER / ".run").mkdir()
    (FOLDER / ".run/mongodb").symlink_to(ROOT / ".run/mongodb")
    if (renames := DIFFERENCES / f"{release}.sed").exists():
        subprocess.run(["sed", "-E", "-i", "-f", renames, *FOLDER.glob("tests/**/*.py")], check=True)


def interface_tests():
    """Return the seconds that each file of command-line or API tests takes. The table omits the long tests."""
    seconds = Counter()
    for line in (FOLDER / "tests/costs.tsv").read_text().splitlines()[1:]:
        taken, _, name = line.split("\t")[:3]
        seconds[name.partition("::")[0]] += float(taken)
    return {
        file: taken
        for file, taken in seconds.most_common()
        if file not in CHANGES_ENVIRONMENT and (FOLDER / file).exists()
        if USES_INTERFACE.search((FOLDER / file).read_text())
    }


def run_tests(seconds, processes):
    """Run the files in several processes, and return the IDs of the tests that did not pass."""
    shares = [[] for _ in range(min(processes, len(seconds)))]
    for file in seconds:
        min(shares, key=lambda share: sum(map(seconds.get, share))).append(file)
    pytest = [sys.executable, "-m", "pytest", "-q", "-rfE", "--tb=short", "--continue-on-collection-errors"]
    running = {}
    for number, share in enumerate(shares):
        log = FOLDER / f"{number}.log"
        with log.open("w") as output:
            running[log] = subprocess.Popen(
                [*pytest, "-m", "not long", *share],
                cwd=FOLDER,
                env=os.environ | {"PYTHONPATH": str(FOLDER)},
                stdout=output,
                stderr=subprocess.STDOUT,
            )
    print(f"Running {len(seconds)} files. The output is in {FOLDER}/*.log.", flush=True)
    broken = [str(log) for log, process in running.items() if process.wait() not in {0, 1}]
    if broken:
        sys.exit(f"pytest could not run the tests: see {', '.join(broken)}")
    return sorted({test for log in running for test in FAILURE.findall(log.read_text())})


def unexplained(failed, differences):
    """Return the tests that no line of the differences names. `*` is a wildcard, and `#` starts an explanation."""
    patterns = [line.replace("[", "[[]") for line in differences.splitlines() if line and not line.startswith("#")]
    return [test for test in failed if not any(fnmatchcase(test, pattern) for pattern in patterns)]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", metavar="COMMIT")
    parser.add_argument("files", metavar="FILE", nargs="*", help="run only these files of the release")
    parser.add_argument("--processes", type=int, default=2 * (os.cpu_count() or 1))
    args = parser.parse_args()
    assemble(args.release)
    failed = run_tests(dict.fromkeys(args.files, 1.0) or interface_tests(), args.processes)
    differences = DIFFERENCES / f"{args.release}.txt"
    left = unexplained(failed, differences.read_text() if differences.exists() else "")
    print(*left, f"{len(failed)} tests failed, of which {differences} does not explain {len(left)}.", sep="\n")
    return 1 if left else 0


if __name__ == "__main__":
    sys.exit(main())
