"""The unit as systemd itself reads it: nothing to complain about, little exposed, and every path the one that was
meant.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from node.appliance import firstboot
from node.appliance.installed_versions import Versions
from node.appliance.service import describe_service
from node.appliance.unit import CLOCK, CLOCK_UNIT, NAME, Reach, Service, unit
from node.config import Home
from node.exits import UsageError
from node.net.endpoints import Endpoint
from node.updates.systemd_units import units
from tests.examples import examples

pytestmark = pytest.mark.component

SYSTEMD = Path("/lib/systemd/systemd")
EXPOSURE = {Reach.NONE: 5, Reach.LOOPBACK: 13, Reach.INTERNET: 14}
"""In tenths; systemd 252 counts 0.4, 1.2 and 1.3. docs/service.md tells what is left and why."""


@pytest.fixture(scope="module", autouse=True)
def _systemd() -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("systemd is not installed")


@pytest.fixture
def folder() -> Iterator[Path]:
    """Readable for another user, which pytest's own are not."""
    with tempfile.TemporaryDirectory() as name:
        os.chmod(name, 0o755)
        yield Path(name)


def made(reach: Reach, home: Path = Path("/srv/lucid"), program: str = "/usr/bin/env") -> Service:
    sealed = Path("/etc/credstore.encrypted/lucid-node.passphrase")
    words, writes = (program, "-m", "node"), (Path("/media/100% mine"), Path("/home") / "y")
    return Service(home, "daemon", "daemon", words, (Path("/home") / "x",), reach, sealed, ("adm",), writes)


def analyzed(*words: str | Path, code: int = 0) -> str:
    done = subprocess.run(["systemd-analyze", *words], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (code, "")
    return done.stdout


@pytest.mark.parametrize("reach", list(Reach))
def test_systemd_finds_nothing_to_complain_about(reach: Reach, folder: Path) -> None:
    (folder / NAME).write_text(unit(made(reach)))
    (folder / CLOCK).write_text(CLOCK_UNIT)
    (folder / "lucid-setup.service").write_text(firstboot.UNIT.replace(firstboot.SETUP, "/bin/true"))
    analyzed("verify", "--man=no", folder / NAME, folder / CLOCK, folder / "lucid-setup.service")


@pytest.mark.parametrize("socks", [None, Path("/run/tor/socks"), ("127.0.0.1", 9050)])
def test_nor_about_what_keeps_a_node_up_to_date(socks: Endpoint | None, folder: Path) -> None:
    versions = Versions(folder / "opt")
    program = versions.proven / "bin" / "lucid-node"
    program.parent.mkdir(parents=True)
    program.touch(0o755)
    texts = units(versions, Home(folder / "100%"), socks, 60.0)
    for name, text in texts.items():
        (folder / name).write_text(text)
    analyzed("verify", "--man=no", *(folder / name for name in texts))


@pytest.mark.parametrize("reach", list(Reach))
def test_a_node_is_exposed_no_more_than_the_readme_says(reach: Reach, folder: Path) -> None:
    (folder / NAME).write_text(unit(made(reach)))
    threshold = f"--threshold={EXPOSURE[reach]}"
    found = analyzed("security", "--offline=true", "--json=short", threshold, folder / NAME)
    exposed = {row["name"] for row in json.loads(found) if row["set"] is False and float(row["exposure"] or 0) >= 0.3}
    assert (
        exposed
        == {
            Reach.NONE: set(),
            Reach.LOOPBACK: {"PrivateNetwork=", "RestrictAddressFamilies=~AF_(INET|INET6)"},
            Reach.INTERNET: {"PrivateNetwork=", "RestrictAddressFamilies=~AF_(INET|INET6)"},
        }[reach]
    )


NAMES = (
    st.lists(
        st.text(
            st.characters(min_codepoint=32, exclude_categories=("C", "Z")) | st.sampled_from(" %\"'\\$;:{}~"),
            min_size=1,
        ),
        min_size=1,
        max_size=4,
    )
    .map("/".join)
    .map(os.path.normpath)
    .filter(lambda name: ".." not in name and name[0] != "/" and len(name.encode()) < 200)
)


def dumped(folder: Path) -> dict[str, list[str]]:
    """The unit in a folder as systemd's own first process understands it; it takes no orders from root in this mode."""
    command = [str(SYSTEMD), "--test", "--system", f"--unit={NAME}"]
    if os.geteuid() == 0:
        command = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", *command]
    # The colon at the end: the machine's own units as well, of which any unit needs some.
    environment = {"PATH": os.environ["PATH"], "SYSTEMD_UNIT_PATH": f"{folder}:"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    dump = done.stdout.replace("\t→ ", "\t-> ")  # systemd 257 prints an arrow character
    _, _, rest = dump.partition(f"-> Unit {NAME}:\n")
    lines = rest.partition("\n\t-> Unit ")[0].splitlines()
    found: dict[str, list[str]] = {}
    for line in lines:
        name, _, value = line.lstrip("\t").partition(": ")
        found.setdefault(name, []).append(value)
    return found


def words_of(line: str) -> list[str]:
    """The words of a command line as systemd prints it: in double quotes, with backslashes, where it has to be."""
    found = re.findall(r'"((?:\\.|[^"\\])*)"|(\S+)', line)
    return [re.sub(r"\\(.)", r"\1", quoted_one) if quoted_one else plain for quoted_one, plain in found]


@settings(max_examples=examples(6))
@given(names=st.lists(NAMES, min_size=1, max_size=20, unique=True))
@example(names=[" ", "a b", "100%", "%h", "$HOME", "${x}", 'q"q', "it's", "back\\slash\\", "a:b", ";", "end "])
def test_systemd_reads_the_paths_that_were_written(names: list[str]) -> None:
    paths = [f"/srv/{name}" for name in names]
    service = made(Reach.NONE, Path(paths[0]))
    needs = tuple(Path(f"/home/{name}") for name in names)
    service = replace(service, command=("/bin/true", *paths), needs=needs, writes=())
    with tempfile.TemporaryDirectory() as place:
        Path(place).chmod(0o755)
        (Path(place) / NAME).write_text(unit(service))
        found = dumped(Path(place))
    assert found["ReadWritePaths"] == [paths[0]]
    assert paths[0] in [line.rpartition(" (origin")[0] for line in found["RequiresMountsFor"]]
    assert found["BindReadOnlyPaths"] == [f"/home/{name}:/home/{name}:rbind" for name in names]
    assert words_of(found["Command Line"][0])[:-1] == [
        *("/bin/true", *paths, "run", "--home", paths[0], "--passphrase-file")
    ]


def test_the_node_requires_the_disks_of_its_home_and_waits_for_the_others_and_the_clock(folder: Path) -> None:
    disks = {"home": "/srv", "recordings": "/mnt/large", "backups": "/media/100% mine-ü"}
    names = dict[str, str]()
    for purpose, where in disks.items():
        escape = ["systemd-escape", "--path", "--suffix=mount", where]
        names[purpose] = subprocess.run(escape, capture_output=True, text=True, check=True).stdout.strip()
        (folder / names[purpose]).write_text(f"[Mount]\nWhat=tmpfs\nType=tmpfs\nWhere={where.replace('%', '%%')}\n")
    service = replace(made(Reach.NONE), parts=(Path("/mnt/large/chunks"),), writes=(Path(disks["backups"], "lucid"),))
    (folder / NAME).write_text(unit(service))
    found = {kind: {line.split()[0] for line in dumped(folder)[kind]} for kind in ("Requires", "Wants", "After")}
    assert {names["home"], names["recordings"]} <= found["Requires"]
    assert {names["backups"], CLOCK} <= found["Wants"] - found["Requires"]
    assert {*names.values(), CLOCK} <= found["After"]


def test_recordings_that_a_link_puts_on_another_disk_are_a_part_of_the_home(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    home.create()
    home.chunks.symlink_to("/mnt/large/chunks")
    assert describe_service(home, None, closed=False).parts == (Path("/mnt/large/chunks"),)


def test_a_path_that_no_line_can_hold_is_refused_in_words() -> None:
    for name in ("a\nExecStart=/bin/false", "a\tb", "a\x7f", "\udcff"):
        with pytest.raises(UsageError, match="a systemd unit cannot hold"):
            unit(made(Reach.NONE, Path("/srv") / name))


def test_a_home_that_the_service_would_not_find_again_is_refused() -> None:
    with pytest.raises(UsageError, match="move the data directory"):
        unit(made(Reach.NONE, Path("/tmp/home")))


def test_the_passphrase_is_a_credential_and_nothing_else(folder: Path) -> None:
    text = unit(made(Reach.INTERNET))
    assert "Environment" not in text
    assert "LoadCredentialEncrypted=passphrase:/etc/credstore.encrypted/lucid-node.passphrase\n" in text
    assert "--passphrase-file %d/passphrase\n" in text
    (folder / NAME).write_text(text)
    (line,) = dumped(folder)["Command Line"]
    assert line.endswith("/lucid-node.service/passphrase")
