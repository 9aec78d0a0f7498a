"""How many processes and how much memory a guest's programs get. The rest stays free for the recorder.

Resource limits always apply. Linux counts processes for each user namespace, but memory only for each process, and it
does not count root's processes. A cgroup limits both in total, so the programs also get one where systemd has delegated
some to this user: in a desktop session, and in a device's unit. Source: getrlimit(2), the kernel's cgroup-v2.rst, and
systemd's CGROUP_DELEGATION.md.
"""

import os
import resource
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

PROCESSES_MAX: Final = 4096
"""The processes and threads of one desktop, unless that is more than half of what the owner may still start."""
SPARED_MEMORY_BYTES: Final = 1 << 30
"""The least memory that a desktop leaves to the rest of the machine."""
_CGROUPS: Final = Path("/sys/fs/cgroup")
_OWN_CGROUP: Final = Path("/proc/self/cgroup")
_CONTROLLERS: Final = ("memory", "pids")
_KEEPER: Final = "lucid-keeper"
_REMOVAL_ATTEMPTS: Final = 40


@dataclass(frozen=True, slots=True)
class Budget:
    """What the programs of one desktop may use."""

    processes: int
    memory_bytes: int


def guest_budget() -> Budget:
    """Return the budget for a new desktop. Blocks."""
    rooms = [2 * PROCESSES_MAX]
    if (allowed := resource.getrlimit(resource.RLIMIT_NPROC)[0]) != resource.RLIM_INFINITY:
        rooms.append(allowed - _own_threads())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    for cgroup in _own_cgroups():
        with suppress(OSError, ValueError):  # it has no such limit
            rooms.append(_number(cgroup / "pids.max") - _number(cgroup / "pids.current"))
        with suppress(OSError, ValueError):
            memory = min(memory, _number(cgroup / "memory.max"))
    return Budget(max(min(rooms) // 2, 1), max(memory - max(SPARED_MEMORY_BYTES, memory // 4), memory // 2))


@contextmanager
def budget_cgroup(budget: Budget) -> Iterator[Path | None]:
    """Yield a new cgroup that enforces a budget, or None if none is delegated."""
    cgroup = None
    try:
        with suppress(OSError):  # the resource limits still apply
            if parent := _delegated_parent():
                cgroup = Path(tempfile.mkdtemp(prefix="lucid-desktop-", dir=parent))
                _write(cgroup / "pids.max", budget.processes)
                _write(cgroup / "memory.max", budget.memory_bytes)
        yield cgroup
    finally:
        if cgroup:
            _remove(cgroup)


def _delegated_parent() -> Path | None:
    """Return the nearest delegated cgroup whose children can have limits."""
    for cgroup in filter(_is_delegated, _own_cgroups()):
        if _words(cgroup / "cgroup.procs") == {str(os.getpid())} and _has_controllers(cgroup / "cgroup.controllers"):
            if cgroup.name == _KEEPER or not _is_marked(cgroup):
                continue
            # This is a unit's own cgroup, which cannot have both processes and children with limits.
            (cgroup / _KEEPER).mkdir(exist_ok=True)
            _write(cgroup / _KEEPER / "cgroup.procs", os.getpid())
            _write(cgroup / "cgroup.subtree_control", " ".join(f"+{name}" for name in _CONTROLLERS))
        if _has_controllers(cgroup / "cgroup.subtree_control"):
            return cgroup
    return None


def _is_delegated(cgroup: Path) -> bool:
    """Return whether this user may manage a cgroup. Root owns all of them, so only systemd's mark counts."""
    is_owned = cgroup.exists() and cgroup.stat().st_uid == os.geteuid()
    return is_owned and (os.geteuid() != 0 or _is_marked(cgroup))


def _is_marked(cgroup: Path) -> bool:
    return "user.delegate" in os.listxattr(cgroup)


def _has_controllers(file: Path) -> bool:
    return _words(file).issuperset(_CONTROLLERS)


def _own_cgroups() -> list[Path]:
    """Return the cgroup of this process and those above it."""
    with suppress(OSError):
        for line in _OWN_CGROUP.read_text(encoding="utf-8").splitlines():
            if line.startswith("0::/") and (_CGROUPS / "cgroup.controllers").exists():
                own = _CGROUPS / line.removeprefix("0::/")
                return [cgroup for cgroup in (own, *own.parents) if cgroup.is_relative_to(_CGROUPS)]
    return []


def _own_threads() -> int:
    count = 0
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited
            count += len(os.listdir(process / "task")) if process.stat().st_uid == os.getuid() else 0
    return count


def _remove(cgroup: Path) -> None:
    """Remove a cgroup whose processes have been killed. If one takes too long, systemd removes it with its parent."""
    for _attempt in range(_REMOVAL_ATTEMPTS):
        with suppress(OSError):
            cgroup.rmdir()
            return
        time.sleep(0.025)


def _number(file: Path) -> int:
    return int(file.read_bytes())


def _words(file: Path) -> set[str]:
    return set(file.read_text(encoding="ascii").split())


def _write(file: Path, value: int | str) -> None:
    file.write_text(str(value), encoding="ascii")
