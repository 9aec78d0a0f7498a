"""The application's command: its check, its public name, and the session in which it runs.

The arguments and variables may hold a password, so no message and no proof repeats them.
"""

import os
import re
import shlex
import shutil
from typing import Final

from node.control.guest_processes import FRESH_DESKTOP, LIMIT_MARK
from node.exits import UnavailableError, UsageError
from pipeline.system_packages import missing_program

_ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*=")
_QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|[<>]&""", re.DOTALL)
"""The parts of a command in which no character separates commands."""
_SEPARATOR: Final = re.compile(r"[|&;()`\n]")
_OPENBOX: Final = """\
<openbox_config xmlns="http://openbox.org/3.4/rc">
  <desktops><number>1</number></desktops>
  <theme><name>Clearlooks</name><titleLayout>LC</titleLayout><animateIconify>no</animateIconify></theme>
  <keyboard/>
  <mouse>
    <context name="Client Titlebar">
      <mousebind button="Left" action="Press"><action name="Focus"/><action name="Raise"/></mousebind>
    </context>
    <context name="Titlebar"><mousebind button="Left" action="Drag"><action name="Move"/></mousebind></context>
    <context name="Bottom BLCorner BRCorner">
      <mousebind button="Left" action="Drag"><action name="Resize"/></mousebind>
    </context>
    <context name="Close"><mousebind button="Left" action="Click"><action name="Close"/></mousebind></context>
  </mouse>
  <applications>
    <application class="*"><focus>yes</focus></application>
    <application type="normal"><decor>no</decor><maximized>yes</maximized></application>
  </applications>
</openbox_config>"""
"""Without a window manager, dialogs would get no focus, and the window would not follow the display's size.
Only dialogs have a title bar. It binds no key and no menu, so that nothing leads out of the application.
"""
_SESSION: Final = """
trap 'ready=yes' USR1
trap 'exit 143' TERM
trap 'trap "" TERM; kill 0' EXIT
settings=$(mktemp) && printf %s "$1" >"$settings" || exit
(openbox --replace --sm-disable --config-file "$settings" --startup "sh -c 'kill -USR1 $$'"; kill 0) &
[ "$ready" ] || wait
rm "$settings"
env --default-signal sh -c "$2" &
wait $!
"""
"""Windows created while openbox is starting are never shown. The script ends its process group when the application,
the display or its own parent ends.
"""


def application_name(command: str) -> str:
    """Return the name of each program that a shell command starts. Raises UsageError."""
    return " && ".join(dict.fromkeys(map(os.path.basename, _programs(command))))


def check_application(command: str) -> None:
    """Raise UsageError or UnavailableError unless a command can be a desktop's only application."""
    for program in _programs(command):
        if "/" in program and not os.path.isabs(program):
            raise UsageError(f"the application {program} has a relative path: give its name or its full path")
        if shutil.which(program) is None:
            raise UnavailableError(f"the application {program} is not installed: install it, or choose another")
    if problem := missing_program(("openbox", "openbox")):
        raise UnavailableError(problem)


def application_session(command: str, *, is_marked: bool) -> list[str]:
    """Return the command that runs an application once on an empty display, and exits with its status.

    Control sockets refuse the programs of a session that `is_marked`.
    """
    bus = ["dbus-run-session", "--"] if shutil.which("dbus-run-session") else []
    shell = ["setsid", "--wait", "setpriv", "--pdeathsig", "TERM", "sh", "-c", _SESSION]
    return [*(LIMIT_MARK if is_marked else ()), *bus, *shell, FRESH_DESKTOP if is_marked else "sh", _OPENBOX, command]


def _programs(command: str) -> list[str]:
    """Return the programs of commands that are joined by `&&`."""
    unquoted = _QUOTED.sub(lambda quoted: "_" * len(quoted[0]), command)
    if (joint := unquoted.find("&&")) < 0:
        return [_program(command)]
    return [_program(command[:joint]), *_programs(command[joint + 2 :])]


def _program(command: str) -> str:
    words = shlex.shlex(command, posix=True, punctuation_chars="<>")
    words.whitespace_split, words.commenters = True, ""
    try:
        programs = [word for word in words if not _ASSIGNMENT.match(word)]
    except ValueError:
        raise UsageError("the application's command has an unfinished quotation: close it") from None
    if not programs or "\0" in command:
        raise UsageError("the application's command names no program: give one, such as mousepad")
    if _SEPARATOR.search(_QUOTED.sub("", command)):
        raise UsageError(
            "the application must be one command, or several joined by &&: quote | & ; ( ), or use a script"
        )
    return programs[0]
