"""`./lucid test repeat`: which system tests have changed, and the load under which they are repeated."""

import argparse
import os
import subprocess
from contextlib import ExitStack, contextmanager

from tests.costs import ROOT
from tests.selection import SYSTEM


def parse_repetition(arguments):
    """Return the options, with the arguments for pytest in `selection`."""
    parser = argparse.ArgumentParser(prog="./lucid test repeat", add_help=False, allow_abbrev=False)
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--load", type=int, default=len(os.sched_getaffinity(0)))
    parser.add_argument("--since", default="HEAD")
    options, selection = parser.parse_known_args(arguments)
    if options.times < 1 or options.load < 0:
        parser.error("--times must be at least 1, and --load at least 0")
    try:
        options.selection = selection or changed_system_tests(ROOT, options.since)
    except subprocess.CalledProcessError:
        parser.error(f"git cannot compare with {options.since}: name a commit after --since")
    if not options.selection:
        parser.error(
            f"no system test has changed since {options.since}: name an earlier commit with --since, or a path"
        )
    return options


def changed_system_tests(root, since):
    """Return the files with system tests that are new or differ from a commit."""
    names = set()
    for listing in (["diff", "--name-only", "--diff-filter=d", since], ["ls-files", "--others", "--exclude-standard"]):
        names.update(subprocess.check_output(["git", *listing, "--", "*/test_*.py"], cwd=root, text=True).splitlines())
    return sorted(name for name in names if SYSTEM.may_have(name, (root / name).read_text()))


@contextmanager
def busy_processes(count):
    """Keep processes computing during the block. Each has its own session, because Linux shares the CPU by session."""
    command = ["setpriv", "--pdeathsig", "KILL", "sh", "-c", "while :; do :; done"]
    with ExitStack() as stack:
        for _ in range(count):
            stack.callback(stack.enter_context(subprocess.Popen(command, start_new_session=True)).kill)
        yield
