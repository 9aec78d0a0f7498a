"""The unit as systemd reads it: no warnings, low exposure, and every path parsed as intended."""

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
from node.exits import UsageError
from node.home.data_directory import Home
from node.net.endpoints import Endpoint
from node.updates.systemd_units import units
from tests.examples import examples

pytestmark = pytest.mark.component

SYSTEMD = Path("/lib/systemd/systemd")
EXPOSURE = {Reach.NONE: 8, Reach.LOOPBACK: 16, Reach.INTERNET: 17}
"""In tenths. docs/internals/operation.md has the scores of systemd 252, and explains the remaining exposure."""


@pytest.fixture(scope="module", autouse=True)
def _systemd() -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.fail("systemd is not installed")


@pytest.fixture
def folder() -> Iterator[Path]:
    """A temporary directory that other users can read, unlike pytest's own."""
    with tempfile.TemporaryDirectory() as name:
        os.chmod(name, 0o755)
        yield Path(name)


def make_service(reach: Reach, home: Path = Path("/srv/lucid"), program: str = "/usr/bin/env") -> Service:
    sealed = Path("/etc/credstore.encrypted/lucid-node.passphrase")
    words, writes = (program, "-m", "node"), (Path("/media/100% mine"), Path("/home") / "y")
    return Service(home, "daemon", "daemon", words, (Path("/home") / "x",), reach, sealed, ("adm",), writes)


def systemd_analyze(*words: str | Path, code: int = 0) -> str:
    done = subprocess.run(["systemd-analyze", *words], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (code, "")
    return done.stdout


@pytest.mark.parametrize("reach", list(Reach))
def test_units_pass_systemd_verify(reach: Reach, folder: Path) -> None:
    (folder / NAME).write_text(unit(make_service(reach)))
    (folder / CLOCK).write_text(CLOCK_UNIT)
    (folder / "lucid-setup.service").write_text(firstboot.UNIT.replace(firstboot.SETUP, "/bin/true"))
    systemd_analyze("verify", "--man=no", folder / NAME, folder / CLOCK, folder / "lucid-setup.service")


@pytest.mark.parametrize("socks", [None, Path("/run/tor/socks"), ("127.0.0.1", 9050)])
def test_update_units_pass_systemd_verify(socks: Endpoint | None, folder: Path) -> None:
    versions = Versions(folder / "opt")
    program = versions.proven / "bin" / "lucid-node"
    program.parent.mkdir(parents=True)
    program.touch(0o755)
    texts = units(versions, Home(folder / "100%"), socks, 60.0)
    for name, text in texts.items():
        (folder / name).write_text(text)
    systemd_analyze("verify", "--man=no", *(folder / name for name in texts))


@pytest.mark.parametrize("reach", list(Reach))
def test_exposure_is_within_the_documented_score(reach: Reach, folder: Path) -> None:
    (folder / NAME).write_text(unit(make_service(reach)))
    threshold = f"--threshold={EXPOSURE[reach]}"
    report = systemd_analyze("security", "--offline=true", "--json=short", threshold, folder / NAME)
    exposed = {row["name"] for row in json.loads(report) if row["set"] is False and float(row["exposure"] or 0) >= 0.3}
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


def dump_unit(folder: Path) -> dict[str, list[str]]:
    """Return the unit's properties as dumped by `systemd --test`, which refuses to run as root."""
    command = [str(SYSTEMD), "--test", "--system", f"--unit={NAME}"]
    if os.geteuid() == 0:
        command = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", *command]
    # The trailing colon adds the system's own units, some of which every unit depends on.
    environment = {"PATH": os.environ["PATH"], "SYSTEMD_UNIT_PATH": f"{folder}:"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    dump = done.stdout.replace("\t→ ", "\t-> ")  # systemd 257 prints an arrow character
    _, _, rest = dump.partition(f"-> Unit {NAME}:\n")
    lines = rest.partition("\n\t-> Unit ")[0].splitlines()
    dumped: dict[str, list[str]] = {}
    for line in lines:
        name, _, value = line.lstrip("\t").partition(": ")
        dumped.setdefault(name, []).append(value)
    return dumped


def split_command_line(line: str) -> list[str]:
    """Split a command line as systemd prints it, with double quotes and backslashes where needed."""
    words = re.findall(r'"((?:\\.|[^"\\])*)"|(\S+)', line)
    return [re.sub(r"\\(.)", r"\1", quoted_one) if quoted_one else plain for quoted_one, plain in words]


@settings(max_examples=examples(6))
@given(names=st.lists(NAMES, min_size=1, max_size=20, unique=True))
@example(names=[" ", "a b", "100%", "%h", "$HOME", "${x}", 'q"q', "it's", "back\\slash\\", "a:b", ";", "end "])
def test_systemd_reads_the_paths_that_were_written(names: list[str]) -> None:
    paths = [f"/srv/{name}" for name in names]
    service = make_service(Reach.NONE, Path(paths[0]))
    needs = tuple(Path(f"/home/{name}") for name in names)
    service = replace(service, command=("/bin/true", *paths), needs=needs, writes=())
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        (Path(directory) / NAME).write_text(unit(service))
        dumped = dump_unit(Path(directory))
    assert dumped["ReadWritePaths"] == [f"-/media/daemon -/run/media/daemon {paths[0]}"]
    assert paths[0] in [line.rpartition(" (origin")[0] for line in dumped["RequiresMountsFor"]]
    assert dumped["BindReadOnlyPaths"][1:] == [f"/home/{name}:/home/{name}:rbind" for name in names]
    assert split_command_line(dumped["Command Line"][0])[:-1] == [
        *("/bin/true", *paths, "run", "--home", paths[0], "--passphrase-file")
    ]


def test_unit_requires_data_disks_and_waits_for_other_disks_and_clock(folder: Path) -> None:
    disks = {"home": "/srv", "recordings": "/mnt/large", "backups": "/media/100% mine-ü"}
    names = dict[str, str]()
    for purpose, where in disks.items():
        escape = ["systemd-escape", "--path", "--suffix=mount", where]
        names[purpose] = subprocess.run(escape, capture_output=True, text=True, check=True).stdout.strip()
        (folder / names[purpose]).write_text(f"[Mount]\nWhat=tmpfs\nType=tmpfs\nWhere={where.replace('%', '%%')}\n")
    service = replace(
        make_service(Reach.NONE),
        writes=(),
        parts=(Path("/mnt/large/chunks"),),
        awaited=(Path(disks["backups"], "lucid"),),
    )
    (folder / NAME).write_text(unit(service))
    dumped = {kind: {line.split()[0] for line in dump_unit(folder)[kind]} for kind in ("Requires", "Wants", "After")}
    assert {names["home"], names["recordings"]} <= dumped["Requires"]
    assert {names["backups"], CLOCK} <= dumped["Wants"] - dumped["Requires"]
    assert {*names.values(), CLOCK} <= dumped["After"]


def test_symlinked_chunks_disk_counts_as_part_of_the_data_directory(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    home.create()
    home.chunks.symlink_to("/mnt/large/chunks")
    assert describe_service(home, None, closed=False).parts == (Path("/mnt/large/chunks"),)


@pytest.mark.parametrize(
    ("directory", "granted"), [("/media/pi/usb/lucid", "/media/pi"), ("/srv/replicas", "/srv/replicas")]
)
@pytest.mark.parametrize("is_linked", [False, True])
def test_replica_disk_is_writable_but_not_required(tmp_path: Path, directory, granted, is_linked) -> None:
    home = Home(tmp_path / "home")
    home.create()
    assert describe_service(home, None, closed=False).writes == ()
    if is_linked:
        home.replicas.symlink_to(directory)
    else:
        home.write_settings({"replicas_at": directory})
    service = describe_service(home, None, closed=False)
    assert (service.writes, service.parts) == ((Path(granted),), ())


@pytest.mark.parametrize("reach", list(Reach))
def test_only_a_managed_tor_may_list_interfaces_for_snowflake(reach: Reach) -> None:
    assert (" AF_NETLINK\n" in unit(make_service(reach))) == (reach is Reach.INTERNET)


def test_path_that_a_unit_cannot_express_is_rejected() -> None:
    for name in ("a\nExecStart=/bin/false", "a\tb", "a\x7f", "\udcff"):
        with pytest.raises(UsageError, match="a systemd unit cannot hold"):
            unit(make_service(Reach.NONE, Path("/srv") / name))


def test_data_directory_hidden_from_the_service_is_rejected() -> None:
    with pytest.raises(UsageError, match="move the data directory"):
        unit(make_service(Reach.NONE, Path("/tmp/home")))


def test_passphrase_is_passed_only_as_a_credential(folder: Path) -> None:
    text = unit(make_service(Reach.INTERNET))
    assert "Environment" not in text
    assert "LoadCredentialEncrypted=passphrase:/etc/credstore.encrypted/lucid-node.passphrase\n" in text
    assert "--passphrase-file %d/passphrase\n" in text
    (folder / NAME).write_text(text)
    (line,) = dump_unit(folder)["Command Line"]
    assert line.endswith("/lucid-node.service/passphrase")
