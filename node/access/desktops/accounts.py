"""Runs a desktop's programs in a login session of an account, through the socket that access_units.py installs.

The socket leads to a shell, which reads a script and then waits for more input. When the connection is closed the shell
exits, and systemd ends the whole session. The units of 0.4.0 provide the same shell, but without PAM.
"""

import re
import shlex
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import trio

from node.appliance.access_units import account_socket, account_transfers
from node.virtual_desktops.x_server import display_variables

LOGOUT_S: Final = 5.0
"""How long to wait for systemd to end a session. It goes on doing so afterwards."""
_OUTPUT_BYTES: Final = 4096
_ADMITTED: Final = "lucid-admitted"
_STATUS: Final = re.compile(rb"lucid-exit-(\d+)\n")
_SCRIPT: Final = """\
cd
unset XDG_SESSION_DESKTOP
runtime=${{RUNTIME_DIRECTORY:-$(mktemp -d)}}
exec 9<"$runtime" && flock 9
trap 'rm -rf "$runtime" 2>/dev/null' EXIT
trap exit TERM
export XDG_RUNTIME_DIR="${{XDG_RUNTIME_DIR:-$runtime}}"
echo {cookie} | base64 -d >"$runtime/xauthority"
[ ! -d {transfers} ] || ln -sT {transfers} Transfers 2>/dev/null
case $SHELL in
    */bash | */zsh | */ksh) shell=$SHELL ;;
    *) shell=/bin/sh ;;
esac
{{
    "$shell" -l -c 'exec "$@"' sh env XAUTHORITY="$runtime/xauthority" {command}
    echo lucid-exit-$?
    kill $$
}} </dev/null 2>&1 9<&- &
"""


class LoginResult(NamedTuple):
    """How a command has ended, and the end of its output. There is no status if the system has ended its session."""

    status: int | None
    output: str


async def login_refusal(account: str) -> str:
    """Return why an account cannot log in now, or an empty string if it can."""
    try:
        shell = await trio.open_unix_socket(account_socket(account))
    except OSError:
        return f"no service starts desktops as {account}: run `sudo lucid-node access on` on the machine"
    output = b""
    with suppress(trio.BrokenResourceError):  # a refusal resets the connection
        async with shell:
            await shell.send_all(f"echo {_ADMITTED}; exit\n".encode())
            async for data in shell:
                output = output[-_OUTPUT_BYTES:] + data
                if _ADMITTED.encode() in output:
                    return ""
    return (
        f"the account {account} is locked or expired, or may not log in now: ask the machine's administrator, "
        f"who can check it with `sudo passwd -S {account}` and `sudo chage -l {account}`"
    )


async def run_in_login(account: str, display: str, cookie: Path, command: Sequence[str]) -> LoginResult:
    """Run a command on a display. All that it has started ends with it, also on cancellation. Raises OSError."""
    script = _SCRIPT.format(
        cookie=b64encode(cookie.read_bytes()).decode(),
        transfers=shlex.quote(str(account_transfers(account))),
        command=shlex.join([*display_variables(display), *command]),
    )
    output = b""
    async with await trio.open_unix_socket(account_socket(account)) as shell:
        try:
            with suppress(trio.BrokenResourceError):
                await shell.send_all(script.encode())
                async for data in shell:
                    output = output[-_OUTPUT_BYTES:] + data.replace(b"\0", b"")  # the unit's heartbeat
                    if ended := _STATUS.search(output):
                        return LoginResult(int(ended[1]), output[: ended.start()].decode(errors="replace"))
        finally:
            await _log_out(shell)
    return LoginResult(None, output.decode(errors="replace"))


async def _log_out(shell: trio.SocketStream) -> None:
    """End a session. systemd closes the connection once it has done so."""
    with trio.move_on_after(LOGOUT_S) as waiting, suppress(trio.BrokenResourceError):
        waiting.shield = True
        await shell.send_eof()
        async for _ in shell:
            pass
