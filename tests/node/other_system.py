"""Run lucid-node on Linux as if on another system: `python other_system.py darwin|win32 ARGUMENTS`.

Lucid's own modules see a `sys`, `os`, `signal` and so on that have only the names of that system and, for Windows,
follow its rules for files. The standard library and the dependencies have their own ports, so they see the real ones.
This finds Lucid's uses of Linux; it cannot show that the real system behaves as modelled here.
Source: the availability notes in Python's library reference.
"""

import builtins
import errno
import mmap
import os
import sys
from types import ModuleType

OURS = ("consensus", "pipeline", "node")
LINUX_ONLY = {
    "os": "O_PATH O_TMPFILE O_DIRECT O_NOATIME fdatasync memfd_create pidfd_open posix_fallocate posix_fadvise pipe2 "
    "sched_getaffinity setresuid setresgid getxattr setxattr eventfd splice copy_file_range",
    "time": "CLOCK_BOOTTIME",
    "socket": "SO_PEERCRED AF_NETLINK",
    "select": "epoll",
    "errno": "EUCLEAN ENOMEDIUM EREMOTEIO",
    "signal": "SIGRTMIN SIGPWR pidfd_send_signal",
    "mmap": "MAP_POPULATE MADV_HUGEPAGE",
}
UNIX_ONLY = {
    "os": "O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK O_NOCTTY O_SYNC getuid geteuid getgid getegid chown fchown "
    "fchmod statvfs fstatvfs fork killpg setsid pread pwrite readv writev fwalk mkfifo uname sysconf nice sync "
    "getloadavg set_blocking get_blocking",
    "time": "clock_gettime clock_gettime_ns CLOCK_MONOTONIC tzset",
    "socket": "AF_UNIX",
    "select": "poll",
    "signal": "SIGHUP SIGQUIT SIGKILL SIGPIPE SIGALRM SIGCHLD SIGCONT SIGSTOP SIGTSTP SIGUSR1 SIGUSR2 SIGWINCH alarm "
    "setitimer pthread_sigmask",
    "mmap": "PROT_READ PROT_WRITE MAP_SHARED MAP_PRIVATE MADV_DONTNEED MADV_SEQUENTIAL",
}
UNIX_MODULES = ("pwd", "grp", "fcntl", "resource", "termios", "tty", "pty", "syslog")
O_BINARY = 1 << 30


def without(module: ModuleType, names: str, **replaced: object) -> ModuleType:
    copy = ModuleType(module.__name__)
    vars(copy).update({name: value for name, value in vars(module).items() if name not in names.split()}, **replaced)
    return copy


def exists(path) -> bool:
    return not str(path).startswith(("/proc", "/sys")) and os.path.exists(path)


def windows_open(path, flags, mode=0o777) -> int:
    if os.path.isdir(path):
        raise PermissionError(errno.EACCES, "Permission denied", str(path))
    assert flags & O_BINARY or not flags & os.O_CREAT, f"{path} would be written in text mode"
    return os.open(path, flags & ~O_BINARY, mode)


def refuse_if_open(path) -> None:
    if any(os.path.realpath(f"/proc/self/fd/{fd}") == os.path.realpath(path) for fd in os.listdir("/proc/self/fd")):
        raise PermissionError(errno.EACCES, "The file is being used by another process", str(path))


def windows_replace(source, target) -> None:
    refuse_if_open(source)
    refuse_if_open(target)
    os.replace(source, target)


def windows_rename(source, target) -> None:
    if os.path.lexists(target):
        raise FileExistsError(errno.EEXIST, "Cannot create a file when that file already exists", str(source))
    windows_replace(source, target)


def windows_mmap(fileno, length, *, access=mmap.ACCESS_DEFAULT) -> mmap.mmap:
    return mmap.mmap(fileno, length, access=access)


def pretend(system: str) -> None:
    """Give Lucid's modules the other system's view of the standard library from now on."""
    is_windows = system == "win32"
    replaced = {"sys": {"platform": system}, "os": {"path": without(os.path, "", exists=exists)}}
    if is_windows:
        replaced["os"] |= {"O_BINARY": O_BINARY, "open": windows_open, "name": "nt"}
        replaced["os"] |= {"rename": windows_rename, "replace": windows_replace}
        replaced["mmap"] = {"mmap": windows_mmap}
        for stream in (sys.stdout, sys.stderr):
            stream.reconfigure(encoding="cp1252", newline="\r\n")  # as for a pipe in western Europe
    real_import = builtins.__import__
    views = {
        name: without(
            real_import(name),
            f"{LINUX_ONLY.get(name, '')} {UNIX_ONLY.get(name, '') if is_windows else ''}",
            **replaced.get(name, {}),
        )
        for name in ("sys", *LINUX_ONLY)
    }

    def import_for_caller(name, scope=None, local_scope=None, fromlist=(), level=0):
        if not level and (scope or {}).get("__name__", "").partition(".")[0] in OURS:
            if is_windows and name in UNIX_MODULES:
                raise ModuleNotFoundError(f"No module named {name!r}", name=name)
            if name in views:
                return views[name]
        return real_import(name, scope, local_scope, fromlist, level)

    builtins.__import__ = import_for_caller


if __name__ == "__main__":
    pretend(sys.argv.pop(1))
    from node.__main__ import main

    sys.exit(main())
