"""A firm's machines, drop and backup disks, driven through the commands, and where each recording physically is.

This uses only what release 0.7.0 has too, so that the same lifetimes can be run on its code.
"""

import errno
import io
import json
import random
import shutil
import subprocess
import sys
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from pathlib import Path
from unittest.mock import patch

import trio
from blake3 import blake3

from node.alerts.rules import DAY_MS  # 0.7.0 has no consensus.time_units
from node.backup.calls import IMPORT_RECORDS
from node.backup.restores.record_import import RecordImportApi
from node.backup.restores.restore import ChunkLocator
from node.backup.storage.contents import pack_rows
from node.cli import main
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore
from node.sessions.archive.drop import CHUNKS, PARCELS, DropAccess, Parcel
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.index.annotations import Annotations
from node.sessions.index.entry_view import INDEX
from node.sessions.local_fallback import NodeCaller
from node.sessions.open_home import open_for_writing
from node.sessions.read_home import open_for_reading
from node.sessions.received.intake import verify_records
from node.sessions.recording import recovery
from node.store.reading import has_store
from node.wallet.passphrases import unlock
from node.wallet.vault import seal_vault
from pipeline.clock import wall_ms

DYING_RECORDER = """
import os, sys
from node.cli import main
from node.sessions.records import StoreLedger
StoreLedger.closed = lambda *_: os._exit(9)
main(sys.argv[1:])
"""


class Machine:
    """A data directory with unencrypted keys. Calling it runs a command, and returns its JSON and its exit code."""

    def __init__(self, folder: Path, name: str):
        self.name, self.home = name, Home(folder / name)
        self("init", "--insecure-plaintext-keys")
        self.secrets = unlock(self.home, None)
        self.key = self.secrets.identity.public.hex()

    def __repr__(self):
        return self.name

    def __call__(self, *words, codes=(0,)):
        output, errors = io.StringIO(), io.StringIO()
        with redirect_stdout(output), redirect_stderr(errors):
            code = main(["--home", str(self.home.path), "--json", *map(str, words)])
        assert code in codes, (self.name, words, code, output.getvalue(), errors.getvalue())
        return {**json.loads((output.getvalue().splitlines() or ["{}"])[-1]), "code": code}

    def rows(self):
        return {row["session"]: row for row in self("sessions", "--all")["sessions"]}

    def chunk(self, digest: bytes) -> Path:
        return self.home.chunks / digest.hex()[:2] / digest.hex()

    def chunks(self):
        return {bytes.fromhex(file.name) for file in self.home.chunks.glob("??/*")}

    def plays(self, recording):
        file = self.home.path.with_suffix(".extracted")
        file.unlink(missing_ok=True)
        self("extract", recording.session, "--out", file, codes=(0, 1, 2, 3))
        return file.exists() and file.read_bytes() == recording.data

    def expire(self):
        """Apply a retention of one day, a week from now and again after the notice."""
        self("store", "retention", "1 day")
        for days in (7, 9):
            with patch.object(recovery, "wall_ms", lambda days=days: wall_ms() + days * DAY_MS):
                self("recover", codes=(0, 1))
        self("store", "retention", "")

    def index(self):
        if not has_store(self.home.store):
            return []
        with open_for_reading(self.home.records) as reader:
            return [(key[0], body) for key, body in reader.scan(INDEX)]

    def merge(self, index):
        """Do what a running node does with a paired device's updates. Only the overlay is left out."""
        NodeCaller(self.home, None).ask(
            IMPORT_RECORDS,
            {},
            lambda opened, own, control: RecordImportApi(SessionDeleter(opened.library, own, wall_ms)).register(
                control
            ),
            file=pack_rows([(INDEX.encode(), pack_rows(index))]),
        )

    def pair_with(self, origin: "Machine"):
        self.secrets = replace(self.secrets, masters=origin.secrets.masters)
        self.home.vault.write_bytes(seal_vault(self.secrets, None))

        async def enter_devices():
            async with open_for_writing(origin.home, origin.home.config(), origin.secrets) as opened:
                for each in (origin, self):
                    await Annotations(opened.store, opened.chunks, origin.secrets).edit(
                        lambda index, each=each: index.add_device(bytes.fromhex(each.key), wall_ms(), each.name)
                    )

        trio.run(enter_devices)
        self.merge(origin.index())


@dataclass(frozen=True)
class Recording:
    number: int
    session: str
    recorder: Machine
    data: bytes
    chunks: frozenset[bytes]

    def __repr__(self):
        return f"recording {self.number} of {self.recorder} ({self.session[:12]})"


class Firm:
    """Two workstations, an archive and its paired laptop. The backup disks are connected only while they are used."""

    def __init__(self, folder: Path):
        self.folder, self.drop = folder, folder / "drop"
        self.drop.mkdir()
        self.office, self.laptop = Machine(folder, "office"), Machine(folder, "laptop")
        self.laptop.pair_with(self.office)
        self.workstations = {name: self.install(name) for name in ("ann", "bob")}
        self.accept_workstations()
        self.recordings = list[Recording]()

    def install(self, name):
        workstation = Machine(self.folder, name)
        workstation("archive", "add", self.office.key, "--to", self.drop, "--name", "Office")
        return workstation

    def accept(self, workstation):
        self.office("archive", "accept", workstation.name, workstation.key, "--from", self.drop)

    def sources(self):
        return {source["key"] for source in self.office("archive", "status")["sources"]}

    def accept_workstations(self):
        for workstation in (each for each in self.workstations.values() if each.key not in self.sources()):
            self.accept(workstation)

    def record(self, workstation, *, crashes=False):
        number = len(self.recordings)
        file, data = self.folder / "input", random.Random(number).randbytes(9000)
        file.write_bytes(data)
        words = ("record", "--input", file, "--chunk-bytes", "4096:5000")
        if crashes:
            workstation("recover", codes=(0, 1))  # so that the new chunks are all of this recording
        before = workstation.chunks()
        if crashes:
            command = [sys.executable, "-P", "-c", DYING_RECORDER, "--home", workstation.home.path, *words]
            assert subprocess.run(command, capture_output=True, check=False).returncode == 9
            (session,) = (folder.name for folder in workstation.home.journals.directories())
        else:
            session = workstation(*words)["session"]
        self.recordings.append(Recording(number, session, workstation, data, frozenset(workstation.chunks() - before)))
        return self.recordings[-1]

    @contextmanager
    def connected(self, disk, machine):
        """Yield a machine's directory on a disk."""
        away, place = self._shelved(disk, machine), self.folder / f"{disk}-{machine.name}"
        away.mkdir(exist_ok=True)
        away.rename(place)
        try:
            yield place
        finally:
            place.rename(away)

    def _shelved(self, disk, machine):
        return self.folder / f"shelved-{disk}-{machine.name}"

    def restore(self, disk, machine):
        keys = self.folder / "keys"
        keys.write_bytes(seal_vault(machine.secrets, None))
        shutil.rmtree(machine.home.path)
        with self.connected(disk, machine) as place:
            words = ("--from", place, "--keys", keys, "--replace-original")
            machine("backup", "restore", machine.home.path, *words, codes=(0, 1))

    @contextmanager
    def power_cut(self, after):
        """Fail every change of the drop after the first few."""
        changes = iter(range(after))

        def limited(change):
            def attempt(store, *arguments):
                if next(changes, None) is None:
                    raise OSError(errno.EIO, "the power is gone")
                change(store, *arguments)

            return attempt

        kind = DirectoryObjectStore
        with patch.object(kind, "_write", limited(kind._write)), patch.object(kind, "_unlink", limited(kind._unlink)):
            yield

    def copies(self, disks):
        """Return the places that have every chunk of each recording, as pairs of the holder and the medium."""
        found = {recording: set() for recording in self.recordings}
        for machine in {self.office, *(recording.recorder for recording in self.recordings)}:
            own = [each for each in self.recordings if machine in (self.office, each.recorder)]
            for medium, has in self._media(machine, disks):
                for recording in (each for each in own if all(map(has, each.chunks))):
                    found[recording].add((machine, medium))
        return found

    def _media(self, machine, disks):
        def is_intact(digest):
            return machine.chunk(digest).exists() and blake3(machine.chunk(digest).read_bytes()).digest() == digest

        yield "library", is_intact
        for disk in (disk for disk in disks if self._shelved(disk, machine).exists()):
            locator = ChunkLocator(DirectoryObjectStore(self._shelved(disk, machine)), machine.secrets)
            yield disk, lambda digest, locator=locator: locator.size(digest) is not None
        if machine is not self.office:
            drop = DropAccess(
                DirectoryObjectStore(self.drop), machine.secrets.identity, "to", bytes.fromhex(self.office.key)
            )
            parcels = (drop.record(Parcel, name, own=True) for name in drop.ours if name.startswith(PARCELS))
            verdicts = (verify_records(memoryview(parcel.bundle)) for parcel in parcels if parcel.has_recording)
            named = {chunk.file for verdict in verdicts for chunk in verdict.chunks}
            yield "drop", lambda digest: digest in named and drop.name(CHUNKS, digest) in drop.ours
