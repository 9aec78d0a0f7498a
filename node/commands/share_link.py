"""The part of `share` that admits guests by link: the gateway, its onion service, and what the owner is told."""

import os
from functools import partial

import trio

from consensus.signing import KeyPair
from node.command_tor import CommandTor
from node.commands.qr import render_qr
from node.config import Home
from node.console import Console, clock
from node.net.serving import BACKLOG
from node.sharing.desktop import SharedDesktop
from node.sharing.gateway import Gateway
from node.sharing.guests import LinkGuest
from node.sharing.link import FINGERPRINT_BYTES, Link
from node.sharing.link_onion import publish_link
from node.tor.onion import onion_of
from pipeline.proofs.manifest import Role


class LinkSharing:
    """The links of one session. They share an onion address, whose key exists only in memory."""

    def __init__(self, desktop: SharedDesktop, identity: KeyPair, console: Console, lasts_s: float) -> None:
        self._desktop = desktop
        self._identity = identity
        self._console = console
        self._lasts_s = lasts_s
        self._seed = os.urandom(32)
        self._address = f"{onion_of(self._seed)}.onion"

    def invite(self, role: Role = Role.CLIENT) -> str:
        """Create a link for one guest, print it and return it."""
        watches = role is Role.OBSERVER
        secret, expires = self._desktop.invite(round(self._lasts_s * 1000), watches=watches)
        text = Link(self._address, secret, self._identity.public[:FINGERPRINT_BYTES]).text()
        console = self._console
        console.draw(partial(render_qr, text))
        console.say(
            f"Link for one {'view-only ' if watches else ''}guest, to be opened in Tor Browser "
            f"within {clock(self._lasts_s)}:\n"
        )
        console.say(f"  {text}\n")
        session = self._desktop.opening.session
        console.result({"session": session, "link": text, "invitation": text, "watches": watches, "expires": expires})
        return text

    async def run(self, home: Home, tor: CommandTor) -> None:
        """Serve the links until cancelled. Raises UnavailableError if tor cannot be used."""
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1", backlog=BACKLOG)
        port = listener.socket.getsockname()[1]
        async with trio.open_nursery() as nursery:
            gateway = Gateway(self._address, self._desktop, self._identity, self._announce)
            gateway.declined = lambda key: self._console.say(f"{key.hex()[:12]} has left without agreeing.")
            await nursery.start(gateway.run, listener)
            await publish_link(home.path, tor, self._seed, port, self._console.report_wait, self._reachable)

    def _reachable(self) -> None:
        self._console.say("The link is reachable now.")
        self._console.result({"session": self._desktop.opening.session, "reachable": True})

    def _announce(self, guest: LinkGuest) -> None:
        grants = self._desktop.grants
        advice = "Ask your guest to read theirs to you before you allow anything."
        if grants.allowed:
            advice = f"Guests may already use: {grants.describe()}. Type `deny` if you have not compared the codes."
        self._console.say(
            f"{guest.key.hex()[:12]} has opened the link {'in a browser' if guest.in_browser else 'with a node'}. "
            f"Verification code: {guest.code}. {advice}"
        )
        facts = {"guest": guest.key, "by_link": guest.in_browser, "code": guest.code}
        self._console.result({"session": self._desktop.opening.session, **facts})
