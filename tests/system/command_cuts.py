"""Power cuts at each sync of a command, and as soon as it has exited.

Data directories are on one disk and the user's files on another. On a shared disk, the sync of the administrative log
that ends most commands would also store every rename and removal.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import traceback
from contextlib import chdir, contextmanager, nullcontext, suppress
from functools import partial
from hashlib import file_digest
from pathlib import Path

from node.cli import main, parser
from node.exits import NO
from pipeline.programs import python_command
from tests.system.cut_commands import SCRIPTS
from tests.system.cut_stand_ins import STAND_INS
from tests.system.power_cuts import SYNCS, LoopDisk, run, short_directory, without_syncs
from tests.system.waiting import wait_blocking

REBUILT = re.compile(
    r"(^|/)(lock\.mdb|owner|\.reserve|[^/]*\.lock|lock|log|revision|\.cache/.*|cached-[^/]*"
    r"|tor(-commands)?/(torrc|(data/)?(state|control_auth_cookie)))$"
)
"""Files that do not matter after a restart."""
NOTICES = re.compile(r"/(admin-log|alerts)/")
"""These tell of work once it is done, so an interrupted command may have done its work without them."""
INSTALLED = re.compile(r"user/(etc/.*|opt/lucid/(current|proven|versions/.*\.py))")
"""A repeated command must leave these exactly as an uninterrupted one does."""
CHECKS = ("recover", "sessions", "scrub --no-repair", "log")
"""These succeed in every healthy data directory."""
ANSWER_NO = re.compile(r"leave --no-wait|wallet signers|doctor --online")
"""These exit with 1 although they have done their work."""
USER_FILES = Path("/usr/local/share")
"""Root installs completions and menu entries here, so the user's disk must hide the real directory."""
FIRST_SYNCS, THEN_EVERY = 40, 100
"""A command with hundreds of syncs repeats one step, so only some of the later ones get a cut."""


def contents(*roots):
    found = {}
    for number, root in enumerate(roots):
        for folder, folders, names in os.walk(root):
            for path in (os.path.join(folder, name) for name in (*folders, *names)):
                name = f"{('data', 'user')[number]}/{os.path.relpath(path, root)}"
                if os.path.islink(path):
                    found[name] = os.readlink(path)
                elif os.path.isfile(path) and not REBUILT.search(name):
                    try:
                        with open(path, "rb") as file:
                            found[name] = file_digest(file, "sha256").digest()
                    except FileNotFoundError:  # a daemon has just removed it
                        continue
    return found


def _differing(one, other):
    return {name for name, _ in one.items() ^ other.items()}


def _each_sync(command, **options):
    """Run a command that must succeed, and yield while it is stopped after each of its syncs."""
    read, write = os.pipe()
    trace = ["strace", "-fqq", f"-o/dev/fd/{write}", f"-etrace={SYNCS}", f"-einject={SYNCS}:signal=STOP"]
    process = subprocess.Popen([*trace, *command], pass_fds=[write], **options)  # it ends with the namespace
    os.close(write)
    stopping = set()
    with open(read) as lines:
        for pid, event in (line.split(None, 1) for line in lines):
            if event.startswith("--- SIGSTOP"):
                stopping.add(pid)
            elif event.startswith("--- stopped") and pid in stopping:
                stopping.remove(pid)
                yield
                with suppress(ProcessLookupError):  # it was continued together with another thread, and has ended
                    os.kill(int(pid), signal.SIGCONT)
    if process.wait() and not (process.returncode == NO and ANSWER_NO.search(shlex.join(command))):
        raise subprocess.CalledProcessError(process.returncode, command)


def _failure(home, words):
    """Run a command in a fork, which leaves no file open here. Return its exit code and last words, or None."""
    with tempfile.TemporaryFile("w+") as output:
        if not (pid := os.fork()):
            try:
                os.dup2(output.fileno(), 1)
                os.dup2(output.fileno(), 2)
                os._exit(main(["--home", str(home), *words]))
            finally:
                traceback.print_exc()
                os._exit(os.EX_SOFTWARE)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        output.seek(0)
        return (code, output.read()[-400:]) if code else None


class Machine:
    """Runs commands, and collects what their cuts have lost or broken in `faults`."""

    def __init__(self, *disks):
        self._disks, self._unchecked = disks, []
        self.data, self.user = (disk.path for disk in disks)
        self.faults, self.cuts = [], 0
        self.program = ("node",)
        self.system_directories = ()
        self.unfinished = set()
        """The files that a running command is still writing."""
        self.save_server = lambda: lambda: None
        """Returns a function that puts a server back in its present state, which a boot from this moment must find."""

    @contextmanager
    def system_mounted(self):
        """Hide directories such as /etc behind those of the user's disk."""
        for name in self.system_directories:
            run("mount", "--bind", self.user / name, f"/{name}")
        yield
        for name in self.system_directories:
            run("umount", f"/{name}")

    def _cut(self):
        self.cuts += 1
        return [*(disk.cut()[0] for disk in self._disks), self.save_server()]

    def _lost(self, attempts):
        """Return the files that a cut would change. Further attempts rule out those that a daemon is just writing."""
        seen, (data, user, _) = contents(self.data, self.user), self._cut()
        with data.mounted(), user.mounted():
            lost = _differing(seen, contents(data.path, user.path))
        lost -= _differing(seen, contents(self.data, self.user)) | self.unfinished
        return lost & self._lost(attempts - 1) if lost and attempts > 1 else lost

    def run(self, home, words, *, cuts_syncs=True, has_daemons=False, prefix=()):
        """Run a command, cut the power, and return the command's result."""
        print("$", *words, file=sys.stderr)
        run("sync", "--file-system", self.data, self.user)
        command = [*prefix, *python_command(*self.program, "--home", home, "--json", *words)]
        with tempfile.TemporaryFile() as output:
            options = {"cwd": self.user, "stdin": subprocess.DEVNULL, "stdout": output}
            if cuts_syncs:
                syncs = enumerate(_each_sync(command, **options), 1)
                cuts = {f"sync {at}": self._cut() for at, _ in syncs if at <= FIRST_SYNCS or not at % THEN_EVERY}
                cuts = {"exit": self._cut(), **cuts}
                self._unchecked.append((home, words, has_daemons, cuts))
                for data, *_ in cuts.values() if has_daemons else ():  # hundreds wait until the daemons have stopped
                    data.compress()
            else:
                subprocess.run(command, check=True, **options)
            self.cut_after(words, has_daemons=has_daemons)
            output.seek(0)
            return json.loads(output.readlines()[-1])

    def cut_after(self, words, *, has_daemons):
        if lost := self._lost(4 if has_daemons else 1):
            self._report(words, "exit", f"lost {' '.join(sorted(lost))}")

    def cut_while_running(self, home, words):
        """Cut a command that runs until it is stopped, and that the caller has started."""
        self._unchecked.append((home, words, True, {"work": self._cut()}))

    def _report(self, words, moment, fault):
        self.faults.append(f"{shlex.join(words)}, cut at {moment}: {fault}")
        print(self.faults[-1], file=sys.stderr)

    def boot_each_cut(self):
        """Repeat each interrupted command that needs no daemon, then check its data directory. No daemon may run."""
        while self._unchecked:
            restore_server = self.save_server()
            self._boot(*self._unchecked.pop())
            restore_server()

    def _boot(self, home, words, has_daemons, cuts):
        states, refusal = [], None
        for moment, (data, user, restore_server) in cuts.items():
            with data.mounted(self.data), user.mounted(self.user), self.system_mounted(), chdir(self.user):
                files = contents(self.data, self.user)
                state = {name: digest for name, digest in files.items() if not NOTICES.search(name)}
                if state in states:
                    continue
                states.append(state)
                restore_server()
                failure = None if has_daemons else _failure(home, words)
                if failure and (remedy := re.search(r"finish with `lucid-node (.*)`", failure[1])):
                    keys = shlex.join(word for word in words if word.startswith("--key="))
                    failure = _failure(home, shlex.split(remedy[1].replace("--key FILE", keys)))
                if moment == "exit":
                    refusal = failure
                elif failure:
                    # A refusal is right only if the work is done, and the finished command is refused too.
                    missing = states[0].keys() - contents(self.data, self.user).keys()
                    missing.discard("user/cursor")  # it follows its export, so entries may repeat but none is skipped
                    if missing or not refusal or failure[0] != refusal[0]:
                        self._report(words, moment, f"cannot be repeated: {failure}; lacks {[*missing][:5]}")
                if (self.user / "etc").exists():
                    differing = _differing(states[0], contents(self.data, self.user))
                    if wrong := sorted(filter(INSTALLED.fullmatch, differing)):
                        self._report(words, moment, f"repeating it does not complete {' '.join(wrong)}")
                for check in CHECKS if home.exists() else ():
                    if failure := _failure(home, check.split()):
                        self._report(words, moment, f"`{check}` fails: {failure}")
                        break

    def run_script(self, script, known, **options):
        """Run the lines of a script (see cut_commands.py). `known` has the values of its fields, and gets more."""
        for line in script:
            if line.startswith("$ "):
                subprocess.run(["sh", "-ec", line[2:].format_map(known)], cwd=self.user, check=True, stdout=sys.stderr)
                continue
            home, *words = shlex.split(line.format_map(known))
            command = partial(self.run, self.data / home, words, **options)
            if words[:2] == ["checkpoint", "save"]:  # it says to try again while the newest checkpoint is not final
                result = wait_blocking("final checkpoint", command, not_ready=(subprocess.CalledProcessError,))
            else:
                result = command()
            known["last"] = known[f"{home}_{words[0]}"] = result
            if not options.get("has_daemons"):
                self.boot_each_cut()


@contextmanager
def machine_in(directory):
    parser()  # imports every command before the forks
    data, user = LoopDisk.create(directory), LoopDisk.create(directory)
    with data.mounted(short_directory() / "data"), user.mounted(USER_FILES):
        for disk in (data, user):
            run("mount", "-o", "remount,commit=600", disk.path)  # no timer stores what a command has not synced
        for name in [name for name in os.environ if name.startswith(("XDG_", "DBUS_"))]:
            del os.environ[name]
        os.environ["HOME"] = str(user.path)
        (user.path / "phrase").write_text("a passphrase for power cuts\n")
        (user.path / "phrase").chmod(0o600)
        os.environ["LUCID_PASSPHRASE_FILE"] = str(user.path / "phrase")
        yield Machine(data, user)


def cut_script(directory, name, moments):
    """Cut a script's commands at their `syncs` or only at their `exit`. Return the faults and the number of cuts."""
    with machine_in(directory) as machine:
        known = {"data": machine.data, "user": machine.user}
        with STAND_INS[name](machine, known) if name in STAND_INS else nullcontext():
            for line in SCRIPTS[name]:
                is_repeated = name != "first steps" and line in SCRIPTS["first steps"]
                machine.run_script([line], known, cuts_syncs=moments == "syncs" and not is_repeated)
    return machine.faults, machine.cuts


def cut_without_a_sync(directory):
    """Return the faults of two exports, of which the second does not sync its directory."""
    with machine_in(directory) as machine:
        machine.run_script(["a init --insecure-plaintext-keys", "a log export --out synced"], {}, cuts_syncs=False)
        machine.run_script(["a log export --out unsynced"], {}, cuts_syncs=False, prefix=without_syncs(machine.user))
    return machine.faults
