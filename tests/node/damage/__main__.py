"""The damage sweep: `python -m tests.node.damage [--sample N] [PATTERN ...]` prints each fault, and then exits with 1.

A pattern is a kind of file, with or without a damage: `redo`, `'web/*:emptied'`.
"""

import argparse
import os
import random
import sys
import tempfile
from functools import cache
from pathlib import Path

import trio

import tests.conftest  # noqa: F401 - the guards against outside connections
from node import cli
from node.alerts import overflow
from node.health import check_network, check_system
from node.health.state_catalog import STATE_FILES
from node.search import languages
from node.store import disk_full
from node.upkeep import scheduler
from node.wallet import sign_in_factors, vault
from node.web.rendering import TEMPLATES
from tests.node.damage import used_home
from tests.node.damage.cases import Snapshot, cases_in
from tests.node.damage.expectations import NOT_SWEPT
from tests.node.damage.sweep import Sweep
from tests.node.lifecycle.traces import PATHS
from tests.node.wallet import software_tpm

_FOR_MEMBERS = "eras/* since payrolls/ payrolls/stages"
"""Files that a standalone node has too, but that only the daemon of a member reads."""
_OVERRIDES = "-dac_override,-dac_read_search"


def obey_permissions():
    """Start again without the capabilities with which root reads every file."""
    with tempfile.NamedTemporaryFile() as file:
        os.chmod(file.name, 0)
        can_override = os.access(file.name, os.R_OK)
    if can_override:
        os.execvp("setpriv", ["setpriv", f"--bounding-set={_OVERRIDES}", f"--inh-caps={_OVERRIDES}", *sys.orig_argv])


def prepare(root):
    """Isolate this process from the user's session, and remove the costs that do not depend on a data directory."""
    for name in [name for name in os.environ if name.startswith(("XDG_", "LUCID_", "DBUS_")) or "DISPLAY" in name]:
        del os.environ[name]
    overflow.MEMORY = root  # so that no copy outlives its case
    os.environ.update(HOME=str(root), XDG_RUNTIME_DIR=str(root), LUCID_PASSPHRASE_FILE=str(root / "passphrase"))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    for module in (vault, sign_in_factors):
        module.OPS, module.MEMORY_BYTES = 1, 8 << 10
    disk_full.BALLAST_BYTES = disk_full.LEAST_BYTES
    os.fsync = os.fdatasync = lambda _fd: None
    for check in ("packages", "system_packages", "encoder", "screen", "clock", "boot"):
        setattr(check_system, check, lambda *_arguments: ())
    run_in_child = scheduler.run_in_child
    scheduler.run_in_child = (
        lambda program, home, job, *rest: (  # `search --index` and `backup check` run the same code
            trio.sleep_forever() if job.name in {"index", "read_back"} else run_in_child(program, home, job, *rest)
        )
    )
    check_network._check_tor = lambda home, config: check_network._check_version(home, config, "Tor version 9.9.9.9.")
    languages.ocr_state = cache(languages.ocr_state)
    languages.ocr_state("auto")
    parser = cli.parser()
    cli._lazy_parser = lambda: parser
    for name in TEMPLATES.list_templates():
        TEMPLATES.get_template(name)


def stages(used):
    """Yield after each stage. All but the first start from the first."""
    used_home.use_standalone(used)
    standalone = Snapshot(used.root)
    yield
    for stage in (
        used_home.crash_recorder,
        used_home.use_rare_features,
        used_home.interrupt_store_move,
        used_home.use_network,
        used_home.interrupt_network_move,
    ):
        standalone.restore()
        stage(used)
        yield


def sweep_all(used, is_chosen):
    """Yield the faults of the chosen cases, each in the first stage that has its kind of file."""
    seen, count = set(), 0
    absent = {kind.pattern for kind in STATE_FILES}
    for _ in stages(used):
        absent = {pattern for pattern in absent if not any(used.home.path.glob(pattern))}
        is_member = used.home.network.exists()
        cases = [
            case for case in cases_in(used.home) if case.kind not in seen or (is_member and case.matches(_FOR_MEMBERS))
        ]
        seen |= {case.kind for case in cases}
        if cases := [case for case in cases if case.kind.split("/")[0] not in NOT_SWEPT and is_chosen(case)]:
            sweep = Sweep(used)
            for case in cases:
                yield from (f"{case}: {fault}" for fault in sweep.faults(case))
            count += len(cases)
    entries = {kind.split("/")[0] for kind in seen}
    for entry in sorted((set(PATHS) - entries | absent) - NOT_SWEPT.keys()):
        yield f"{entry}: neither in the used data directory nor in NOT_SWEPT"
    for entry in sorted((entries | {path.split("/")[0] for path in NOT_SWEPT}) - set(PATHS)):
        yield f"{entry}: not listed in node/sessions/parts.py"
    print(f"swept {count} cases")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("patterns", nargs="*", default=["*"])
    parser.add_argument("--sample", type=int, default=1, metavar="N", help="try about one case in N")
    parser.add_argument("--part", type=int, default=0, help="which of the N samples to try, from 0")
    args = parser.parse_args()

    def is_chosen(case):
        return case.matches(" ".join(args.patterns)) and random.Random(str(case)).randrange(args.sample) == args.part

    obey_permissions()
    code = 0
    with tempfile.TemporaryDirectory(prefix="sweep-") as folder, software_tpm.machine(Path(folder, "tpm")) as tpm:
        os.environ["TPM2TOOLS_TCTI"] = tpm
        used = used_home.UsedHome(Path(folder, "owner"))
        used.root.mkdir()
        prepare(used.root)
        for fault in sweep_all(used, is_chosen):
            print(fault.replace(str(used.home.path), "HOME"), flush=True)
            code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
