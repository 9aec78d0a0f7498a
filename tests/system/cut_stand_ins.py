"""What some scripts of cut_commands.py need around them. All of it ends with the namespaces of power_cuts.py."""

import os
import shutil
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

import pytest
import trio

from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.appliance import service
from node.home.data_directory import Home
from node.payouts.batches.batch import BatchFile, PayrollBatch
from node.payouts.payrolls.payroll import payroll_hash
from node.payouts.payrolls.period_close import PayrollCalculator
from node.wallet.vault import Secrets, seal_vault
from tests import mongod
from tests.node.access.owner_commands import save_grant
from tests.node.appliance.apt_machine import new_signer, ubuntu_machine
from tests.node.payouts.periods import CALENDAR, OTHER, TERMS, Paid, calculator_of, history, period_end
from tests.node.updates.publishers import SEEDS, USUAL, Publishers
from tests.node.wallet import software_tpm
from tests.system import cut_patches
from tests.system.cut_commands import INIT
from tests.system.power_cuts import run

SYSTEMCTL = """case $1 in
--version) exec {real} --version ;;
enable | disable | add-wants) exec {real} --root=/ $(echo "$@" | sed s/--now//) ;;
esac"""
"""It makes and removes the real links, and starts nothing."""


def _add_program(name, script):
    (folder := Path("/run/bin")).mkdir(exist_ok=True)
    (folder / name).write_text(f"#!/bin/sh\n{script}\n")
    (folder / name).chmod(0o755)
    os.environ["PATH"] = f"{folder}:{os.environ['PATH']}"


def _patch_commands(machine, function):
    machine.program = (cut_patches.__name__, function.__name__)
    function(pytest.MonkeyPatch())  # for the forks that repeat a command


@contextmanager
def _key_devices(_machine, _known):
    Path("/run/tokens").mkdir()
    Path("/run/softhsm").write_text("directories.tokendir = /run/tokens\nlog.level = ERROR\n")
    os.environ["SOFTHSM2_CONF"] = "/run/softhsm"
    run("softhsm2-util", "--init-token", "--free", "--label", "safe", "--so-pin", "314159", "--pin", "271828")
    with software_tpm.machine(Path("/run/tpm")) as address:
        os.environ["TPM2TOOLS_TCTI"] = address
        yield


@contextmanager
def _grant(machine, known):
    machine.run_script([f"a {INIT}"], known, cuts_syncs=False)
    save_grant(Home(machine.data / "a"), b"g" * 32)
    yield


@contextmanager
def _database(machine, known):
    def restore(collections):
        with servers.client(mongod.PORT) as client:
            client.drop_database("lucid")
            for name, options, documents in collections:
                collection = client.lucid.create_collection(name, **options)
                if documents:
                    collection.insert_many(documents)

    def save():
        with servers.client(mongod.PORT) as client:
            collections = map(client.lucid.get_collection, client.lucid.list_collection_names())
            return partial(restore, [(each.name, each.options(), [*each.find()]) for each in collections])

    with mongod.servers() as servers:
        known["url"] = servers.replica_set("rs", range(mongod.PORT, mongod.PORT + 1)).format("lucid")
        machine.save_server = save
        yield


def _link_programs_of_opt(folder):
    """Keep the programs in /opt, which may include this Python, within reach while a folder hides it."""
    (real := Path("/run/opt")).mkdir()
    run("mount", "--rbind", "/opt", real)
    for program in real.iterdir():
        if program.name != "lucid":
            (folder / program.name).symlink_to(program)


@contextmanager
def _system(machine, _known):
    for name in ("etc/systemd/system", "opt"):
        (machine.user / name).mkdir(parents=True)
    _link_programs_of_opt(machine.user / "opt")
    for name in ("passwd", "group", "ld.so.cache"):
        shutil.copy(f"/etc/{name}", machine.user / "etc")
    _add_program("systemctl", SYSTEMCTL.format(real=shutil.which("systemctl")))
    service.BOOTED.mkdir(parents=True)
    machine.system_directories = ("etc", "opt")
    with machine.system_mounted():
        yield


@contextmanager
def _releases(machine, known):
    publishers = Publishers(Path("/run"))
    for version in ("1.0", "1.1"):
        publishers.release(version)
        shutil.copytree(publishers.folder.path, f"/run/{version}")
    with _system(machine, known):
        yield


@contextmanager
def _publishers(machine, _known):
    Publishers(machine.user)
    for name in USUAL:
        (machine.user / name).write_bytes(seal_vault(replace(Secrets.generate(), identity_seed=SEEDS[name]), None))
    _add_program("mmdebstrap", "tar -c --no-recursion -C / usr")
    _patch_commands(machine, cut_patches.tiny_builds)
    yield


@contextmanager
def _wrong_payrolls(machine, known):
    machine.run_script([f"a {INIT}"], known, cuts_syncs=False)
    chain, folder = history(), Home(machine.data / "a").payrolls
    (folder / "inbox").mkdir(parents=True)
    calculator_of(chain, folder)  # makes the periods final
    too_little = Paid((period_end(0), OTHER, 500 * USDT), (period_end(1), OTHER, 100 * USDT))
    wrong = trio.run(PayrollCalculator(chain, TERMS, CALENDAR, folder, too_little).closed, 1)
    batch = PayrollBatch(1, payroll_hash(wrong), 0, 0, 0, bytes(32), 0, 0, 0, 0, ())
    (folder / "inbox/1.batch").write_bytes(pack(BatchFile(TERMS.network, batch, ())))
    _patch_commands(machine, cut_patches.payroll_handlers)
    yield
    assert known["last"]["kept"]


@contextmanager
def _apt(machine, _known):
    """Only what Lucid writes is on the disk. Each boot finds apt's and dpkg's own files as they were at first."""
    signers = [new_signer(Path(mkdtemp(dir="/run"))) for _ in range(2)]
    root = ubuntu_machine(cut_patches.TOR_PROJECT.parent, signers, pytest.MonkeyPatch()).root
    (root / "usr/share/keyrings").mkdir(parents=True)
    for name, place in (("etc", "etc"), ("usr/share/keyrings", "etc/keyrings")):
        (root / name).symlink_to(shutil.move(root / name, machine.user / place))
    run("tar", "-cf", "/run/apt.tar", "-C", root, "var", "usr/bin")

    def restore():
        shutil.rmtree(root / "var")
        run("tar", "-xf", "/run/apt.tar", "-C", root)

    machine.save_server = lambda: restore
    _patch_commands(machine, cut_patches.local_tor_project)
    yield


STAND_INS = {
    "key devices": _key_devices,
    "grants": _grant,
    "database": _database,
    "services": _system,
    "updates": _releases,
    "publishing": _publishers,
    "payrolls": _wrong_payrolls,
    "apt": _apt,
}
