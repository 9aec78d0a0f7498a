"""The marks that distinguish guests by link from guests by node in a manifest.

A guest by link signs with a key that was made by a page which the owner served. Each such key is marked by an incident
that is not damaging, so that a verifier which does not know the marks accepts the manifest and prints them as notes.
"""

import re
from collections.abc import Iterable
from typing import Final

from consensus.ids import Millis, NodeId
from pipeline.proofs import wording
from pipeline.proofs.manifest import Incident, Manifest, Note, new_note
from pipeline.proofs.policy import is_policy_part

LINK_CAVEAT: Final = wording.LINK_CAVEAT
_MARK: Final = re.compile(r"guest ([0-9a-f]{64}) came by link: ")


def link_guest_incident(key: NodeId, at: Millis) -> Note:
    """Return the manifest entry that marks a key as that of a guest by link."""
    return new_note(at, wording.LINK_GUEST(int.from_bytes(key, "big")))


def is_link_guest_note(incident: Incident) -> bool:
    """Return whether an entry in a manifest's incident list marks a guest by link, and is not an event."""
    return _MARK.match(incident.what) is not None


def link_guests(incidents: Iterable[Incident]) -> set[NodeId]:
    """Return the keys that are marked as those of guests by link."""
    return {NodeId(bytes.fromhex(match[1])) for incident in incidents if (match := _MARK.match(incident.what))}


def event_incidents(manifest: Manifest) -> list[Incident]:
    """Return the incidents that are events: those that are neither a part of the policy nor the mark of a guest."""
    return [one for one in manifest.incidents if not is_policy_part(one) and not is_link_guest_note(one)]


def link_participants(manifest: Manifest) -> list[NodeId]:
    """Return the keys of the participants who came by link, each once, in the manifest's order."""
    marked = link_guests(manifest.incidents)
    return [key for key in dict.fromkeys(NodeId(one.key) for one in manifest.participants) if key in marked]


def unproven_by_link(key: NodeId) -> str:
    """Return what the signatures of a guest by link leave unproven."""
    return f"that the guest by link with key {key.hex()} agreed to or saw anything: {LINK_CAVEAT}"
