"""What a guest by node must agree to besides the recording itself, for the terminal and for the viewer."""

import json
from dataclasses import dataclass

from consensus.records import pack
from node.sharing.policies.policy import describe_policy
from pipeline.proofs.policy import Policy


@dataclass(frozen=True, slots=True)
class Conditions:
    """The session's verified policy, and the names of the archives that get a copy of the recording."""

    policy: Policy | None
    archives: tuple[str, ...]

    def sentences(self) -> list[str]:
        """Describe the conditions in English."""
        policy = describe_policy(self.policy) if self.policy else ()
        return [*policy, *(f"A copy of the recording goes to the archive “{name}”." for name in self.archives)]

    def for_viewer(self) -> bytes:
        """Return the content of a TERMS message for the viewer, which describes the policy in the guest's language."""
        return json.dumps(
            {"policy": pack(self.policy).hex() if self.policy else "", "archives": self.archives}
        ).encode()
