"""A clone on a new Debian: an ordinary user's first commands work, and no package of a desktop is removed.

These tests download Debian's packages and the wheels, and need root for their chroot.
"""

import re
import shutil
from pathlib import Path

import pytest

from tests.costs import ROOT
from tests.ordinary_user import copy_source
from tests.system.debian import NEEDS_ROOT, Debian, run

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(3600), NEEDS_ROOT]

CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
IN_CLONE = f"cd /src; export LANG=C.UTF-8 SSL_CERT_FILE={CERTIFICATES} PIP_CERT={CERTIFICATES}"
ADVICE = (
    r"apt(?:-get)? install ((?:[a-z][\w.+-]+ ?)+)(?:`|$)",
    r"install_command\(f?['\"]([\w.+ -]+)",
    r"(?:not_installed|missing_program\()\([^,]+, ['\"]([\w.+ -]+)",
    r"^PACKAGES: Final = \"([\w.+ -]+)",
    r"apt=([a-z][\w.+-]+)",
)
"""The ways in which the manual, the messages and the tasks name packages."""


def with_clone(suite, root):
    debian = Debian(suite, root)
    copy_source(root / "src")
    debian.run("chown -R ann: /src")
    return debian


@pytest.fixture
def newcomer(tmp_path):
    """Debian 13 with git and Python. A chroot allows no user namespaces."""
    debian = with_clone("trixie", tmp_path / "root")
    debian.run("apt-get install -y --no-install-recommends git python3-venv ca-certificates")
    for setting in map(Path, (CERTIFICATES, "/etc/pip.conf", "/etc/hosts")):  # how this machine reaches the index
        if setting.exists():
            shutil.copy(setting, debian.root / setting.relative_to("/"))
    assert debian.run("for name in cc sudo tor Xvfb; do command -v $name || true; done") == ""
    return debian


def test_both_commands_of_the_readme_work_and_leave_the_home_directory_as_it_was(newcomer):
    before = newcomer.run("find ~", "ann")
    assert "playable video" in newcomer.run(f"{IN_CLONE}; ./lucid run", "ann")
    assert newcomer.run(f"{IN_CLONE}; ./lucid test", "ann").endswith(" passed, 0 failed, 0 skipped\n")
    assert newcomer.run("find ~", "ann") == before
    assert newcomer.run(f"{IN_CLONE}; git status --short", "ann") == ""


@pytest.mark.parametrize(
    "commands", ["pip install -q uv; uv sync; uv run pytest", "pip install -q -e '.[dev]'; pytest"], ids=["uv", "pip"]
)
def test_usual_tools_need_no_compiler(newcomer, commands):
    # uv would download the Python of .python-version from GitHub, and tests contact no outside host.
    tools = "python3 -m venv ~/tools; PATH=~/tools/bin:$PATH; export UV_PYTHON=python3 UV_PYTHON_DOWNLOADS=never"
    assert " passed" in newcomer.run(f"{IN_CLONE}; {tools}; {commands} -q tests/pipeline/test_seal.py", "ann")


def advised_packages():
    files = run("git", "ls-files", "lucid", "*.md", "*.py", ":!tests", cwd=ROOT).splitlines()
    text = "\n".join((ROOT / file).read_text() for file in files)
    advised = {name for pattern in ADVICE for names in re.findall(pattern, text, re.M) for name in names.split()}
    return advised | {*re.findall(r"^\w\S+", (ROOT / "pipeline/system_packages.txt").read_text(), re.M)}


def pretend_installed(debian, task):
    """Enter what apt would install for a task into dpkg's database, without downloading it."""
    plan = debian.run(f"apt-get -s install --install-recommends {task}")
    versions = dict(re.findall(r"^Inst (\S+) (?:\[\S+\] )?\((\S+)", plan, re.M))
    added = debian.run(f"apt-cache show {' '.join(map('='.join, versions.items()))}")
    added = re.sub(r"(?m)^(Filename|Size|MD5sum):.*\n", "", added)
    added = re.sub(r"(?m)^Package: .*", r"\g<0>\nStatus: install ok installed", added)
    status = debian.root / "var/lib/dpkg/status"
    entries = {entry.split()[1]: entry for entry in (status.read_text() + added).split("\n\n") if entry.strip()}
    status.write_text("\n\n".join(entries.values()) + "\n")


@pytest.mark.parametrize("desktop", ["gnome", "kde"])
@pytest.mark.parametrize("suite", ["bookworm", "trixie"])
def test_nothing_that_is_installed_or_advised_removes_a_package_of_a_desktop(suite, desktop, tmp_path):
    def removed_by(packages):
        return re.findall(r"^Remv (\S+)", debian.run(f"apt-get -s install {packages}"), re.M)

    debian = with_clone(suite, tmp_path / "root")
    pretend_installed(debian, f"task-{desktop}-desktop")
    assert removed_by("pulseaudio" if desktop == "gnome" else "chrony"), "a known conflict is detected"

    refusal = debian.run(f"{IN_CLONE}; ./lucid setup test long lint comparisons 2>&1 || true", "ann")
    assert removed_by(re.search(r"--no-install-recommends [^;']+", refusal)[0]) == []
    advised = advised_packages() & {*debian.run("apt-cache pkgnames").split()}  # some are for the other release
    assert {"xrdp", "tpm2-tools", "pipx", "tor", "restic"} <= advised
    assert removed_by(" ".join(sorted(advised))) == []
