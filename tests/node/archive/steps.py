"""What happens to a workstation and its archive."""

import shutil

from consensus.time_units import DAY_MS
from node.sessions.archive import collecting, sending
from node.sessions.archive.status import delivery_findings
from node.sessions.recording import recovery
from pipeline.clock import wall_ms


def linked(workstation, office, drop, *options):
    workstation("archive", "add", office.key, "--to", drop, "--name", "Office", *options)
    office("archive", "accept", workstation.home.path.name, workstation.key, "--from", drop, *options)
    return workstation


def exchange(workstation, office, rounds=2):
    for _ in range(rounds):
        sending.deliver(workstation.caller)
        collecting.collect(office.caller)


def objects(drop, kind="*"):
    return sorted(drop.glob(f"*/{kind}/*"))


def findings(machine, days=0):
    return {finding.code: finding.message for finding in delivery_findings(machine.home, wall_ms() + days * DAY_MS)}


def expire(machine, monkeypatch):
    """Apply a retention of one day, a week from now and again after the notice."""
    machine("store", "retention", "1 day")
    for days in (7, 9):
        monkeypatch.setattr(recovery, "wall_ms", lambda days=days: wall_ms() + days * DAY_MS)
        machine("recover")
    monkeypatch.setattr(recovery, "wall_ms", wall_ms)


def back_up(machine, disk):
    """Back up to a disk that is then taken away. The result connects it again."""
    disk.mkdir(exist_ok=True)
    machine("backup", "--to", disk)
    away = disk.rename(disk.with_suffix(".away"))
    return lambda: away.rename(disk)


def restore(machine, disk):
    """Replace a data directory with its backup."""
    keys = shutil.copy(machine.home.vault, disk.with_suffix(".vault"))
    shutil.rmtree(machine.home.path)
    machine("backup", "restore", machine.home.path, "--from", disk, "--keys", keys, "--replace-original")
