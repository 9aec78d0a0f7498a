"""What a machine reports about its backups, and the chunks that a destination really holds."""

from node.cli import main
from node.health.check_home import check_backup, records
from tests.node.backup.machines import files_in


def printed(machine, *words):
    main(["--home", str(machine.path), *map(str, words)])
    return machine.capsys.readouterr().out


def problems(machine):
    """Return the codes of the failures that `doctor` finds, all of which `status` must show too."""
    codes = {"backup.failed", "backup.check_failed", "backup.deleted_copies", "sessions.damaged"}
    findings = [one for one in (*check_backup(machine.home), *records(machine.home)) if one.code in codes]
    status = printed(machine, "status")
    assert all(one.message in status for one in findings)
    return {one.code for one in findings}


def chunks_at(folder):
    return [folder / name for name in files_in(folder) if "chunks/" in name and len(name) > 40]
