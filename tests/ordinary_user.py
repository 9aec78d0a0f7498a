"""Runs `./lucid test` as a newcomer does: without root, and with only the programs that every Debian has.

Root's checkout and environment may be unreadable for others, so the user gets a copy of the source and installs afresh.
"""

import os
import pwd
import shutil
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.costs import ROOT

USER = "nobody"
DISTRIBUTION_PYTHON = "/usr/bin/python3"
"""The Debian package runs on this one, so it is tested too where .venv has a newer one."""
PROGRAMS = """
awk basename bash cat chmod chown cmp cp cut date dd diff dirname dpkg dpkg-deb dpkg-query du echo env false find flock
getconf getent git grep gzip head id install ionice ln ls mkdir mktemp mv nice openssl printf prlimit readlink rm
rmdir sed setpriv setsid sh sha256sum sleep sort stat sync tail tar tee test timeout touch tr true uname wc xargs
""".split()  # noqa: SIM905
"""What a minimal Debian with git and Python has. `unshare` is left out, because namespaces may be forbidden."""
_PERSONAL = ("XDG_", "SUDO_", "LUCID_PYTHON", "DISPLAY", "WAYLAND_DISPLAY", "XAUTHORITY", "TMPDIR", "PIP_CACHE_DIR")


def link_programs(directory):
    """Create a directory with only the basic programs, and return it."""
    directory.mkdir()
    for name in PROGRAMS:
        if program := shutil.which(name, path=os.defpath):
            (directory / name).symlink_to(program)
    return directory


def copy_source(target):
    """Copy the checkout with its uncommitted changes into a new repository, without the files that git ignores."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(listing, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, target / name)
    identity = ["-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
    for words in (["init", "-q"], ["add", "."], ["commit", "-q", "--no-verify", "-m", "Copy the source"]):
        subprocess.run(["git", *identity, "-c", "gc.auto=0", *words], cwd=target, check=True, capture_output=True)


@contextmanager
def ordinary_user(environment):
    """Yield the arguments for `subprocess` that run a command in such a user's checkout."""
    with tempfile.TemporaryDirectory(prefix="lucid-user-", dir="/var/tmp") as name:
        home = Path(name)
        variables = {name: value for name, value in environment.items() if not name.startswith(_PERSONAL)}
        variables["PATH"] = str(link_programs(home / "bin"))
        if os.geteuid() != 0:
            yield {"cwd": ROOT, "env": variables}
            return
        account = pwd.getpwnam(USER)
        copy_source(home / "lucid")
        subprocess.run(["chown", "-hR", f"{account.pw_uid}:{account.pw_gid}", home], check=True)
        if os.path.exists(DISTRIBUTION_PYTHON):  # ./lucid setup test has installed its venv module
            variables["LUCID_PYTHON"] = DISTRIBUTION_PYTHON
        variables |= {"HOME": name, "USER": USER, "LOGNAME": USER}
        yield {
            "cwd": home / "lucid",
            "env": variables,
            "user": account.pw_uid,
            "group": account.pw_gid,
            "extra_groups": [],
        }
