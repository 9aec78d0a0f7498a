"""Daemons of release 7bd35fb and of this checkout in one network replicate to and restore from each other."""

import shutil
import sys
from contextlib import AsyncExitStack

import pytest
import trio

from tests.released.archives import unpack_program
from tests.system.homes import Homes, typed, typed_here
from tests.system.waiting import within

pytestmark = pytest.mark.system
FAST = ("slot_s=1", "rank_ms=100", "vote_ms=601", "hour_slots=4")
OLD_OWNER, NEW_OWNER, OLD_HOLDER = 1, 2, 3


@pytest.fixture
def released(tmp_path):
    """The command that runs the old release in this environment."""
    return unpack_program(tmp_path / "release")


@pytest.mark.parametrize(
    "lose_disks", [False, pytest.param(True, marks=pytest.mark.long)], ids=["replicate", "restore"]
)
async def test_old_and_new_versions_replicate_and_restore_mutually(tmp_path, released, lose_disks):
    homes = Homes(tmp_path, programs={OLD_OWNER: released, OLD_HOLDER: released}, rules=1)
    homes.make(range(4), *FAST)
    for number in homes.programs:
        homes.set(number, "")  # today's template has sections that the release does not know
    (passphrase := tmp_path / "passphrase").write_text("correct horse battery\n")
    for number in (OLD_OWNER, NEW_OWNER):
        (tmp_path / f"film{number}").write_bytes(bytes([number]) * 50_000)
        typed_here(
            homes.path(number),
            "keys",
            "export",
            "--out",
            f"{tmp_path}/keys{number}",
            "--export-passphrase-file",
            str(passphrase),
        )

    async def as_owner(number, *words):
        program = homes.programs.get(number, (sys.executable, "-P", "-m", "node"))
        with within(lambda: f"{words} has not ended"):
            done = await trio.run_process(
                [*program, "--home", str(homes.path(number)), *words],
                capture_stdout=True,
                capture_stderr=True,
                check=False,
            )
        assert done.returncode == 0, done

    async with homes.daemon(0), homes.daemon(OLD_HOLDER):
        async with homes.daemon(OLD_OWNER), homes.daemon(NEW_OWNER):
            for number in (OLD_OWNER, NEW_OWNER):
                await homes.until(number, lambda status: status["holders"] == 4)
                await as_owner(number, "record", "--input", f"{tmp_path}/film{number}")
                await as_owner(number, "label", "last", f"film {number}")
            old = (await homes.until(OLD_OWNER, lambda status: status["sessions_replicated"] == 1))[-1]
            new = (
                await homes.until(
                    NEW_OWNER, lambda status: status["sessions_replicated"] == 1 and status["index"]["copies"] == 3
                )
            )[-1]
            assert "index" not in old, "it is the release"
            assert (new["holders_current"], new["holders_outdated"], new["index"]["durable_copies"]) == (1, 2, 1)
            status = await trio.run_process(
                [sys.executable, "-P", "-m", "node", "--home", str(homes.path(NEW_OWNER)), "status"],
                capture_stdout=True,
            )
            assert b"2 of 3 other storage nodes run an older version" in status.stdout
            logs = [
                (await homes.until(number, lambda _reply: True))[-1]["offsets"]["index"]["bytes"]
                for number in (OLD_OWNER, NEW_OWNER)
            ]
            await homes.until(OLD_HOLDER, lambda status: status["offsets"]["index"]["bytes"] >= max(logs))

        if not lose_disks:
            return

        async def lose_disk_and_restore(number):
            shutil.rmtree(homes.path(number))
            secret = ("--passphrase-file", str(passphrase))
            await as_owner(number, "keys", "import", f"{tmp_path}/keys{number}", *secret)
            await as_owner(number, "network", "join", str(tmp_path / "file"))
            homes.set(number, "")
            async with homes.daemon(number, before=("env", f"LUCID_PASSPHRASE_FILE={passphrase}")):
                await homes.until(number, lambda reply: reply["sessions"] == 1)
                await as_owner(number, "restore", "--all")
                await as_owner(number, "play", "last", "--out", f"{tmp_path}/out{number}", *secret)
                assert (tmp_path / f"out{number}").read_bytes() == (tmp_path / f"film{number}").read_bytes()
                assert [row["label"] for row in (await typed(homes.path(number), "sessions"))["sessions"]] == [
                    f"film {number}"
                ]

        await lose_disk_and_restore(OLD_OWNER)

    # Restore with only old-release daemons running, then upgrade the old release's data directory.
    homes.programs = {0: released, OLD_HOLDER: released}
    async with AsyncExitStack() as stack:
        for number in (0, OLD_HOLDER):
            await stack.enter_async_context(homes.daemon(number))
        await lose_disk_and_restore(NEW_OWNER)
        async with homes.daemon(OLD_OWNER, before=("env", f"LUCID_PASSPHRASE_FILE={passphrase}")):
            upgraded = (await homes.until(OLD_OWNER, lambda status: status["index"]["copies"] >= 2))[-1]
            assert (upgraded["sessions"], upgraded["failures"]) == (1, {})
