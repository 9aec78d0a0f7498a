"""A daemon's replica disk is unplugged, mounted read-only, moved and lost, in a private mount namespace."""

import random
import shutil

import pytest
import trio

from node.files.failures import load_failures
from node.home.data_directory import Home
from node.sessions.storage.replica_disk import DISK_FAILURE
from pipeline.child import child
from tests.system.homes import Homes, typed
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


async def test_storage_node_survives_faults_of_its_replica_disk(tmp_path):
    homes = Homes(tmp_path)
    homes.make(range(2))
    home, owner = Home(homes.path(0)), homes.path(1)
    disk, second, source, pid = (tmp_path / name for name in ("disk", "second", "source", "pid"))
    for folder in (disk, second, home.replicas):
        folder.mkdir()
    source.write_bytes(random.Random(1).randbytes(100_000))
    namespace = ["unshare", "--map-root-user", "--mount", "sh", "-c", 'echo $$ >"$0"; exec sleep 900', str(pid)]

    async def reported(text):
        await awaited(text, lambda: text in load_failures(home.path).get(DISK_FAILURE, "no problem"), 240)

    async with child(namespace), homes.daemon(1):
        await awaited("the namespace", lambda: pid.exists() and bool(pid.read_text()), 240)
        inside = ["nsenter", "--target", pid.read_text().strip(), "--user", "--mount", "--preserve-credentials"]
        await trio.run_process([*inside, "mount", "--bind", disk, home.replicas])
        async with homes.daemon(0, inside):
            await homes.until(1, lambda status: status["holders"] == 2)
            deleted, _ = [(await typed(owner, "record", "--input", str(source)))["session"] for _ in range(2)]
            await homes.until(1, lambda status: status["sessions_replicated"] == 2)
        await trio.run_process([*inside, "umount", home.replicas])
        async with homes.daemon(0, inside):
            await reported("is missing")
            await homes.met([0, 1])
            await trio.run_process([*inside, "mount", "--bind", "-o", "ro", disk, home.replicas])
            await reported("is read-only")
            files = {*disk.glob("??/*.replica")}
            held = (await homes.until(0, lambda status: True))[-1]["replicas_held"]
            await typed(owner, "delete", deleted, "--yes")
            await homes.until(0, lambda status: status["replicas_held"] < held)
            assert (await homes.until(1, lambda status: True))[-1]["replicas_leaving"]
            await trio.run_process([*inside, "mount", "-o", "remount,bind,rw", home.replicas])
            await reported("no problem")
            await homes.until(1, lambda status: not status["replicas_leaving"])
            assert not all(file.exists() for file in files)
            assert not [*home.replicas.iterdir()], "something was written to the mount point"

            home.write_settings({"replicas_at": str(second)})
            await awaited("the move", lambda: not (disk / "lucid-replicas").exists(), 240)
            assert not [*disk.glob("??/*.replica")]
            shutil.rmtree(owner / "chunks")
            await typed(owner, "restore", "--all")

            second.rename(tmp_path / "lost")
            second.mkdir()
            await reported("is missing")
            assert await typed(home.path, "store", "claim-replicas", "--yes") == {"directory": str(second)}
            await awaited("new replicas", lambda: any(second.glob("??/*.replica")), 240)
