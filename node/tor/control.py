"""A client for tor's control port: authentication, commands and events.

tor replies in order, so each command queues a waiter and a single reader task matches replies to waiters. A command is
sent completely or not at all. A cancelled caller leaves its waiter in the queue, which keeps replies in step. Events go
to bounded channels. A full channel drops the newest event and never blocks tor or the reader.

Only SAFECOOKIE authentication is supported (or none, if tor requires none): tor must prove that it knows the cookie
before we send anything derived from it.

Source: Tor control-spec. README.md explains why stem is not used.
"""

import base64
import getpass
import grp
import hmac
import os
import secrets
from collections import deque
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import trio

from consensus.errors import LucidError
from node.net.endpoints import BadEndpointError, Endpoint, check_endpoint, connect, format_endpoint
from node.runtime.nursery import bare_nursery
from node.text.console import shell_word
from node.tor.onion import Onion, expand, onion_of
from node.tor.wire import ControlProtocolError, ControlReply, ReplyParser, TorEvent, event_of, line_of, pairs

ANSWER_S: Final = 30.0
"""Reply timeout. tor normally replies within milliseconds, so a long silence means that it has hung."""
COLLISION: Final = 550
UNKNOWN_RELAY: Final = 552
_DEFENCE: Final = "PoWDefensesEnabled=1 PoWQueueRate=20 PoWQueueBurst=100"
"""Proof-of-work defence: under load, clients are queued and ordered by effort. tor's default of 250 requests a second
suits a server. Each request costs tor 2 ms on a fast CPU, and our handshake costs more. A node has about a hundred
peers, which may all reconnect at once.
"""

_SERVER_HASH: Final = b"Tor safe cookie authentication server-to-controller hash"
_CLIENT_HASH: Final = b"Tor safe cookie authentication controller-to-server hash"


class TorUnreachableError(LucidError):
    """Connecting or authenticating to the control port failed. The message names the port, the method and the fix."""


class TorClosedError(LucidError):
    """The control connection has closed, and its onion services are gone. tor exited, hung up, or was not tor."""


class TorUnresponsiveError(LucidError):
    """The control connection is open but tor does not reply: it is frozen, or the machine is overloaded."""


class TorCommandError(LucidError):
    """tor replied to a command with an error. `code` is the control-spec status code (510 or above)."""

    def __init__(self, verb: str, code: int, text: str) -> None:
        super().__init__(f"tor refused {verb}: {code} {text}")
        self.code = code


class _Waiter:
    __slots__ = ("done", "reply")

    def __init__(self) -> None:
        self.done = trio.Event()
        self.reply: ControlReply | None = None


class TorControl:
    """An authenticated control connection, created by `open_control`."""

    def __init__(self, stream: trio.abc.Stream, *, answer_s: float = ANSWER_S) -> None:
        self._stream = stream
        self._answer_s = answer_s
        self._waiters: deque[_Waiter] = deque()
        self._sending = trio.Lock()
        self._wanted: set[str] = set()
        self._listeners: list[tuple[frozenset[str], trio.MemorySendChannel[TorEvent]]] = []
        self._closed = trio.Event()
        self._why = "tor closed the control connection"
        self._has_pow = True

    async def command(self, command: str) -> ControlReply:
        """Send one command and return tor's reply.

        Raises TorCommandError, TorClosedError or TorUnresponsiveError, and ValueError if `command` has several lines.
        """
        line = line_of(command)
        waiter = _Waiter()
        async with self._sending:
            self._ensure_open()
            self._waiters.append(waiter)
            await self._send(line)
        with trio.move_on_after(self._answer_s):
            await waiter.done.wait()
        verb = command.partition(" ")[0]
        if waiter.reply is None:
            self._ensure_open()
            raise TorUnresponsiveError(
                f"tor did not reply to {verb} within {self._answer_s:g} s: if this persists, restart tor"
            )
        if not waiter.reply.ok:
            raise TorCommandError(verb, waiter.reply.code, "; ".join(waiter.reply.lines))
        return waiter.reply

    async def info(self, key: str) -> str:
        """Return the GETINFO value of one key. Raises ControlProtocolError if the reply omits it."""
        return (await self.infos(key))[0]

    async def infos(self, *keys: str) -> list[str]:
        """Return the GETINFO values of several keys, in order."""
        values = (await self.command(f"GETINFO {' '.join(keys)}")).values()
        if missing := set(keys) - set(values):
            raise ControlProtocolError(f"tor's reply to GETINFO does not contain {', '.join(sorted(missing))}")
        return [values[key] for key in keys]

    async def signal(self, name: str) -> None:
        """Send a signal such as RELOAD, ACTIVE or SHUTDOWN.

        Never send NEWNYM for the sake of one peer: it discards state shared by all users of that tor.
        """
        await self.command(f"SIGNAL {name}")

    async def version(self) -> str:
        """Return tor's version number without any suffix, for example "0.4.9.11"."""
        return (await self.info("version")).split()[0]

    async def bootstrap(self) -> dict[str, str]:
        """Return the bootstrap status: PROGRESS, TAG and SUMMARY, plus WARNING and REASON if there is a problem."""
        return pairs(await self.info("status/bootstrap-phase"))

    async def add_onion(
        self, seed: bytes, ports: Mapping[int, Endpoint], *, readers: Sequence[str] = (), streams_max: int = 0
    ) -> Onion:
        """Start publishing the onion service for `seed` and return its address without waiting.

        The service lasts as long as this connection. `ports` maps each virtual port to a local endpoint. If `readers`
        (client authorisation keys, see `onion.reader_key`) is given, only those clients can connect. `streams_max`
        limits the streams per circuit, and a circuit that exceeds it is closed. Clients must do proof of work under
        load, if tor supports it.

        Raises TorCommandError with code COLLISION if this tor already hosts the service.
        """
        flags = ["DiscardPK", *(["V3Auth"] if readers else []), *(["MaxStreamsCloseCircuit"] if streams_max else [])]
        words = [f"ADD_ONION ED25519-V3:{base64.b64encode(expand(seed)).decode()}", f"Flags={','.join(flags)}"]
        words += [f"MaxStreams={streams_max}"] if streams_max else []
        words += [f"Port={port},{target(endpoint)}" for port, endpoint in ports.items()]
        words += [f"ClientAuthV3={reader}" for reader in readers]
        try:
            reply = await self.command(" ".join([*words, *([_DEFENCE] if self._has_pow else [])]))
        except TorCommandError as refusal:
            if refusal.code == COLLISION or not self._has_pow:
                raise
            reply = await self.command(" ".join(words))
            self._has_pow = False
        published = reply.values().get("ServiceID")
        onion = onion_of(seed)
        if published != onion:
            raise ControlProtocolError(f"tor published {published}, but the key belongs to {onion}")
        return onion

    async def del_onion(self, onion: Onion) -> None:
        """Stop accepting connections on an onion service of this connection. Open streams are unaffected."""
        await self.command(f"DEL_ONION {onion}")

    async def fetch_descriptor(self, onion: Onion, directory: str = "") -> None:
        """Make tor fetch an onion service's descriptor, optionally from the HSDir with fingerprint `directory`.

        HS_DESC events report the result.
        """
        await self.command(f"HSFETCH {onion} SERVER={directory}" if directory else f"HSFETCH {onion}")

    async def begin_circuit(self, relays: Sequence[str]) -> str:
        """Start a circuit through the relays with these fingerprints and return its ID. CIRC events report progress.

        Its purpose keeps tor from attaching streams. On a short circuit, one relay would see both ends of a stream.
        """
        reply = await self.command(f"EXTENDCIRCUIT 0 {','.join(relays)} purpose=controller")
        return reply.lines[0].removeprefix("EXTENDED ")

    async def close_circuit(self, circuit: str) -> None:
        """Close the circuit with this ID."""
        await self.command(f"CLOSECIRCUIT {circuit}")

    async def close_rendezvous(self, onion: Onion) -> None:
        """Close the circuits on which clients have reached one of this tor's onion services."""
        for words in map(str.split, (await self.info("circuit-status")).splitlines()):
            if {"PURPOSE=HS_SERVICE_REND", f"REND_QUERY={onion}"} <= {*words}:
                with suppress(TorCommandError):  # it has closed in the meantime
                    await self.close_circuit(words[0])

    async def add_reader(self, onion: Onion, secret: bytes) -> None:
        """Give tor the 32-byte X25519 client authorisation secret for an onion service. It lasts until tor exits."""
        await self.command(f"ONION_CLIENT_AUTH_ADD {onion} x25519:{base64.b64encode(secret).decode()}")

    @asynccontextmanager
    async def events(self, *names: str, most: int = 1000) -> AsyncIterator[trio.MemoryReceiveChannel[TorEvent]]:
        """Subscribe to the named events. The channel buffers up to `most` events and closes with the connection."""
        send, receive = trio.open_memory_channel[TorEvent](most)
        listener = (frozenset(names), send)
        self._listeners.append(listener)
        try:
            if not self._wanted.issuperset(names):
                # The subscription only grows, so unsubscribing needs no reply from tor. Unwanted events are discarded.
                self._wanted.update(names)
                await self.command(f"SETEVENTS {' '.join(sorted(self._wanted))}")
            async with receive:
                yield receive
        finally:
            if listener in self._listeners:
                self._listeners.remove(listener)
            send.close()
            receive.close()

    async def wait_closed(self) -> str:
        """Wait until the connection closes and return the reason."""
        await self._closed.wait()
        return self._why

    async def read(self) -> None:
        """Read from tor until the connection closes. `open_control` runs this once."""
        parser = ReplyParser()
        try:
            while data := await self._stream.receive_some(65536):
                for reply in parser.feed(bytes(data)):
                    self._take(reply)
        except ControlProtocolError as error:
            self._why = str(error)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self._why = f"the control connection failed: {error}"
        finally:
            self._end()

    def _take(self, reply: ControlReply) -> None:
        if not reply.asynchronous:
            if not self._waiters:
                raise ControlProtocolError("received an unsolicited reply on the control connection")
            waiter = self._waiters.popleft()
            waiter.reply = reply
            waiter.done.set()
            return
        event = event_of(reply)
        for names, send in self._listeners:
            if event.name in names:
                # A slow listener loses the newest event. A closing listener does not need it.
                with suppress(trio.WouldBlock, trio.BrokenResourceError):
                    send.send_nowait(event)

    def _end(self) -> None:
        self._closed.set()
        for waiter in self._waiters:
            waiter.done.set()
        for _, send in self._listeners:
            send.close()
        self._listeners.clear()

    async def _send(self, line: bytes) -> None:
        # Shielded, because tor would read the next command as the rest of a partly sent one.
        with trio.CancelScope(shield=True), trio.move_on_after(self._answer_s) as patience:
            try:
                await self._stream.send_all(line)
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                raise TorClosedError(f"the control connection failed: {error}") from error
        if patience.cancelled_caught:
            await trio.aclose_forcefully(self._stream)
            raise TorUnresponsiveError(f"tor has not accepted a command for {self._answer_s:g} s")

    def _ensure_open(self) -> None:
        if self._closed.is_set():
            raise TorClosedError(self._why)


@asynccontextmanager
async def open_control(endpoint: Endpoint, *, answer_s: float = ANSWER_S) -> AsyncIterator[TorControl]:
    """Open an authenticated control connection. Onion services created on it end with the context.

    Raises TorUnreachableError, TorClosedError, TorUnresponsiveError or ControlProtocolError. Exceptions from the body
    are not wrapped in an exception group.
    """
    stream = await _connect(endpoint, answer_s)
    control = TorControl(stream, answer_s=answer_s)
    async with bare_nursery() as nursery:
        nursery.start_soon(control.read)
        try:
            await _authenticate(control, format_endpoint(endpoint))
            yield control
        finally:
            with trio.CancelScope(shield=True):
                await trio.aclose_forcefully(stream)
            nursery.cancel_scope.cancel()


async def _connect(endpoint: Endpoint, deadline_s: float) -> trio.SocketStream:
    try:
        return await connect(endpoint, deadline_s)
    except PermissionError as error:
        assert isinstance(endpoint, Path)
        raise TorUnreachableError(f"{_format_permission_error(endpoint, 'open the control socket')}") from error
    except OSError as error:
        raise TorUnreachableError(
            f"cannot connect to tor's control port {format_endpoint(endpoint)} ({error.strerror}): start tor with "
            f"`{'ControlSocket' if isinstance(endpoint, Path) else 'ControlPort'}` set to it, or correct the address"
        ) from error


async def _authenticate(control: TorControl, where: str) -> None:
    answer = await control.command("PROTOCOLINFO 1")
    offer = next((line for line in answer.lines if line.startswith("AUTH ")), "")
    methods = pairs(offer).get("METHODS", "").split(",")
    if "SAFECOOKIE" in methods:
        path = Path(pairs(offer).get("COOKIEFILE", ""))
        proof = await _proof(control, where, path)
    elif "NULL" in methods:
        proof = ""
    else:
        raise TorUnreachableError(
            f"tor at {where} offers {','.join(methods) or 'none'} for authentication, but SAFECOOKIE is required: "
            "set `CookieAuthentication 1` in its torrc"
        )
    try:
        await control.command(f"AUTHENTICATE {proof}".rstrip())
    except TorCommandError as refusal:
        raise TorUnreachableError(
            f"tor at {where} rejected cookie authentication ({refusal}): reload tor and try again"
        ) from refusal


async def _proof(control: TorControl, where: str, path: Path) -> str:
    """Verify tor's SAFECOOKIE hash and return ours for AUTHENTICATE: an HMAC of the cookie and both nonces."""
    try:
        cookie = path.read_bytes()
    except PermissionError as error:
        raise TorUnreachableError(_format_permission_error(path, f"read the SAFECOOKIE of tor at {where},")) from error
    except OSError as error:
        raise TorUnreachableError(
            f"cannot read {path}, the SAFECOOKIE of tor at {where} ({error.strerror}): "
            "if tor runs in another container or chroot, set `CookieAuthFile` to a path that both can access"
        ) from error
    ours = secrets.token_bytes(32)
    answer = pairs((await control.command(f"AUTHCHALLENGE SAFECOOKIE {ours.hex()}")).lines[0])
    try:
        shown = bytes.fromhex(answer["SERVERHASH"])
        theirs = bytes.fromhex(answer["SERVERNONCE"])
    except (KeyError, ValueError) as error:
        raise ControlProtocolError(f"the process at {where} replied to AUTHCHALLENGE without a hash") from error
    message = cookie + ours + theirs
    if len(cookie) != 32 or not hmac.compare_digest(hmac.digest(_SERVER_HASH, message, "sha256"), shown):
        raise TorUnreachableError(
            f"the process at {where} does not know the cookie in {path}, "
            "so either it is not tor or the file belongs to another tor: stop that process and restart tor"
        )
    return hmac.digest(_CLIENT_HASH, message, "sha256").hex()


def _format_permission_error(path: Path, act: str) -> str:
    """Format a permission error that names the required group and how to join it."""
    user = getpass.getuser()
    group = _group(path)
    return (
        f"{user} may not {act} {path}, which is restricted to its owner and the group {group}: "
        f"run `adduser {shell_word(user)} {shell_word(group)}`, log in again and retry"
    )


def _group(path: Path) -> str:
    for where in (path, *path.parents):
        try:
            return grp.getgrgid(os.stat(where).st_gid).gr_name
        except (OSError, KeyError):
            continue
    return "debian-tor"


def target(endpoint: Endpoint) -> str:
    """Format an endpoint for ADD_ONION. Raises BadEndpointError if it cannot be expressed there."""
    text = format_endpoint(check_endpoint(endpoint))
    if any(character.isspace() or character in '",\\' for character in text):
        raise BadEndpointError(
            f"{text} contains a space, comma or quote, which ADD_ONION does not allow: use another directory"
        )
    return text
