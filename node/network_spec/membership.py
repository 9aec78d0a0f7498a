"""The network file of the network that a node has joined. It is verified whenever it is read."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import NO_NETWORK, Network
from consensus.signing import KeyPair
from node.exits import UnavailableError, UsageError, explain_os_errors
from node.files.input_files import read_input
from node.files.state_file import DamagedConfigurationError, OnDamage, StateFile
from node.home.data_directory import Home
from node.home.loss_check import LossCheck
from node.home.settings import AUTO
from node.network_spec import network_file
from node.network_spec.payout_config import LedgerMode, Payouts, ledger_mode
from node.text.console import shell_word
from node.text.value_parsers import decode_text
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Signed


def load(file: Path) -> tuple[Signed, network_file.NetworkTerms]:
    """Read a network file and verify its signature and bounds.

    Raises UnavailableError, or UsageError if the file is invalid.
    """
    return parse_network_file(read_input(file, network_file.FILE_BYTES_MAX, "network file"), str(file))


def parse_network_file(data: bytes, file: str) -> tuple[Signed, network_file.NetworkTerms]:
    """Parse and verify the contents of a network file. Raises UsageError."""
    try:
        signed = network_file.read_file(decode_text(data))
        return signed, network_file.open_terms(signed)
    except (MalformedError, ValueError) as error:
        raise UsageError(
            f"{file} is not a valid network file ({error}): check that it is the right file, "
            "or get a new copy from the network's author"
        ) from error


NETWORK: Final = StateFile(
    "network",
    lambda data: parse_network_file(data, "network")[1],
    OnDamage.REFUSE,
    "this node does not know its network",
    "get the network file from a member or a backup, and run `cp FILE {file}`",
    DamagedConfigurationError,
)
FORMER_NETWORK: Final = replace(
    NETWORK,
    pattern="networks/*/network",
    on_damage=OnDamage.IGNORE,
    effect="the anchors from that former network cannot be proved",
)
SOURCE_NETWORK: Final = replace(
    FORMER_NETWORK, pattern="networks.others/*/network", effect="the anchors of imported sessions cannot be checked"
)
NEXT_NETWORK: Final = StateFile(
    "network.next",
    lambda data: NETWORK.parse(data) if data else None,
    OnDamage.REFUSE,
    "the move to another network cannot finish",
    NETWORK.remedy,
    DamagedConfigurationError,
)


def _find_lost_network(home: Home) -> Iterator[str]:
    from node.store.reading import has_store  # loads LMDB

    if not home.next_network.exists() and not home.network.exists() and has_store(home.chain):
        remedy = NETWORK.remedy.format(file=shell_word(home.network))
        yield f"{home.network} is missing, so {NETWORK.effect}: {remedy}"


LOST_NETWORK: Final = LossCheck(_find_lost_network, as_damage=OnDamage.REFUSE)


def read_next_network(home: Home) -> network_file.NetworkTerms | None:
    """Return the network to which the node is moving, if any. Raises DamagedFileError."""
    kind = replace(NEXT_NETWORK, parse=NETWORK.parse) if home.next_is_network.exists() else NEXT_NETWORK
    return kind.read(home.next_network)


def sign_terms(terms: network_file.NetworkTerms, identity: KeyPair) -> Signed:
    """Sign a network specification. Raises UsageError if other nodes would reject it."""
    try:
        signed = network_file.seal_terms(terms, identity)
        network_file.open_terms(signed)
    except MalformedError as error:
        raise UsageError(f"invalid network specification: {error}") from error
    return signed


def joined_network(home: Home) -> network_file.NetworkTerms | None:
    """Return the specification of the joined network, or None if there is none. Raises UnavailableError, UsageError."""
    return terms_in(home.network)


def no_network_error(what: str) -> UnavailableError:
    """Return the error for an action that a standalone node cannot perform."""
    return UnavailableError(
        f"{what} requires a network, and this node has joined none: "
        "join one on the web UI's Network page or with `lucid-node network join FILE`"
    )


def terms_in(file: Path) -> network_file.NetworkTerms | None:
    """Return the specification in a node's network file, or None if it is absent. Raises as `load` does."""
    return NETWORK.read(file)


def former_network_file(folder: Path, network: Network) -> Path:
    """Return where a network's file is kept in `Home.former_networks` once the node has left it."""
    return folder / network.hex() / "network"


def former_network_ids(folder: Path) -> list[Network]:
    """Return the networks that a node has left, even if their files are damaged. Raises UnavailableError."""
    with explain_os_errors(f"{folder} cannot be read"), suppress(FileNotFoundError):
        names = sorted(filter(re.compile("[0-9a-f]{64}").fullmatch, os.listdir(folder)))
        networks = (Network(bytes.fromhex(name)) for name in names)
        return [network for network in networks if former_network_file(folder, network).exists()]
    return []


def former_networks(folder: Path) -> list[network_file.NetworkTerms]:
    """Return the networks that a node has left and whose files are intact, the oldest first."""
    intact = filter(None, map(FORMER_NETWORK.read, folder.glob("*/network")))
    return sorted(intact, key=lambda terms: terms.genesis.created)


def network_of(home: Home) -> Network:
    """Return the network ID under which this node signs and seals."""
    return network_in(home.network)


def network_in(file: Path) -> Network:
    """Return the network ID in a node's network file, or NO_NETWORK if it is absent. Raises as `load` does."""
    terms = terms_in(file)
    return NO_NETWORK if terms is None else terms.network


def ledger_mode_of(home: Home) -> LedgerMode:
    """Return whether the joined network pays real USDT, test tokens or nothing."""
    return ledger_mode(current_payouts(joined_network(home)))


def current_payouts(terms: network_file.NetworkTerms | None) -> Payouts | None:
    """Return the payout configuration that pays now, or None if there is no network or it has no payouts."""
    return None if terms is None else network_file.payouts_of(network_file.in_force(terms, wall_ms()))


def carrier_of(home: Home, terms: network_file.NetworkTerms) -> network_file.Carrier:
    """Return the transport that this node uses.

    Raises UsageError if the network does not allow the configured transport, and UnavailableError if the disk is
    unsuitable for sockets.
    """
    home.check_sockets()
    wanted = home.config().transport
    carrier = terms.genesis.carrier
    if wanted not in {AUTO, carrier.name.lower()}:
        raise UsageError(
            f"network.transport is {wanted} and the network {terms.genesis.name} uses {carrier.name.lower()}: "
            f"remove that line from {home.settings}"
        )
    return carrier


def save_network_file(home: Home, text: str, *, first: bool) -> None:
    """Write the network file atomically and durably.

    Raises UsageError if `first` is set and the file exists, and UnavailableError if it cannot be written.
    """
    try:
        if first:
            durable.create(home.network, text.encode(), 0o644)
        else:
            durable.replace(home.network, text.encode(), 0o644)
    except FileExistsError:
        raise UsageError(f"{home.path} has joined a network already; nothing was changed") from None
    except OSError as error:
        raise UnavailableError(f"{home.network} cannot be written: {error.strerror}") from error
