"""Pairing offers, with which a device gets the owner's master keys: when it is new, and again after a rotation."""

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.records import pack, unpack
from node.control.client import answers
from node.control.declaration import NoFields
from node.exits import UnavailableError, UsageError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.joining.enrolment import FetchedNetwork
from node.network_spec.membership import load
from node.network_spec.network_file import open_terms
from node.sessions.calls import DEVICES
from node.sessions.devices.roster import ROTATE_AFTER_REMOVAL, DeviceRoster, PairingState
from node.sessions.index.annotations import Annotations
from node.sessions.keys.missing_keys import KEYS_MISSING, is_missing_keys
from node.sessions.library import SessionLibrary
from node.sessions.local_fallback import NodeCaller
from node.sessions.open_home import open_for_writing
from node.store import StoreBusyError
from node.store.index import NAME_MAX
from node.store.reading import has_store
from node.text.console import shell_word
from node.text.ordinary_text import is_ordinary_line, normalise_text
from node.text.value_parsers import decode_message
from node.wallet import pairing
from node.wallet.passphrases import public_node_id
from node.wallet.rotation import adopt_masters
from node.wallet.vault import Secrets
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Signed


@dataclass(frozen=True, slots=True)
class WrittenOffer:
    """An encrypted pairing offer, and the code that opens it."""

    number: bytes
    text: str
    code: str
    expires: Millis


def write_offer(caller: NodeCaller, out: str | Path, device_name: str | None) -> WrittenOffer:
    """Write an offer for one device. The keys are unlocked once `out` is known to be free. Raises CommandError."""
    home = caller.home
    home.check()
    name = _name(device_name)
    with output(out) as file:
        secrets = caller.unlock()
        if has_store(home.store) and caller.ask(DEVICES, NoFields()).get("needs_rotation"):
            raise UnavailableError(f"{ROTATE_AFTER_REMOVAL}, and make the offer afterwards")
        network = pack(load(home.network)[0]) if home.network.exists() else b""
        now = wall_ms()
        code = pairing.new_code()
        expires = Millis(now + pairing.LIFE_MS)
        offer = pairing.Offer(NodeId(secrets.identity.public), name, now, secrets.masters, network)
        number, text = pairing.seal(offer, code, expires)
        file.write(f"{text}\n".encode())
    return WrittenOffer(number, text, code, expires)


@dataclass(frozen=True, slots=True)
class OpenedOffer:
    """A decrypted pairing offer, with the first device's master keys and network."""

    file: Path | None
    number: bytes
    offer: pairing.Offer
    name: str
    network: FetchedNetwork | None

    def secrets(self) -> Secrets:
        """Return the owner's master keys with a new identity and a new account."""
        return Secrets(os.urandom(32), os.urandom(32), self.offer.masters)

    def reconnect(
        self,
        home: Home,
        ask_passphrase: Callable[[], bytes | None],
        warn: Callable[[str], None],
        *,
        force: bool = False,
    ) -> Secrets:
        """Give a stopped, paired node the offer's master keys. Raises CommandError, and can then be repeated."""
        home.check()
        if answers(home.path):
            raise UnavailableError(
                f"the node in {home.path} is running with the current keys: run `lucid-node quit`, then accept"
            )
        if self.offer.origin == public_node_id(home):
            raise UsageError("this device has made the offer: accept it on the other one")
        if not force and is_missing_keys(home.records):
            raise UnavailableError(f"{KEYS_MISSING}; if you have no newer export, add --force")
        secrets = adopt_masters(home.vault, ask_passphrase(), self.offer.masters)
        if self.introduce(home, secrets):
            warn(
                f"{self.offer.name} had been removed, and its offer has admitted it again: if it is lost, run "
                f"`lucid-node pair remove {shell_word(self.offer.origin.hex()[:12])}`, then `lucid-node keys rotate`"
            )
        return secrets

    def introduce(self, home: Home, secrets: Secrets) -> bool:
        """Add both devices to the owner's session index, and return whether that ends the other one's removal.

        Raise UnavailableError if the index cannot be written.
        """

        async def add_devices() -> bool:
            async with open_for_writing(home, home.config(), secrets) as opened:
                return await self.enter_devices(opened.library)

        try:
            return trio.run(add_devices)
        except StoreBusyError as error:
            raise UnavailableError(f"{error}: run the same command again") from error
        except OSError as error:
            raise UnavailableError(f"{home.store} cannot be written: {error.strerror or error}") from error

    async def enter_devices(self, library: SessionLibrary) -> bool:
        """Do the work of `introduce` in an open data directory. Raises the store's errors."""
        first = self.offer
        annotations = Annotations(library.store, library.chunks, library.secrets)
        roster = DeviceRoster(library, annotations)
        listed = {device.node for device in await annotations.devices()}
        await annotations.edit(
            lambda index: None if first.origin in listed else index.add_device(first.origin, first.made, first.name),
            lambda index: (
                None if roster.me in listed else index.add_device(roster.me, wall_ms(), self.name, self.number)
            ),
        )
        if listed:
            await annotations.republish()
        was_removed = roster.state(first.origin) is PairingState.REMOVED
        await roster.confirm(first.origin)
        await roster.report()
        return was_removed and roster.state(first.origin) is not PairingState.REMOVED

    def discard(self) -> None:
        """Delete the offer's file, so that no second device uses it. Raises OSError."""
        if self.file is not None:
            durable.remove(self.file)


def read_offer(source: str, device_name: str | None, ask_code: Callable[[], str]) -> OpenedOffer:
    """Decrypt an offer, given as its file name or its text. Raises CommandError."""
    file = None if pairing.is_text(source) else Path(source)
    try:
        text = source if file is None else decode_message(read_input(file, 4 * pairing.TEXT_CHARACTERS_MAX, "offer"))
    except UnavailableError as error:
        raise UnavailableError(f"{error}; an offer is deleted after its first use") from error
    name = _name(device_name)
    sealed = pairing.read(text)
    offer = pairing.unseal(sealed, ask_code(), wall_ms())
    if not pairing.is_only_offer(text, sealed):
        file = None  # deleting it would destroy the rest of an email or a note
    return OpenedOffer(file, sealed.offer, offer, name, _network(offer.network))


def _network(record: bytes) -> FetchedNetwork | None:
    if not record:
        return None
    try:
        signed = unpack(Signed, record)
        terms = open_terms(signed)
    except MalformedError as error:
        raise UsageError(f"the network file in the pairing offer is invalid ({error}); nothing was changed") from error
    return FetchedNetwork(signed, terms)


def _name(chosen: str | None) -> str:
    name = normalise_text(os.uname().nodename[:NAME_MAX] if chosen is None else chosen)
    if not (0 < len(name) <= NAME_MAX and is_ordinary_line(name)):
        raise UsageError(f"a device name must have 1 to {NAME_MAX} printable characters")
    return name
