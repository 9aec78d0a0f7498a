"""Networks adopt consensus rules 3, with daemons of releases 7bd35fb and c0da4dcd among their nodes."""

import signal
import sys
import time
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from node.exits import NO, UNAVAILABLE, USAGE
from node.home.data_directory import Home
from node.joining.revisions import stored_chain
from node.network_spec.membership import load
from node.network_spec.network_file import seal_terms, write_file
from node.network_spec.timeline import calendar_of, era_start
from node.wallet.vault import open_vault
from tests.released.archives import CLOCK_SHIFT, RELEASED_LONG_AGO, check_out_program, unpack_data, unpack_program
from tests.reservations import free_port
from tests.system.homes import TOGETHER_S, Homes, Reply, typed
from tests.system.waiting import awaited, within

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]

QUICK = ("slot_s=1", "hour_slots=3", "era_hours=3", "rank_ms=100", "vote_ms=650")
"""Eras of 9 s."""


def finality(status: Reply) -> Reply:
    summary: Reply = status["chain"]["finality"]
    return summary


async def findings(home: Path) -> set[str]:
    return {one["code"] for one in (await typed(home, "doctor"))["findings"]}


async def test_missed_upgrade_keeps_the_final_chain_and_can_be_repeated(folder: Path) -> None:
    homes = Homes(folder, programs={0: unpack_program(folder / "release")}, rules=1)
    homes.make(range(2), *QUICK)
    founder, member = homes.path(0), homes.path(1)
    upgrade = ("network", "upgrade", "--yes", "--out")
    assert "only the founder" in (await typed(member, *upgrade, f"{folder}/no", expected=NO))["error"]
    assert "already begun" in (await typed(founder, *upgrade, f"{folder}/no", "--era", "0", expected=USAGE))["error"]

    async with homes.daemon(0):  # the old release does not reload its file, and nobody restarts it
        await homes.until(0, bool)
        missed = await typed(founder, *upgrade, f"{folder}/missed")
        before = (await homes.until(0, lambda status: status["chain"]["final_hour"] >= 3 * missed["era"]))[-1]
    await typed(member, "network", "update", f"{folder}/missed")

    homes.programs = {}
    async with homes.daemon(0):
        after = (await homes.until(0, bool))[-1]
        assert after["chain"]["final_hour"] >= before["chain"]["final_hour"]
        assert (finality(after)["rules"], finality(after)["adoption"]) == (1, None)
        assert "upgrade.missed" in await findings(founder)
        assert "rules 1" in (await typed(founder, "network", "admit", after["node"], expected=NO))["error"]

        await typed(founder, *upgrade, f"{folder}/second")
        await typed(member, "network", "update", f"{folder}/second")
        await homes.until(0, lambda status: finality(status)["rules"] == 3)
        assert "upgrade.missed" not in await findings(founder)
        assert "nothing to upgrade" in (await typed(founder, *upgrade, f"{folder}/no", expected=NO))["error"]

        revise = ("network", "revise", f"{folder}/file", "--out", f"{folder}/no")
        assert "predates the upgrade" in (await typed(founder, *revise, expected=USAGE))["error"]
        _, terms = load(folder / "second")
        identity = open_vault(Home(founder).vault.read_bytes(), None).identity
        for era, problem in ((0, "omits the upgrade"), (1_000, "already taken effect")):
            wrong = replace(terms, sequence=9, adoption_era=era, adoption_3_era=era)
            (folder / "wrong").write_text(write_file(seal_terms(wrong, identity), []))
            assert problem in (await typed(founder, "network", "update", f"{folder}/wrong", expected=USAGE))["error"]
    assert not (folder / "no").exists()


@pytest.mark.long
async def test_stored_network_upgrades_and_outlives_its_founder(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    unpack_data("7bd35fb", folder)
    network = folder / "network"
    first = network / "devnet.network"
    _, terms = load(first)
    stopped = int(1000 * (network / "0" / "log").stat().st_mtime)
    era = calendar_of(terms).era(stopped) + 4
    away_s = int(time.time()) - era_start(terms, era - 2) // 1000  # resume two eras before the upgrade
    released = unpack_program(folder / "release")
    shift = CLOCK_SHIFT.format(away_s=away_s)
    with (folder / "release" / "sitecustomize.py").open("a") as module:
        module.write(shift)
    (folder / "sitecustomize.py").write_text(shift + RELEASED_LONG_AGO)
    monkeypatch.setenv("PYTHONPATH", str(folder))
    homes = Homes(network, programs={2: released})
    founder, member, late = map(homes.path, range(3))

    # Another test may be using the stored port.
    port = free_port()
    Home(founder).write_settings({"listen": f"127.0.0.1:{port}"})
    moved, upgraded = f"{folder}/moved", f"{folder}/upgraded"
    await typed(founder, "network", "revise", str(first), "--bootstrap", f"/ip4/127.0.0.1/tcp/{port}", "--out", moved)
    for home in (founder, member, late):
        await typed(home, "network", "update", moved)

    async with AsyncExitStack() as until:
        running = [await until.enter_async_context(homes.daemon(number)) for number in range(3)]
        await homes.met(range(3))
        # Without a recent block the member may have missed an upgrade, so it does not advise one.
        await homes.until(1, lambda status: status["directory"] == 3 and "no_blocks_since" not in finality(status))
        ids = [(await homes.until(number, bool))[-1]["node"] for number in range(3)]
        assert "finality.founder" in await findings(member)
        await typed(founder, "network", "upgrade", "--yes", "--era", str(era), "--out", upgraded)
        # This member updates just too late: it rejects a new block, and then reconnects.
        await homes.until(1, lambda status: status["hour"] > era * terms.genesis.timing.era_hours)
        await typed(member, "network", "update", upgraded)
        words = [*released, "--home", str(late), "network", "update", upgraded]
        refused = await trio.run_process(words, capture_stderr=True, check=False)
        assert (refused.returncode, b"lucid-network 1" in refused.stderr) == (USAGE, True)

        await homes.until(1, lambda status: finality(status)["rules"] == 3)
        left_behind = (await homes.until(2, bool))[-1]
        assert left_behind["chain"]["final_hour"] < era * terms.genesis.timing.era_hours
        running[2].signal(signal.SIGTERM)
        await running[2].wait()
        await typed(late, "network", "update", upgraded)
        homes.programs = {}
        await until.enter_async_context(homes.daemon(2))
        await homes.until(2, lambda status: finality(status)["rules"] == 3)

        await typed(founder, "network", "admit", ids[1], ids[2])
        await homes.until(1, lambda status: finality(status)["voters"] == 3 and not finality(status)["indispensable"])
        running[0].signal(signal.SIGKILL)
        (folder / "input").write_bytes(bytes(10_000))
        session = (await typed(late, "record", "--input", f"{folder}/input"))["session"]
        epoch = (await homes.until(2, bool))[-1]["hour"]
        await homes.until(2, lambda status: status["chain"]["final_hour"] > epoch)
        verdict: Reply = {}
        with within(lambda: f"the new session is not final: {verdict}", TOGETHER_S):
            while (verdict := await typed(late, "verify", session))["anchored"] != "final":
                await trio.sleep(5)
        await typed(late, "export", session, "--anchored", "--out", f"{folder}/new.tar")

    for bundle in (folder / "owner" / "anchored.tar", folder / "new.tar"):
        for file in (str(first), upgraded):
            verdict = await typed(folder / "nobody", "verify", str(bundle), "--network", file)
            assert (verdict["valid"], verdict["anchored"]) == (True, "final"), (bundle, file)


def has_voter_proof(home: Path) -> bool:
    with stored_chain(Home(home)) as chain:
        return chain.voter_proof() is not None


async def run_release(program: list[str], home: Path, *words: str, expected: int = 0) -> str:
    """Run a command of an earlier release, check its exit code, and return all that it printed."""
    command = [*program, "--home", str(home), *words]
    done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    assert done.returncode == expected, done
    return (done.stdout + done.stderr).decode()


@pytest.mark.long
@pytest.mark.parametrize("has_founder", [True, False], ids=["founder", "voters"])
async def test_club_with_release_0_3_0_upgrades(folder: Path, has_founder: bool) -> None:
    released = check_out_program("c0da4dcd", folder / "release")
    homes = Homes(folder, programs={0: released, 2: released})
    alice, bob, carol, dave = map(homes.path, range(4))
    first, upgraded = f"{folder}/file", f"{folder}/upgraded"
    for number in range(4):
        await run_release(released, homes.path(number), "init", "--insecure-plaintext-keys", "--quota-gb", "1")
        homes.set(number, f'[network]\ntransport = "loopback"\nlisten = "127.0.0.1:{free_port()}"\n')
    ids = [open_vault(Home(home).vault.read_bytes(), None).identity.public.hex() for home in (alice, bob, carol)]
    timing = [f"--set={setting}" for setting in ("slot_s=2", "hour_slots=3", "rank_ms=150", "vote_ms=1300")]
    create = ("network", "create", "club", "--mode", "devnet", "--transport", "loopback", "--out", first)
    await run_release(released, alice, *create, *timing, "--founder", *ids)
    for home in (bob, carol):
        await run_release(released, home, "network", "join", first)

    async with AsyncExitStack() as until:
        running = {number: await until.enter_async_context(homes.daemon(number)) for number in range(3)}
        homes.programs = {}

        async def stop(number: int) -> None:
            running[number].signal(signal.SIGTERM)
            await running[number].wait()

        async def start(number: int) -> None:
            running[number] = await until.enter_async_context(homes.daemon(number))

        async def finalise(number: int) -> None:
            epoch = (await homes.until(number, bool))[-1]["hour"]
            await homes.until(number, lambda status: status["chain"]["final_hour"] > epoch)

        await homes.met(range(3))
        await stop(0)
        await finalise(2)  # this takes the votes of both releases
        # `status` shows a network's first final checkpoint a moment before its proof is on disk.
        await awaited("proof of the voters", lambda: has_voter_proof(carol))
        era = (await homes.until(1, bool))[-1]["hour"] // 3 + 3
        propose = ("network", "upgrade", "--yes", "--era", str(era), "--out")
        if has_founder:
            await typed(alice, *propose, upgraded)
            await typed(bob, "network", "update", upgraded)
            await start(0)
        else:
            assert not (await typed(carol, *propose, f"{folder}/proposal"))["installed"]
            await typed(bob, "network", "upgrade", "--yes", "--sign", f"{folder}/proposal", "--out", upgraded)
        assert "its first line" in await run_release(released, carol, "network", "update", upgraded, expected=USAGE)

        left_behind = (await homes.until(2, lambda status: status["hour"] > 3 * era + 3))[-1]
        assert left_behind["chain"]["final_hour"] < 3 * era
        assert "finality waits" in await run_release(released, carol, "status")
        await stop(2)
        await typed(carol, "network", "update", upgraded)
        assert "its first line" in await run_release(released, carol, "run", expected=USAGE)
        await start(2)
        await finalise(2)
        assert finality((await homes.until(2, bool))[-1])["rules"] == 3

        link = (await typed(bob, "network", "invite"))["invitation"]
        assert "file is invalid" in await run_release(released, dave, "network", "join", link, expected=UNAVAILABLE)
        assert (await typed(dave, "network", "join", link))["rules_3_era"] == era
        await start(3)
        (folder / "input").write_bytes(bytes(10_000))
        session = (await typed(bob, "record", "--input", f"{folder}/input"))["session"]
        await finalise(3)
        with within(lambda: "the session is not final", TOGETHER_S):
            while (await typed(bob, "verify", session))["anchored"] != "final":
                await trio.sleep(3)
        await typed(bob, "export", session, "--anchored", "--out", f"{folder}/new.tar")

    for file in (first, upgraded):
        verdict = await typed(folder / "nobody", "verify", f"{folder}/new.tar", "--network", file)
        assert (verdict["valid"], verdict["anchored"]) == (True, "final")
    await run_release(released, folder / "nobody", "verify", f"{folder}/new.tar", "--network", first)


@pytest.mark.long
async def test_running_node_adopts_storage_terms_beside_a_member_that_cannot(folder: Path) -> None:
    released = check_out_program("38064ca7", folder / "release")
    homes = Homes(folder, programs={4: released})
    homes.make(range(5))
    for number in range(1, 5):
        homes.set(number, "")
    upgraded = str(folder / "upgraded")
    async with AsyncExitStack() as daemons:
        for number in range(5):
            await daemons.enter_async_context(homes.daemon(number))
        await homes.until(0, lambda status: status["holders_current"] + status["holders_outdated"] == 4)
        # Placement learns of new holders in batches, a few seconds after the status counts them.
        before = await homes.until(0, lambda status: status["copies_wanted"] >= 3)
        assert before[-1]["copies_wanted"] == 3
        await typed(homes.path(0), "network", "upgrade", "--rules", "2", "--copies", "5", "--yes", "--out", upgraded)
        await homes.until(0, lambda status: status["copies_wanted"] == 4)
        update = [*released, "--home", str(homes.path(4)), "network", "update", upgraded]
        refused = await trio.run_process(update, capture_stderr=True, check=False)
        assert (refused.returncode, b"its first line is not" in refused.stderr) == (USAGE, True)


async def test_member_is_warned_of_storage_terms_until_it_installs_them(folder: Path) -> None:
    impatient = (
        "import runpy; from node.daemon.features import network_features as features; "
        "features.FILE_CHECK_DELAY_S = features.FILE_CHECK_INTERVAL_S = 0.2; "
        "runpy.run_module('node', run_name='__main__')"
    )
    homes, upgraded = Homes(folder, programs={1: (sys.executable, "-c", impatient)}, rules=3), str(folder / "upgraded")
    homes.make(range(2))
    await typed(homes.path(0), "network", "upgrade", "--lease", "3y", "--yes", "--out", upgraded)
    async with homes.daemon(0), homes.daemon(1):
        await homes.until(1, lambda status: status["newer_terms_peer"] in status["peers"])
        assert "upgrade.missed" in await findings(homes.path(1))
        assert "--yes" in (await typed(homes.path(1), "network", "update", expected=USAGE))["error"]
        installed = await typed(homes.path(1), "network", "update", "--yes")
        assert "lease      3 years" in "".join(installed["changes"]["after"])
        assert (homes.path(1) / "network").read_text() == Path(upgraded).read_text()
        await homes.until(1, lambda status: status["newer_terms_peer"] is None and status["peers"])
        assert (await typed(homes.path(1), "network", "update"))["changes"] is None
