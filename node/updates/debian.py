"""The Debian package of a release, for installation with apt. It contains the same wheels as an automatic update.

See Debian policy 4.6, 12.1, 12.5 and 12.7, deb-control(5), dpkg-deb(1), and the Lintian User's Manual 2.4.
"""

import gzip
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from email.utils import formatdate
from importlib.metadata import Distribution, distributions
from pathlib import Path
from typing import Final

from node.appliance.desktop_entry import install_entry
from node.appliance.release_info import platform_of
from node.appliance.venv import make_environment, reuse_bytecode
from node.exits import UnavailableError, UsageError
from node.home.data_directory import debian_maintainer
from node.updates import build
from pipeline import durable
from pipeline.system_packages import packages_with_need

FOLDER: Final = Path("/usr/lib/lucid-node")
PYTHONS: Final = ("3.11", "3.12", "3.13", "3.14")
"""The versions in Debian 12, Ubuntu 24.04, Debian 13 and Ubuntu 26.04."""
ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
MAINTAINER: Final = "Lucid packager <lucid-node@example.org>"
"""The package needs a maintainer's address. DEBFULLNAME and DEBEMAIL, as for Debian's own tools, give a real one."""
_CONTROL: Final = """\
Package: lucid-node
Version: {version}
Architecture: {architecture}
Maintainer: {maintainer}
Installed-Size: {size}
Depends: python{python}, libc6 (>= 2.36), libstdc++6, {required}
Recommends: {recommended}
Suggests: {suggested}
Section: net
Priority: optional
Description: peer-to-peer remote desktop with verifiable recordings
 Lucid shares desktops over Tor and records every session. The recordings are
 encrypted, and anyone can verify that they have not been changed.
"""
# Debian starts tor's service when it installs the package, but Lucid runs its own tor, and only when it needs one. If
# tor arrives with this package, its service is masked until tor is configured, and then disabled.
_FIRST: Final = """\
#!/bin/sh
set -e
if [ "$1" = install ] && [ "$(dpkg-query -W -f '${{db:Status-Status}}' tor 2>/dev/null)" != installed ]; then
    touch /run/lucid-node-brings-tor
    [ ! -d /run/systemd/system ] || ln -sf /dev/null /run/systemd/system/tor.service
fi
"""
_AFTER: Final = """\
#!/bin/sh
set -e
if [ "$1" = configure ]; then
    if [ -e /run/lucid-node-brings-tor ]; then
        rm -f /run/systemd/system/tor.service /run/lucid-node-brings-tor
        [ ! -e /etc/init.d/tor ] || update-rc.d tor disable >/dev/null 2>&1 || true
        deb-systemd-helper disable tor.service || true
        [ -d /run/systemd/system ] || invoke-rc.d tor stop >/dev/null 2>&1 || true
    fi
    python{python} -I -m compileall -q -j0 -x '/(tests|SelfTest)/' {place}/lib >/dev/null || true
    if [ -d /run/systemd/system ]; then
        systemctl --system daemon-reload || true
        if grep -qsF {place}/ /etc/systemd/system/lucid-node.service /etc/systemd/system/lucid-access.service; then
            {place}/bin/python -P -m node.access.desktops.unit_upgrade || true
        fi
        for unit in lucid-node.service lucid-access.service; do
            [ ! -e "/etc/systemd/system/$unit" ] || systemctl try-restart "$unit" || true
        done
    fi
    [ -z "$2" ] || echo 'If you started Lucid yourself, restart it with `lucid-node quit` and `lucid-node open`.'
fi
"""
_BEFORE: Final = """\
#!/bin/sh
set -e
if [ "$1" = remove ] && grep -qsF {place}/ /etc/systemd/system/lucid-node.service; then
    {place}/bin/lucid-node service uninstall
fi
if [ "$1" = remove ] && grep -qsF {place}/ /etc/systemd/system/lucid-access.service; then
    {place}/bin/lucid-node access uninstall
fi
find {place} -name __pycache__ -type d -prune -exec rm -rf {{}} +
"""
_COPYRIGHT: Final = """\
Copyright 2026 The Lucid authors

Lucid is licensed under the Apache License, Version 2.0, which is in
/usr/share/common-licenses/Apache-2.0.

This package also contains the Python packages below, unchanged as their
authors publish them on PyPI, where their source code is. Their notices are
in the *.dist-info directories below /usr/lib/lucid-node/lib. The package av
includes FFmpeg with x264 and x265, which are under the GNU General Public
License; see /usr/share/common-licenses/GPL-2 and GPL-3.

"""
_CAUSED_BY_WHEELS: Final = (
    "custom-library-search-path",
    "embedded-library",
    "library-not-linked-against-libc",
    "unstripped-binary-or-object",
)
_LICENCE_CHARACTERS: Final = 60
"""A longer licence field is the licence's text, not its name."""


def local_python() -> str:
    """Return the version of Python, such as "3.11", for a package that can be installed on this machine.

    A package runs on the distribution's interpreter, whereas a checkout may use one from elsewhere.
    """
    running = f"3.{sys.version_info.minor}"
    default = Path(os.path.realpath("/usr/bin/python3")).name.removeprefix("python")
    return default if default in PYTHONS and not Path(f"/usr/bin/python{running}").exists() else running


def dependency_wheels(checkout: Path, python: str, machine: str) -> list[Path]:
    """Return the pinned wheels of a package, which the checkout downloads once. Raises UnavailableError."""
    kept = build.wheel_cache(checkout) / platform_of(python, machine)
    return build.wheelhouse(checkout / "requirements.lock", python, machine, kept)


def built(checkout: Path, python: str, machine: str, into: Path, man_pages: Mapping[str, str] | None = None) -> Path:
    """Build the package of a checkout from its pinned wheels. Raise UnavailableError or UsageError on failure."""
    version = build.version_of(checkout)
    own = build.own_wheel(checkout, build.wheel_cache(checkout))
    wheels = dependency_wheels(checkout, python, machine)
    return package(version, python, machine, [own, *wheels], into, man_pages=man_pages)


def package(
    version: str,
    python: str,
    machine: str,
    wheels: Sequence[Path],
    into: Path,
    compiled: Path | None = None,
    *,
    man_pages: Mapping[str, str] | None = None,
) -> Path:
    """Write lucid-node_VERSION+pyPYTHON_ARCHITECTURE.deb. Raise UnavailableError or UsageError on failure.

    `compiled` supplies existing bytecode. It contains local paths, so use it only for a package that stays on this
    machine. `man_pages` is the roff source of the section 1 pages, by file name.
    """
    if shutil.which("dpkg-deb") is None:
        raise UnavailableError("dpkg-deb is not installed: build Debian packages on Debian or Ubuntu")
    architecture = ARCHITECTURES[machine]
    into.mkdir(parents=True, exist_ok=True)
    version = f"{version}+py{python}"  # the wheels are specific to one Python version
    target = into / f"lucid-node_{version}_{architecture}.deb"
    with tempfile.TemporaryDirectory(dir=into, prefix=".deb-") as name:
        root = Path(name) / "root"
        prefix = root / FOLDER.relative_to("/")
        prefix.mkdir(parents=True)
        root.chmod(0o755)
        make_environment(prefix, FOLDER, Path(f"/usr/bin/python{python}"), python, wheels)
        if compiled is not None:
            reuse_bytecode(compiled, prefix / "lib")
        programs = root / "usr/bin"
        about = root / "DEBIAN"
        programs.mkdir()
        about.mkdir()
        for program in ("lucid-node", "lucid-netsim"):
            (programs / program).symlink_to(f"../lib/lucid-node/bin/{program}")
        maintainer = debian_maintainer() or MAINTAINER
        _add_documents(root, prefix, version, maintainer, man_pages or {})
        install_entry(root / "usr/share", ["lucid-node"])
        size = sum(file.lstat().st_size for file in (root / "usr").rglob("*")) // 1024
        words = {"version": version, "architecture": architecture, "size": size, "python": python, "place": FOLDER}
        # A package must not depend on an essential one such as util-linux.
        for need in ("required", "recommended", "suggested"):
            words[need] = ", ".join(each.debian for each in packages_with_need(need) if each.debian != "util-linux")
        (about / "control").write_text(_CONTROL.format_map(words | {"maintainer": maintainer}), encoding="utf-8")
        _set_modes(root)
        for script, text in (("preinst", _FIRST), ("postinst", _AFTER), ("prerm", _BEFORE)):
            (about / script).write_text(text.format_map(words), encoding="utf-8")
            (about / script).chmod(0o755)
        staged = Path(name) / target.name
        # xz would take minutes and save little, and Debian's policy does not allow zstd.
        command = ["dpkg-deb", "--root-owner-group", "-Zgzip", "-z4", "--build", str(root), str(staged)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise UnavailableError(f"dpkg-deb could not build {target.name}: {' '.join(done.stderr.split())}")
        durable.sync(staged)
        durable.rename(staged, target)
    return target


def _add_documents(root: Path, environment: Path, version: str, maintainer: str, man_pages: Mapping[str, str]) -> None:
    """Write the man pages, changelogs and notices, and link the manual. `environment` has the bundled wheels."""
    bundled = distributions(path=[str(folder) for folder in environment.glob("lib/*/site-packages")])
    licences = sorted(f"{each.name} {each.version}: {_licence(each)}\n" for each in bundled)
    changelog = (
        f"lucid-node ({version}) unstable; urgency=medium\n\n"
        "  * See NEWS.gz for the changes, and html/ for the manual.\n\n"
        f" -- {maintainer}  {formatdate(localtime=True)}\n"
    )
    overrides = "".join(f"lucid-node: {tag} *usr/lib/lucid-node/lib/*\n" for tag in _CAUSED_BY_WHEELS)
    documents = {
        "doc/lucid-node/copyright": _COPYRIGHT + "".join(licences),
        "doc/lucid-node/changelog.gz": changelog,
        "lintian/overrides/lucid-node": f"# The wheels are bundled unchanged, as their hashes are pinned.\n{overrides}",
        **{f"man/man1/{name}.gz": text for name, text in man_pages.items()},
    }
    for manual in environment.glob("lib/*/site-packages/node/manual"):
        documents["doc/lucid-node/NEWS.gz"] = (manual / "CHANGELOG.md").read_text(encoding="utf-8")
        (folder := root / "usr/share/doc/lucid-node").mkdir(parents=True, exist_ok=True)
        (folder / "html").symlink_to(os.path.relpath(manual / "html", folder))
    for name, text in documents.items():
        file = root / "usr/share" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        # Debian policy asks for maximum compression, and for no timestamp.
        file.write_bytes(gzip.compress(text.encode(), mtime=0) if name.endswith(".gz") else text.encode())


def _licence(package: Distribution) -> str:
    """Return the name of a package's licence, from whichever field of its metadata has one."""
    fields = package.metadata
    classified = [text.rpartition(" :: ")[2] for text in fields.get_all("Classifier", []) if text.startswith("License")]
    names = (*fields.get_all("License-Expression", []), *classified, *fields.get_all("License", []))
    return next((name for name in names if 0 < len(name) <= _LICENCE_CHARACTERS), "see its notices")


def _set_modes(root: Path) -> None:
    """Make the files readable by all and writable by root only, whatever the umask of the build is."""
    for path in root.rglob("*"):
        if not path.is_symlink():
            path.chmod(0o755 if path.is_dir() or path.stat().st_mode & 0o100 else 0o644)


def control_fields(name: str) -> dict[str, str]:
    """Return a Debian package's control fields. Raise UsageError if it is not lucid-node."""
    if shutil.which("dpkg-deb") is None:
        raise UnavailableError(
            "dpkg-deb is needed to read the package but is not installed: run this on Debian or Ubuntu"
        )
    command = ["dpkg-deb", "-f", name, "Package", "Version", "Architecture"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    fields = dict(row.partition(": ")[::2] for row in done.stdout.splitlines())
    if done.returncode or fields.get("Package") != "lucid-node":
        raise UsageError(f"{name} is not a Debian package of lucid-node: `./lucid package` builds one")
    return fields
