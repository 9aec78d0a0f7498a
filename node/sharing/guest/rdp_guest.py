"""The guest's side for a standard RDP client: a port on 127.0.0.1 that is tunnelled to xrdp at the desktop.

    xfreerdp, Remmina ── 127.0.0.1:PORT ──→ RdpVisit ── `B` messages ──→ the daemon ══→ the desktop

Other users of this machine can reach the port too. The owner of each connection is therefore looked up in the kernel's
socket table, and only connections of this user or root are forwarded.
"""

import json
import os
import shutil
import sys
from typing import Final

import trio

from node.exits import CheckFailedError, CommandError
from node.net.local_peers import peer_user
from node.sharing.guest.conditions import Conditions
from node.sharing.guest.viewer import DECLINED, NOTICE, Page, RightsMessage, Visit
from node.sharing.protocol import BY_RDP, READ_BYTES, BadMessageError, SharingMessageKind

PATIENCE_S: Final = 8.0
"""How long a new connection is held while the desktop is unreachable. Clients wait slightly longer for a response."""
RETRY_S: Final = 0.5
PAUSED_RETRY_S: Final = 2.0


class RdpVisit(Visit):
    """A guest's visit to a desktop with an RDP client."""

    way = BY_RDP
    waiting_advice = "If your RDP client gives up meanwhile, start it again once they have."
    retry_advice = "Start your RDP client again to retry."
    _is_paused = False
    _state = ""

    def announce(self) -> None:
        """Print the instructions for connecting with an RDP client."""
        address = f"127.0.0.1:{self._port}"
        self._print(
            f"The desktop is at {address} for RDP clients on this machine, with any user name and password:", address
        )
        freerdp = next(filter(shutil.which, ("xfreerdp3", "xfreerdp")), "xfreerdp")  # the names in FreeRDP 3 and 2
        self._print(f"  {freerdp} /v:{address} /u:guest /p:guest /cert:ignore +clipboard +auto-reconnect")
        self._print(f"  remmina -c rdp://guest:guest@{address}")
        self._print(NOTICE)

    def _rights(self, rights: RightsMessage) -> None:
        """Print each change of the guest's rights, since an RDP client cannot show it."""
        self._is_paused = bool(rights.get("paused"))
        state = f"You may use: {', '.join(rights['allowed']) or 'nothing'}."
        if self._is_paused:
            state = (
                "The owner has paused the recording, so your client is disconnected. It can reconnect once they resume."
            )
        elif "suspended" in rights:
            state = f"Your input is blocked: {rights['suspended']}."
        if state != self._state:
            self._print(state)
        self._state = state

    async def consent(self, _conditions: Conditions, _page: Page) -> None:
        """Ask for consent in the terminal, because an RDP client cannot show the policy."""
        self._print("Type yes if you agree.")
        answer = await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)
        if answer.strip().lower() != "yes":
            raise CheckFailedError(DECLINED)
        self.agreed.set()

    async def _serve(self, stream: trio.SocketStream) -> None:
        if peer_user(stream) not in {0, os.getuid()}:
            return
        client = _Client(stream)
        sentence = ""
        until = trio.current_time() + PATIENCE_S
        while not client.is_in.is_set() and trio.current_time() < until:
            try:
                await self._take_over(client)
            except CheckFailedError as error:
                await self._leave(str(error), client)
                return
            except (CommandError, BadMessageError, OSError) as error:
                if sentence != (sentence := str(error)):
                    self._print(f"The desktop is unreachable: {error}. Your client will retry.")
                await trio.sleep(RETRY_S)
            else:
                if not self._is_paused:
                    return
                await trio.sleep(PAUSED_RETRY_S)


class _Client:
    """Adapts an RDP client's connection to the interface of a viewer page."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._is_welcome = False
        self.is_in = trio.Event()

    async def get_message(self) -> bytes:
        """Return the client's next data, waiting until the desktop has admitted the guest."""
        await self.is_in.wait()
        if data := await self._stream.receive_some(READ_BYTES):
            return bytes((SharingMessageKind.RDP,)) + data
        raise trio.BrokenResourceError("the client has disconnected")

    async def send_message(self, message: bytes) -> None:
        """Forward RDP data from the desktop to the client, and note the admission. Other messages are ignored."""
        if message[0] == SharingMessageKind.WELCOME:
            self._is_welcome = True
        elif message[0] == SharingMessageKind.RIGHTS and self._is_welcome:
            rights: RightsMessage = json.loads(message[1:])
            if not rights.get("waiting") and not rights.get("expired"):
                self.is_in.set()
        elif message[0] == SharingMessageKind.RDP:
            await self._stream.send_all(message[1:])
