"""The `release` commands of publishers, each with their own key, and the `update` commands of nodes."""

import os
import subprocess
import sys
import tarfile
from argparse import ArgumentTypeError
from hashlib import sha256
from itertools import count
from pathlib import Path
from unittest.mock import patch

import pytest

from node.appliance import service
from node.appliance.installed_versions import Versions
from node.appliance.release_info import current_platform
from node.exits import UnavailableError, UsageError
from node.text.value_parsers import stages
from node.updates import build, publishing
from node.updates.tuf_client import ReleaseSource
from node.updates.tuf_repository import ReleaseRepository
from pipeline import durable
from tests.node.command_line import Typed
from tests.node.updates.publishers import Publishers, wheel

pytestmark = pytest.mark.component


@pytest.fixture
def pins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A lock file with one pin, whose wheel pip finds in a local directory."""
    index, lock = tmp_path / "index", tmp_path / "lock"
    index.mkdir()
    name, data = wheel("7.0")
    (index / name).write_bytes(data)
    lock.write_text(f"lucid-node==7.0 ; python_version > '3' \\\n    --hash=sha256:{build._digest(index / name)}\n")
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(index))
    return lock


def test_pinned_wheel_is_fetched_once_and_missing_wheel_is_reported(pins: Path, tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    (file,) = build.wheelhouse(pins, "3.11", "aarch64", kept)
    assert file.name == "lucid_node-7.0-py3-none-any.whl"
    for one in (tmp_path / "index").iterdir():
        one.unlink()
    assert build.wheelhouse(pins, "3.11", "aarch64", kept) == [file]
    file.write_bytes(b"changed")
    with pytest.raises(UnavailableError, match=r"no wheel of lucid-node==7\.0 for aarch64 and Python 3\.11"):
        build.wheelhouse(pins, "3.11", "aarch64", kept)


def test_interrupted_creation_of_a_repository_is_completed(tmp_path: Path) -> None:
    def cut_after(allowed: int):
        return patch.object(durable, "sync", side_effect=[*[None] * allowed, KeyboardInterrupt])

    for allowed in count():
        folder, keys = ReleaseRepository(tmp_path / f"releases-{allowed}"), tmp_path / f"keys-{allowed}"
        with cut_after(allowed), pytest.raises(KeyboardInterrupt):
            publishing.create_repository(folder, keys, None)
        if (folder.path / "metadata" / "timestamp.json").exists():
            break
        assert publishing.create_repository(folder, keys, None) == len([*keys.iterdir()])
        root = (folder.path / "metadata" / "1.root.json").read_bytes()
        assert ReleaseSource(str(folder.path), tmp_path / f"trusted-{allowed}", root, None).releases() == ()
    with pytest.raises(UsageError, match="already a release repository"):
        publishing.create_repository(folder, keys, None)
    with pytest.raises(UnavailableError, match="exists already"):
        publishing.create_repository(ReleaseRepository(tmp_path / "other"), keys, None)


def test_release_requires_two_publishers_and_the_online_key(
    typed: Typed, passphrase: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, keys = tmp_path / "releases", tmp_path / "keys"

    def release(*words: str | Path, by: tuple[str, ...] = ()) -> dict[str, object]:
        signing = [word for name in by for word in ("--key", keys / f"{name}.key")]
        code, result, said = typed("release", *words, *signing, "--passphrase-file", passphrase)
        assert code == 0, said
        return result

    assert release("begin", folder, "--keys", keys)["lacks"] == {}
    assert typed("release", "begin", folder, "--keys", keys, "--passphrase-file", passphrase)[0] == 2
    monkeypatch.setattr(build, "pins", lambda *_: {})
    monkeypatch.setattr(build, "own_wheel", lambda _, into: _write_wheel(into))
    spread = ("--platform", "aarch64", "--stages", "10 % 0h, 100% after 2 days")
    assert release("publish", folder, *spread, by=("targets-2", "online"))["lacks"] == {"targets": 1}
    assert release("sign", folder, by=("targets-1",))["lacks"] == {"timestamp": 1}
    assert release("sign", folder, by=("online",))["lacks"] == {}
    assert typed("release", "publish", folder)[0] == 2  # that version already exists
    result = release("show", folder)
    assert [one["version"] for one in result["releases"]] == [build.version_of(build.Path.cwd())]
    new = release("key", tmp_path / "new.key")["public"]
    old = result["keys"]["root"][0]
    assert release("replace-key", folder, old[:12], str(new), by=("root-2", "root-3"))["lacks"] == {}
    assert old not in release("show", folder)["keys"]["root"]
    assert release("renew", folder, by=("root-2", "root-3", "targets-1", "targets-3", "online"))["lacks"] == {}
    version = result["releases"][0]["version"]
    assert release("withdraw", folder, version, by=("targets-1", "targets-3", "online"))["releases"] == []
    assert typed("release", "sign", folder)[0] == 2


RELEASED_SOURCE = Path(__file__).parents[2] / "released" / "7bd35fb-source.tar.xz"
RELEASED_UPDATER = """
import sys
from pathlib import Path
from node.appliance.updates import fetching
assert Path(fetching.__file__).is_relative_to(Path.cwd())
source = fetching.ReleaseSource(sys.argv[1], Path("trusted"), Path(sys.argv[2]).read_bytes(), None)
for release in source.releases():
    print(release.version, *(file.name for file in source.wheels(release.wheelhouses[0].wheels)))
"""


def test_each_release_has_signed_pages_that_the_released_updater_ignores(
    typed: Typed, passphrase: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, keys, out = tmp_path / "releases", tmp_path / "keys", tmp_path / "viewer.html"
    root = folder / "metadata" / "1.root.json"
    unlock = ("--passphrase-file", passphrase)
    signed = (*unlock, *(f"--key={keys}/{name}.key" for name in ("targets-1", "targets-2", "online")))
    fetch = ("release", "viewer", folder, "--root", root, "--out", out)
    assert typed("release", "init", folder, "--keys", keys, *unlock)[0] == 0
    monkeypatch.setattr(build, "pins", lambda *_: {})
    for version in ("1.0", "1.1"):
        monkeypatch.setattr(build, "version_of", lambda _, version=version: version)
        monkeypatch.setattr(build, "own_wheel", lambda *_, version=version: _write_wheel(tmp_path, version))
        published = typed("release", "publish", folder, "--platform", "x86_64", *signed)[1]
    viewers = published["viewers"]
    for version, choice in (("1.1", ()), ("1.0", ("--release", "1.0"))):
        page = f"<!doctype html>viewer {version}".encode()
        assert typed(*fetch, *choice)[1]["sha256"] == sha256(page).hexdigest()
        assert Path(viewers[version]).name == f"{sha256(page).hexdigest()}.lucid-viewer-{version}.html"
        assert out.read_bytes() == page
        page, file = f"<!doctype html>auditor {version}".encode(), Path(published["auditor_pages"][version])
        assert (file.name, file.read_bytes()) == (f"{sha256(page).hexdigest()}.lucid-verify-{version}.html", page)
        code, file = f"# checker {version}".encode(), Path(published["checkers"][version])
        assert (file.name, file.read_bytes()) == (f"{sha256(code).hexdigest()}.lucid-check-{version}.py", code)
        out.unlink()

    with tarfile.open(RELEASED_SOURCE) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12's Python has none
        archive.extractall(tmp_path / "old")
    environment = {"PYTHONPATH": str(tmp_path / "old")}
    command = [sys.executable, "-c", RELEASED_UPDATER, folder, root]
    seen = subprocess.check_output(command, cwd=tmp_path / "old", env=environment, text=True)
    assert seen.splitlines() == [f"{version} {wheel(version)[0]}" for version in ("1.1", "1.0")]

    Path(viewers["1.1"]).write_bytes(b"<!doctype html>viewer 6.6")
    code, _, said = typed(*fetch)
    assert (code, "does not match its signed hash" in said, out.exists()) == (1, True, False)
    assert [*typed("release", "withdraw", folder, "1.1", *signed)[1]["viewers"]] == ["1.0"]
    assert typed(*fetch, "--release", "1.1")[0] == 3


def _write_wheel(into: Path, version: str = "1.0") -> Path:
    name, data = wheel(version)
    (into / name).write_bytes(data)
    return into / name


def test_one_command_makes_a_machine_follow_releases(
    typed: Typed, home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    by, into = Publishers(tmp_path), tmp_path / "opt"
    monkeypatch.setattr(service, "BOOTED", tmp_path / "no-systemd")
    monkeypatch.setattr(Versions, "ours", lambda: Versions(into))
    (tmp_path / "root.json").write_bytes(by.root)
    assert typed("update", "now")[0] == 2
    assert typed("update", "status")[1]["follows"] is None
    by.release("1.0")
    before = os.umask(0o077)  # root's umask on some systems
    try:
        code, result, _ = typed("update", "follow", by.folder.path, "--root", tmp_path / "root.json", "--into", into)
    finally:
        os.umask(before)
    assert (code, result["running"], result["is_newest"]) == (0, "1.0", True)
    seen = [into, into / "state", *(into / "versions").rglob("*")]
    assert all(file.stat().st_mode & 0o004 for file in seen)

    by.release("1.1", stages=[(0, 0)])
    assert typed("update", "check")[1]["newest"] == "1.1"
    assert typed("update", "run")[1]["running"] == "1.0"
    assert typed("update", "pin")[1]["pinned"] == "1.0"
    assert typed("update", "unpin")[1]["pinned"] is None
    assert typed("update", "now")[1]["running"] == "1.1"
    by.release("1.2", starts=False)
    code, result, _ = typed("update", "now")
    assert (code, result["running"], result["bad"]) == (1, "1.1", ["1.2"])
    assert result["turn"] is None, "a rejected release is not due"
    code, result, said = typed("update", "pin", "5.0")
    assert (code, "there is no such release" in said) == (1, True)
    assert typed("update", "follow", "https://example.com", "--root", tmp_path / "root.json")[0] == 2


@pytest.mark.parametrize("text", ["", "5%", "5% soon", "120% 0h", "50% 2h, 20% 4h", "20% 4h, 50% 2h"])
def test_invalid_or_decreasing_stages_are_rejected(text: str) -> None:
    with pytest.raises(ArgumentTypeError, match=r"stage|rise|not a duration"):
        stages(text)


def test_stages_parse_in_any_notation() -> None:
    assert stages("5% 0h, 25 % after 24 hours,100% 3 days") == [(0, 5), (24, 25), (72, 100)]


def test_directory_that_is_not_a_checkout_is_reported(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="not a checkout"):
        build.version_of(tmp_path)
    assert current_platform().startswith("cp3")


def test_the_previous_wheel_stays_readable_during_a_build(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wheel = tmp_path / "lucid_node-2-py3-none-any.whl"
    wheel.write_text("previous")
    (tmp_path / "lucid_node-1-py3-none-any.whl").touch()

    def pip(*words: str) -> str:
        Path(words[words.index("-w") + 1], wheel.name).write_text("new")
        assert wheel.read_text() == "previous"
        return ""

    monkeypatch.setattr(build, "_pip", pip)
    assert build.own_wheel(tmp_path, tmp_path) == wheel
    assert {file: file.read_text() for file in tmp_path.iterdir()} == {wheel: "new"}
