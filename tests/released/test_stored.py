"""Backward compatibility of stored data: copies of a release's data directories open fully, and its network resumes.

`COMMIT.tar.zst` contains an owner's data directory with four sessions (one a screen recording), a label, a note and a
legal hold, plus bundles, exported keys and each session's playback digest. It also contains the data directories of
three nodes with their chain. From 7bd35fb on it adds a backup, a deleted session, a policy, an API token, a playable
bundle and a guest's receipts. From c0da4dcd on it adds a node without a network, with timestamps, tiles, a search
index, names and the administrative log, and from 38064ca7 on that node has devices for unattended access. From b153a452
on it has an excerpt and two named backup disks. The backups' `.lucid-reserve` files, which are only padding, are left
out to keep each archive below 1 MB.

`offered.txt` lists the released settings, metrics, `status --json` fields and API routes.
"""

import contextlib
import io
import json
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Final

import httpx
import pytest
import trio
from blake3 import blake3

from node.cli import main
from node.control.client import NoDaemonError, ask
from node.exits import CommandError
from node.home.data_directory import Home
from pipeline.child import child
from tests.fork_server import serving
from tests.released.archives import unpack_data
from tests.system.machine_clocks import MachineClocks

pytestmark = pytest.mark.system
DATA = sorted(Path(__file__).parent.glob("*.tar.zst"))
OFFERED: Final = (Path(__file__).parent / "offered.txt").read_text().splitlines()
FIRST: Final = "b870cf2"
"""The release that had no backups, policies or API yet."""
LATER: Final = [path for path in DATA if not path.name.startswith(FIRST)]
WITH_STANDALONE_NODE: Final = [path for path in LATER if not path.name.startswith("7bd35fb")]
WITH_DEVICES: Final = [path for path in WITH_STANDALONE_NODE if not path.name.startswith("c0da4dcd")]
WITH_EXCERPT_AND_DISKS: Final = [path for path in WITH_DEVICES if not path.name.startswith("38064ca7")]


def release_of(path: Path) -> str:
    return path.name.partition(".")[0]


@pytest.fixture(params=DATA, ids=release_of)
def stored(request: pytest.FixtureRequest) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix=f"lucid-{release_of(request.param)}-") as folder:
        unpack_data(release_of(request.param), Path(folder))
        yield Path(folder)


def run_cli(*words: str | Path, expected: int = 0) -> dict[str, object]:
    said = io.StringIO()
    with contextlib.redirect_stdout(said):
        code = main(["--json", *map(str, words)])
    assert code == expected, said.getvalue()
    answer: dict[str, object] = json.loads(said.getvalue().splitlines()[-1])
    return answer


def played_digest(stored: Path, options: Sequence[str | Path], session: str) -> str:
    run_cli(*options, "play", session, "--out", stored / session)
    return sha256((stored / session).read_bytes()).hexdigest()


def test_released_sessions_bundles_and_keys_open(stored: Path) -> None:
    owner = stored / "owner"
    ours = ("--home", owner / "home", "--passphrase-file", owner / "passphrase")
    rows = run_cli(*ours, "sessions")["sessions"]
    assert isinstance(rows, list)
    listed = [f"{row['session']} {row['label']} {row['legal_hold']}" for row in rows]
    assert listed == (owner / "sessions.txt").read_text().splitlines()
    played = [line.split() for line in (owner / "played.txt").read_text().splitlines()]
    assert {session for session, _ in played} == {row["session"] for row in rows if row["state"] != "deleted"}
    for session, digest in played:
        assert run_cli(*ours, "verify", session)["valid"]
        if digest != "-":  # no digest for the screen recording, whose container may differ
            assert played_digest(stored, ours, session) == digest, "it plays otherwise"
    bundles = sorted(owner.glob("*.tar"))
    assert len(bundles) == 2
    for bundle in bundles:
        nobody = ("--home", stored / "nobody")
        assert run_cli(*nobody, "verify", bundle, "--network", stored / "network" / "devnet.network")["valid"]
    run_cli(
        "--home", stored / "new", "--passphrase-file", owner / "passphrase", "keys", "import", owner / "keys.backup"
    )


@pytest.mark.parametrize("stored", LATER, ids=release_of, indirect=True)
def test_released_backups_receipts_playable_bundles_and_policies_open(stored: Path) -> None:
    owner, nobody = stored / "owner", ("--home", stored / "nobody")
    opens = ("--passphrase-file", owner / "passphrase")
    run_cli(*nobody, *opens, "backup", "restore", stored / "restored", "--to", owner / "backup")
    session, digest = (owner / "played.txt").read_text().split()[:2]
    assert played_digest(stored, ("--home", stored / "restored", *opens), session) == digest
    auditor = (*nobody, "--passphrase-file", owner / "playable.passphrase")
    assert run_cli(*auditor, "verify", owner / "visit.bundle", "--seen")["valid"]
    run_cli(*auditor, "play", owner / "playable.bundle", "--out", stored / "played.mp4")
    assert (stored / "played.mp4").stat().st_size
    run_cli(*nobody, "policy", "check", owner / "office.policy")


@pytest.mark.parametrize("stored", LATER, ids=release_of, indirect=True)
def test_released_backup_is_continued_and_survives_key_rotation(stored: Path) -> None:
    owner = stored / "owner"
    ours = ("--home", owner / "home", "--passphrase-file", owner / "passphrase")
    to, backups = ("--to", owner / "backup"), Home(owner / "home").backups
    # The release's cache is named after the destination's path at that time.
    (cache,) = backups.glob("copies/*")
    cache.rename(cache.with_name(blake3(bytes(owner / "backup")).hexdigest(length=8)))
    (owner / "backup").rename(stored / "unplugged")
    (owner / "backup").mkdir()
    assert main([*map(str, (*ours, "backup", *to))]) == 3, "the empty mount point is refused"
    (stored / "unplugged").rename(owner / "backup")
    run_cli(*ours, "backup", "drill", *to)
    (old,) = owner.glob("backup/*/copies/*")
    assert run_cli(*ours, "backup", "--chunks", *to)["warnings"] == []
    run_cli(*ours, "keys", "rotate")
    assert (run_cli(*ours, "backup", "--chunks", *to)["warnings"], old.exists()) == ([], False)
    run_cli(*ours, "backup", "restore", stored / "restored", *to)
    session, digest = (owner / "played.txt").read_text().split()[:2]
    assert played_digest(stored, ("--home", stored / "restored", *ours[2:]), session) == digest


@pytest.mark.parametrize("stored", LATER, ids=release_of, indirect=True)
def test_deletion_rewrites_a_released_snapshot(stored: Path) -> None:
    owner = stored / "owner"
    opens, to = ("--passphrase-file", owner / "passphrase"), ("--to", owner / "backup")
    first, second = (("--home", stored / name, *opens) for name in ("first", "second"))
    before = run_cli(*first, "backup", "restore", first[1], *to, "--replace-original")
    rows = json.loads(json.dumps(run_cli(*first, "sessions")["sessions"]))
    labelled = next(row for row in rows if row["label"] and row["state"] != "deleted")
    if labelled["legal_hold"]:
        run_cli(*first, "hold", labelled["session"], "--release")
    run_cli(*first, "delete", labelled["session"], "--yes")
    (tombstones,) = owner.glob("backup/*/deletions")
    shutil.rmtree(tombstones)  # so that the restore shows the snapshot as it is stored
    after = run_cli(*second, "backup", "restore", second[1], *to)
    assert (after["snapshot"], after["sessions"]) == (before["snapshot"], before["sessions"])
    assert after["chunks"] + labelled["chunks"] == before["chunks"]
    assert json.dumps(labelled["label"]) not in json.dumps(run_cli(*second, "sessions"))


@pytest.mark.parametrize("stored", WITH_STANDALONE_NODE, ids=release_of, indirect=True)
def test_released_timestamps_tiles_search_index_names_and_log_open(stored: Path) -> None:
    solo = stored / "solo"
    ours = ("--home", solo / "home", "--passphrase-file", stored / "owner" / "passphrase")
    session = run_cli(*ours, "sessions")["sessions"][0]["session"]
    for subject in (session, solo / "auditor.html"):
        assert run_cli(*ours, "verify", subject, "--timestamp-root", solo / "roots.pem", "--require", "timestamped")
    run_cli(*ours, "verify", "log")
    assert session in str(run_cli(*ours, "search", "marmalade", "--kind", "screen"))
    run_cli(*ours, "search", "--index")
    assert session in str(run_cli(*ours, "search", "marmalade", "--kind", "screen"))
    assert "Front desk" in str(run_cli(*ours, "name"))
    run_cli(*ours, "extract", session, "--sharp", "--out", stored / "sharp.mp4")
    assert (stored / "sharp.mp4").stat().st_size
    assert run_cli(*ours, "verify", stored / "owner" / "visit.mp4")["valid"]


@pytest.mark.parametrize("stored", WITH_DEVICES, ids=release_of, indirect=True)
def test_released_devices_keep_their_links(stored: Path) -> None:
    ours = ("--home", stored / "solo" / "home", "--passphrase-file", stored / "owner" / "passphrase")
    links = [run_cli(*ours, "access", "link", device)["link"] for device in ("laptop", "phone")]
    assert links == (stored / "solo" / "links.txt").read_text().split()


@pytest.mark.parametrize("stored", WITH_EXCERPT_AND_DISKS, ids=release_of, indirect=True)
def test_released_excerpt_verifies_and_named_disks_restore(stored: Path) -> None:
    solo, opens = stored / "solo", ("--passphrase-file", stored / "owner" / "passphrase")
    ours = ("--home", solo / "home", *opens)
    auditor = ("--home", stored / "nobody", "--passphrase-file", stored / "owner" / "playable.passphrase")
    assert run_cli(*auditor, "verify", solo / "excerpt.html", "--excerpt")["valid"]
    disks = [row["name"] for row in run_cli(*ours, "backup", "destinations")["destinations"]]
    assert sorted(disks) == ["Blue", "Green"]
    session = run_cli(*ours, "sessions")["sessions"][0]["session"]
    for disk in disks:
        run_cli(*ours, "backup", "restore", stored / disk, "--from", solo / disk, "--trial")
        assert run_cli("--home", stored / disk, *opens, "verify", session)["valid"]


@pytest.fixture(scope="module")
def clocks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MachineClocks]:
    """Clocks to set back, because nodes process empty epochs one by one. Their programs share a fork server."""
    clocks = MachineClocks(tmp_path_factory.mktemp("released") / "clocks")
    with serving(PYTHONPATH=clocks.folder):
        yield clocks


async def test_released_nodes_resume_their_chain_an_hour_later(stored: Path, clocks: MachineClocks) -> None:
    network = stored / "network"
    away_s = int(time.time() - (network / "0" / "log").stat().st_mtime) - 3_600
    clocks.set_wrong_by(-away_s)
    before = int((stored / "owner" / "head_slot").read_text())
    anchored = (stored / "owner" / "anchored").read_text().strip()
    has_api = FIRST not in stored.name
    if has_api:
        shutil.copytree(stored / "owner" / "home" / "web", network / "0" / "web")
        Home(network / "0").write_settings({"web_listen": f"unix:{stored / 'web.sock'}"})
    words = [*clocks.prefix, sys.executable, "-P", "-m", "node", "devnet", "--nodes", "3", "--transport", "loopback"]
    with (network / "said").open("wb") as log:
        async with child(
            [*words, "--dir", str(network)],
            stdout=log.fileno(),
            stderr=log.fileno(),
            ending=signal.SIGINT,
        ):
            with trio.move_on_after(120):
                while await _head(network / "0") <= before:
                    await trio.sleep(0.3)
            assert await _head(network / "0") > before, (network / "said").read_text()[-1000:]
            on_chain = await trio.to_thread.run_sync(ask, network / "0", "chain_sessions", {"hours": 100_000})
            if has_api:
                offered = {*await _routes(stored), *await trio.to_thread.run_sync(_offered_by_commands, stored)}
                assert [line for line in OFFERED if line not in offered] == []
    assert anchored in {row["session"] for row in on_chain["sessions"]}


async def _routes(stored: Path) -> list[str]:
    """Return the API's routes, checking that it accepts the release's token."""
    headers = {"Authorization": f"Bearer {(stored / 'owner' / 'token').read_text().strip()}"}
    transport = httpx.AsyncHTTPTransport(uds=str(stored / "web.sock"), retries=8)
    async with httpx.AsyncClient(transport=transport, base_url="http://localhost", headers=headers, timeout=120) as api:
        (await api.get("/api/v1/sessions")).raise_for_status()
        paths = (await api.get("/openapi.json")).json()["paths"]
    return [f"route {method} {path}" for path, methods in paths.items() for method in methods]


def _offered_by_commands(stored: Path) -> list[str]:
    """Return the settings of a new data directory, and the metrics and status fields of a running node."""
    node, section = ("--home", str(stored / "network" / "0")), ""
    found = [f"status {name}" for name in run_cli(*node, "status")]
    with contextlib.redirect_stdout(io.StringIO()) as metrics:
        assert main([*node, "metrics"]) == 0
    found += [f"metric {name}" for name in re.findall(r"(?m)^# TYPE (\S+)", metrics.getvalue())]
    run_cli("--home", stored / "fresh", "init", "--insecure-plaintext-keys")
    for heading, name in re.findall(r"(?m)^#? ?(?:\[(\w+)\]|(\w+) = )", (stored / "fresh" / "config.toml").read_text()):
        section = heading or section
        found += [f"setting {section}.{name}"] if name else []
    return found


async def _head(home: Path) -> int:
    try:
        chain = (await trio.to_thread.run_sync(ask, home, "status"))["chain"]
    except (NoDaemonError, CommandError):
        return 0
    return int((chain or {}).get("head_slot") or 0)
