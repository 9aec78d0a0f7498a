"""Reviewing and installing the newer network file that the daemon has fetched from a member."""

from dataclasses import dataclass
from hashlib import sha256
from typing import Final

from consensus.records import pack
from node.control.client import ask
from node.exits import CheckFailedError, UnavailableError
from node.home.data_directory import Home
from node.joining.enrolment import FetchedNetwork
from node.joining.revisions import merge_revision
from node.network_spec.calls import NEWER_NETWORK, NewerNetworkArguments
from node.network_spec.description import NetworkChanges, describe_changes
from node.network_spec.membership import load, no_network_error, parse_network_file, save_network_file
from node.network_spec.network_file import NetworkTerms, newer

_NAME: Final = "the members' network file"


@dataclass(frozen=True, slots=True)
class NetworkUpdate:
    """The installed terms, and the verified file that would replace them."""

    held: NetworkTerms
    revision: FetchedNetwork

    @property
    def changes(self) -> NetworkChanges:
        """What the user must see before the file is installed."""
        return describe_changes(self.held, self.revision.terms)

    @property
    def fingerprint(self) -> str:
        """A hash of both, which ties the installation to the review."""
        return sha256(pack(self.held) + pack(self.revision.signed)).hexdigest()


def find_update(home: Home) -> NetworkUpdate | None:
    """Ask the connected members for their files, and return the update if there is one. Raises CommandError."""
    if not home.network.exists():
        raise no_network_error("updating the network file")
    fetched = ask(home.path, NEWER_NETWORK, NewerNetworkArguments(ask_peers=True))
    update = _verify(home, fetched["file"])
    if update is None and not fetched["answers"]:
        raise UnavailableError(
            "no member has sent its network file: try again when `lucid-node status` shows a connection, "
            "or get an invitation and run `lucid-node network update LINK`"
        )
    return update


def install_update(home: Home, fingerprint: str) -> NetworkUpdate:
    """Verify the fetched file again, and install it if it is the reviewed one. Raises CommandError."""
    update = _verify(home, ask(home.path, NEWER_NETWORK, NewerNetworkArguments(ask_peers=False))["file"])
    if update is None or update.fingerprint != fingerprint:
        raise CheckFailedError(
            "the update is no longer the one that was shown, so nothing was changed: review it again"
        )
    save_network_file(home, update.revision.text, first=False)
    return update


def _verify(home: Home, text: str | None) -> NetworkUpdate | None:
    if text is None:
        return None
    signed, terms = parse_network_file(text.encode(), _NAME)
    _, held = load(home.network)
    if not newer(terms, held):
        return None
    return NetworkUpdate(held, merge_revision(home, held, FetchedNetwork(signed, terms), _NAME))
