"""`network move` without a daemon, on a member of a network that release 0.3.0 ran."""

import os
import shutil
from pathlib import Path

import pytest
import trio

from consensus.ids import NO_NETWORK
from node.cli import main
from node.daemon.chain_retention import AnchorSaver
from node.moving import switching
from node.network_spec.membership import joined_network, network_of
from node.sessions import parts
from node.sessions.onchain.former_rows import FORMER, evidence_key
from node.sessions.open_home import open_store
from node.store.reading import read_only
from node.wallet.eras import EraKeyFiles
from tests.node.backup.machines import Machine
from tests.released.archives import unpack_data
from tests.system.waiting import awaited

pytestmark = pytest.mark.component


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("released")
    unpack_data("c0da4dcd", folder)
    for ballast in folder.glob("network/*/ballast"):
        ballast.unlink()
    return folder


@pytest.fixture
def session(released: Path) -> str:
    return (released / "owner" / "anchored").read_text().strip()


@pytest.fixture
def member(released: Path, session: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Machine:
    """The voter that recorded `session`."""
    (disk := tmp_path / "disk").mkdir()
    nodes = (Machine(released / "network" / name, (), capsys) for name in "01")
    owner = next(node for node in nodes if node.run("verify", session).code == 0)
    machine = Machine(shutil.copytree(owner.path, tmp_path / "member"), ("--to", disk), capsys)
    machine.home.settings.write_text("")
    return machine


def create(machine: Machine, name: str) -> Path:
    file = machine.path.with_name(f"{name}.network")
    assert machine.run("network", "create", name, "--mode", "sandbox", "--out", file).code == 0
    return file


def move(machine: Machine, *words: str | Path) -> int:
    return machine.run("network", "move", *words, "--yes", "--force").code


def contents(machine: Machine, tables: tuple[str, ...]) -> tuple[object, ...]:
    with read_only(machine.home.store) as reader:
        rows = {table: [*reader.scan(table)] for table in tables}
    return rows, sorted(file.relative_to(machine.path) for file in machine.home.replicas.rglob("*.replica"))


def waits_as_restored(machine: Machine) -> bool:
    identity, terms = machine.secrets.identity, joined_network(machine.home)
    assert terms is not None
    switching.settle_voting_keys(machine.home, identity, terms)
    with read_only(machine.home.store) as reader:
        assert not reader.count("journal")
    return EraKeyFiles(machine.home.eras, identity, NO_NETWORK).has_signed


def test_proofs_survive_moves_and_a_restore(member: Machine, session: str, released: Path, tmp_path: Path) -> None:
    before = member.run("verify", session).result
    assert member.backup().code == 0
    for destination in (create(member, "new"), "--standalone"):
        assert move(member, destination) == 0
        assert member.run("verify", session, "--require", "final").result["closed"] == before["closed"]
        assert member.run("verify", released / "owner" / "anchored.tar", "--require", "final").code == 0
        assert (member.backup().code, member.run("scrub").code) == (0, 0)
    outcome, restored = member.restore("restored")
    assert outcome.code == 0
    assert restored.run("play", session, "--out", tmp_path / "played").code == 0
    assert restored.run("export", session, "--anchored", "--with-chunks", "--out", tmp_path / "proof.tar").code == 0
    old = released / "network" / "devnet.network"
    assert member.at("auditor").run("verify", tmp_path / "proof.tar", "--network", old, "--require", "final").code == 0


def test_a_restored_directory_has_its_anchors_without_a_node(member: Machine, session: str, tmp_path: Path) -> None:
    terms = joined_network(member.home)
    saved = evidence_key(terms.network, bytes.fromhex(session))

    async def run_saver() -> None:
        async with open_store(member.home) as store, trio.open_nursery() as nursery:
            nursery.start_soon(AnchorSaver(store, member.home.chain, terms).run)
            await awaited("saved anchors", lambda: store.peek(FORMER, saved))
            nursery.cancel_scope.cancel()

    trio.run(run_saver)
    assert (member.backup().code, member.run("scrub").code) == (0, 0)
    outcome, restored = member.restore("restored")
    assert (outcome.code, restored.home.chain.exists()) == (0, False)
    assert restored.run("export", session, "--anchored", "--out", tmp_path / "proof.tar").code == 0
    words = "verify", tmp_path / "proof.tar", "--network", member.home.network, "--require", "final"
    assert member.at("auditor").run(*words).result["closed"] == member.run("verify", session).result["closed"]
    assert move(member, "--standalone") == 0
    assert member.run("verify", session, "--require", "final").code == 0


def test_sessions_lists_the_anchors_of_a_former_network(member: Machine, session: str) -> None:
    name = joined_network(member.home).genesis.name
    for destination in (create(member, "new"), "--standalone"):
        assert move(member, destination) == 0
        later = member.record()
        listed = {row["session"]: row["former_networks"] for row in member.run("sessions").result["sessions"]}
        assert (listed[session], listed[later]) == ([name], None)
        assert main(["--home", str(member.path), "sessions"]) == 0
        (line,) = (line for line in member.capsys.readouterr().out.splitlines() if line.startswith(session[:12]))
        assert line.endswith(f" anchors on {name}")


def test_returning_voter_waits_and_has_its_replicas(member: Machine, session: str, released: Path) -> None:
    before = contents(member, parts.PARKED_ON_MOVE)
    assert before[1]
    new = create(member, "new")
    assert (move(member, new), waits_as_restored(member)) == (0, False)
    assert contents(member, ("replicas", "placements"))[0] == {"replicas": [], "placements": []}
    assert (move(member, released / "network" / "devnet.network"), waits_as_restored(member)) == (0, True)
    assert contents(member, parts.PARKED_ON_MOVE) == before
    assert (move(member, "--standalone"), member.run("network", "join", new).code) == (0, 0)
    assert waits_as_restored(member)
    assert member.run("verify", session, "--require", "final").code == 0


@pytest.mark.parametrize("history", ["new", "copied", "released", "truncated", "restored"])
def test_voter_waits_unless_its_directory_is_known_to_be_older(member: Machine, history: str) -> None:
    founder, mover = member.at("founder"), member.at("mover")
    for machine in (founder, mover):
        machine.run("init", "--insecure-plaintext-keys")
    create(mover, "own")
    EraKeyFiles(mover.home.eras, mover.secrets.identity, NO_NETWORK)  # as the first start does
    club = create(founder, "club")
    if history == "copied":
        mover = Machine(
            shutil.copytree(mover.path, club.with_name("copy"), copy_function=shutil.copy), (), mover.capsys
        )
    elif history == "released":
        mover.home.since.unlink()
    elif history == "truncated":
        mover.home.since.write_text(mover.home.since.read_text()[:5])
    elif history == "restored":
        assert mover.backup().code == 0
        mover = mover.restore("restored")[1]
    is_known = history in {"new", "copied"}
    if not is_known:
        os.utime(mover.home.version, (0, 0))
    assert (move(mover, club), waits_as_restored(mover)) == (0, not is_known)


def test_interrupted_move_ends_like_a_whole_one(member: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    new, tables = create(member, "new"), (*parts.NODE_TABLES[:-1], *parts.SNAPSHOT_TABLES)
    whole = member.clone("whole")
    assert move(whole, new) == 0
    rename = switching._rename
    failed = set[tuple[Path, bool]]()

    def fail_once(source: Path, *, is_done: bool) -> None:
        if (source, is_done) not in failed:
            failed.add((source, is_done))
            raise OSError("power failure")

    def failing(source: Path, target: Path) -> None:
        fail_once(source, is_done=False)
        rename(source, target)
        fail_once(source, is_done=True)

    monkeypatch.setattr(switching, "_rename", failing)
    assert (move(member, new), move(member, "--standalone"), member.run("network", "join", new).code) == (3, 2, 2)
    assert any(move(member, new) == 0 for _ in range(100))
    assert {(member.home.network, True), (member.home.next_network, False)} <= failed
    assert (contents(member, tables), network_of(member.home)) == (contents(whole, tables), network_of(whole.home))


def test_move_is_refused_until_each_loss_is_accepted(member: Machine) -> None:
    assert (move(member), member.run("network", "move", "--standalone", "--force").code) == (2, 2)
    assert member.run("network", "move", "--standalone", "--yes").code == 1
    assert member.run("network", "join", create(member, "new")).code == 2
    shutil.rmtree(member.home.chunks)
    assert (move(member, "--standalone"), member.home.former_networks.exists()) == (3, False)
    assert (move(member, "--standalone", "--leave-missing"), joined_network(member.home)) == (0, None)


def test_move_and_uninstall_say_how_long_the_replicas_are_kept(member, monkeypatch, capsys):
    monkeypatch.setattr("node.sessions.storage.own_lease.describe_lease", lambda _: "2 years")
    monkeypatch.setattr("node.updates.systemd_units.uninstall_service", lambda home: (True, home.path))
    for words in (["service", "uninstall"], ["network", "move", "--standalone", "--yes", "--force"]):
        assert main([*words, "--home", str(member.path)]) == 0
        assert "may remove your replicas 2 years after" in "".join(capsys.readouterr())


def test_lone_founder_joins_another_network_after_recording(member: Machine) -> None:
    founder = member.at("founder")
    founder.run("init", "--insecure-plaintext-keys")
    create(founder, "first")
    kept, deleted = founder.record(), founder.record()
    assert founder.run("network", "join", member.home.network).code == 0
    assert (network_of(founder.home), founder.plays(kept)) == (network_of(member.home), True)
    assert "only a late anchor" in founder.run("verify", kept).result["anchored_why"]
    founder.run("delete", deleted, "--yes")
    assert "not anchored late" in founder.run("verify", deleted).result["anchored_why"]


def test_imported_voter_stays_restored_after_founding(
    member: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (phrase := tmp_path / "phrase").write_text("only for this test\n")
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(phrase))
    founder, imported = member.at("founder"), member.at("imported")
    founder.run("init", "--insecure-plaintext-keys")
    club = create(founder, "club")
    member.run("keys", "export", "--out", tmp_path / "keys")
    imported.run("keys", "import", tmp_path / "keys")
    shutil.copy(member.home.vault, imported.home.vault)  # the same keys without a passphrase
    create(imported, "own")
    imported.record()
    assert main(["--home", str(imported.path), "network", "join", str(club)]) == 0
    printed = member.capsys.readouterr().out
    assert "not a voter" not in printed
    assert printed.index("including earlier ones") < printed.index("has joined")
    assert waits_as_restored(imported)
