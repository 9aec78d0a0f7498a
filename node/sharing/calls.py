"""Declarations of the daemon calls for shared desktops and their guests."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import SOCKET_ONLY, DaemonCall, Hex, HttpRoute, NoFields, Time


class GuestRow(TypedDict):
    """A connected guest."""

    node: Hex
    name: Annotated[str, "The display name, which is not verified."]
    since: Time
    watches: Annotated[bool, "Whether the guest is view-only."]
    ms: Annotated[int, "Round-trip latency; 0 until it is known."]
    signed: Annotated[int, "Frames for which the guest has signed receipts."]
    by_link: NotRequired[Annotated[bool, "For a guest with a link: whether a browser made the key, not a node."]]
    code: NotRequired[Annotated[str, "For a guest with a link: the verification code to compare by phone."]]


class ListedGuestRow(TypedDict):
    """Someone who has used a link or an invitation, connected or not."""

    node: Hex
    name: Annotated[str, "The display name, which is not verified."]
    state: Annotated[str, "`invited` (has not agreed to the recording), `waiting`, `admitted`, `away` or `ended`."]
    watches: Annotated[bool, "Whether the guest is view-only."]
    rights: Annotated[list[str], "The guest's own rights and those of the session; none before admission."]
    once: Annotated[list[str], "Those of them that are granted for one use."]
    by_link: NotRequired[Annotated[bool, "For a guest with a link: whether a browser made the key, not a node."]]
    code: NotRequired[Annotated[str, "For a guest with a link: the verification code to compare by phone."]]


class RightRequest(TypedDict):
    """A guest's pending request for a right, such as use of the keyboard."""

    node: Hex
    right: str
    at: Time


class UnusedInvitation(TypedDict):
    """An invitation that can still be redeemed."""

    watches: Annotated[bool, "Whether it is view-only."]
    expires: Time


ChatLine = TypedDict(
    "ChatLine", {"n": int, "at": Time, "from": str, "name": str, "text": str, "notice": NotRequired[bool]}
)
"""A line of the chat, as guests receive it. It is `from` a guest's key in hex, or from "owner"."""


class DesktopRow(TypedDict):
    """One shared desktop."""

    session: Hex
    since: Time
    answers: Annotated[
        bool, "False if its process does not respond. The fields below are then absent, and `since` is 0."
    ]
    guests: NotRequired[Annotated[list[GuestRow], "The guests who are admitted and connected."]]
    guest_list: NotRequired[list[ListedGuestRow]]
    admit: NotRequired[Annotated[str, "`ask` if guests wait for the owner, else `auto`."]]
    reused: NotRequired[Annotated[int, "How often someone presented a link or an invitation that was already used."]]
    asks: NotRequired[list[RightRequest]]
    allowed: NotRequired[Annotated[list[str], "The rights that are allowed for the whole session."]]
    once: NotRequired[Annotated[list[str], "The rights that are granted for one use."]]
    possible: NotRequired[Annotated[list[str], "The rights that the policy permits."]]
    refused: NotRequired[Annotated[dict[str, str], "The rights that this desktop cannot give, each with the reason."]]
    invitations: NotRequired[list[UnusedInvitation]]
    reachability: NotRequired[Annotated[str, "If shared by link: `connecting`, `reachable` or `unreachable`."]]
    problem: NotRequired[Annotated[str, "With `reachability`: tor's progress, an outage's cause, a warning, or empty."]]
    missing: NotRequired[Annotated[str, "Why no video is being recorded, or empty."]]
    paused: NotRequired[bool]
    awaits_guest: NotRequired[Annotated[bool, "Whether nothing is recorded until the first guest is in."]]
    withheld: NotRequired[Annotated[dict[str, str], "The rights that the desktop's own dialog has left out, and why."]]
    unread: NotRequired[Annotated[int, "The guests' chat messages since the owner's last, up to 50."]]
    sound: NotRequired[Annotated[bool, "Whether sound is recorded."]]
    files: NotRequired[Annotated[str, "The directory for file transfers."]]
    policy: NotRequired[Annotated[list[str], "The policy in words."]]
    display: NotRequired[str | None]
    window: NotRequired[Annotated[bool, "Whether a single window is shared."]]
    desktop: NotRequired[Annotated[str, "For a desktop that `share` has started: `isolated`, or `fresh` with files."]]
    network: NotRequired[Annotated[str, "With `desktop`: the value of `--network` that applies."]]


class DesktopList(TypedDict):
    """The result of `desks`, the call that lists the shared desktops."""

    desks: Annotated[list[DesktopRow], "Newest first."]


DESKS: Final = DaemonCall(
    "desks",
    NoFields,
    DesktopList,
    "List the desktops that are being shared, and their guests.",
    http=HttpRoute("GET", "read:sessions", log_as=None),
    early=True,
)


class DeskArguments(TypedDict):
    """The arguments of `desk`, the call that sends an owner's command to a shared desktop."""

    session: Annotated[str, "The session's ID or ID prefix."]
    do: Annotated[
        str,
        "`admit`, `refuse`, `allow`, `deny`, `invite`, `end`, `again`, `say`, `record`, `stop`, `confirm` or `cancel`.",
    ]
    rights: NotRequired[Annotated[list[str], "For `allow` (default: keyboard and mouse) and `deny` (default: all)."]]
    once: NotRequired[Annotated[bool, "For `allow`: grant the rights for one use."]]
    watch: NotRequired[Annotated[bool, "For `invite`: make the invitation view-only."]]
    level: NotRequired[Annotated[str, "For `admit`: `watch`, `control` or `full` (default: the session's rights)."]]
    node: NotRequired[Annotated[str, "The guest's ID or prefix (default for `admit` and `refuse`: the waiting one)."]]
    only: NotRequired[Annotated[bool, "For `allow` and `deny`: change the rights of the guest `node` alone."]]
    days: NotRequired[Annotated[int, "For `again`: how long the guest may reconnect."]]
    text: NotRequired[Annotated[str, "For `say`: the chat message."]]
    interactive: NotRequired[Annotated[bool, "Return a `confirmation` instead of making a grant.", SOCKET_ONLY]]
    code: NotRequired[Annotated[str, "For `confirm`: the code of the confirmation.", SOCKET_ONLY]]


class GrantConfirmation(TypedDict):
    """A question that must be confirmed before a grant takes effect."""

    text: str
    code: str


class DeskResult(TypedDict):
    """The result of `desk`, the call that sends an owner's command to a shared desktop."""

    invitation: NotRequired[str]
    confirmation: NotRequired[GrantConfirmation]


DESK_VERBS: Final = (
    "admit",
    "refuse",
    "allow",
    "deny",
    "invite",
    "end",
    "again",
    "say",
    "record",
    "stop",
    "confirm",
    "cancel",
)
DESK: Final = DaemonCall(
    "desk",
    DeskArguments,
    DeskResult,
    "Control a shared desktop: invite, admit or remove a guest, grant or revoke rights, or stop.",
    http=HttpRoute("POST", "operate", log_as="desk", verbs=DESK_VERBS),
    early=True,
)


class MeetArguments(TypedDict):
    """The arguments of `meet`, the call that publishes a shared session's addresses in the DHT."""

    session: Hex


class MeetResult(TypedDict):
    """The result of `meet`, the call that publishes a shared session's addresses in the DHT."""

    kept: Annotated[int | None, "The number of nodes that stored the record; null if the last record is still current."]


MEET: Final = DaemonCall("meet", MeetArguments, MeetResult, "Publish the addresses of a shared session in the DHT.")


class LinkArguments(TypedDict):
    """The arguments of `link`, the call that publishes the onion service of a shared desktop's link."""

    seed: Annotated[Hex, "The 32-byte seed of the onion key."]
    port: Annotated[int, "The gateway's port on 127.0.0.1."]
    temporary: NotRequired[Annotated[bool, "Whether it serves a further circuit, and waits for the circuit budget."]]


LINK: Final = DaemonCall(
    "link",
    LinkArguments,
    NoFields,
    "Host a link's onion service until the caller closes the socket.",
    file="a connected socket",
)


class RenewArguments(TypedDict):
    """The arguments of `renew`, the call that lets a browser reach an onion service on a new circuit."""

    onion: Annotated[str, "The address of a service that `link` hosts."]


RENEW: Final = DaemonCall("renew", RenewArguments, NoFields, "Close the circuits to a temporary onion service.")


class VisitArguments(TypedDict):
    """The arguments of `visit`, the call that opens a tunnel to another node's shared desktop."""

    node: Annotated[Hex, "The host's node ID."]
    session: Annotated[Hex, "The session ID, or 32 zero bytes for the newest shared session."]
    addresses: NotRequired[Annotated[list[Hex], "The host's binary multiaddresses."]]
    again: NotRequired[Annotated[bool | None, "Connect with standing access instead of an invitation."]]


VISIT: Final = DaemonCall(
    "visit",
    VisitArguments,
    NoFields,
    "Relay a socket to a remote desktop until either side closes.",
    file="a connected socket",
)


class NodeSignature(TypedDict):
    """A signature by this node's identity key."""

    signature: Hex


class ConsentArguments(TypedDict):
    """The arguments of `consent`, the call that signs a guest's consent to being recorded."""

    session: Hex
    network: Hex
    policy: Annotated[Hex, "The hash of the session's policy."]
    started: Time


CONSENT: Final = DaemonCall(
    "consent", ConsentArguments, NodeSignature, "Sign this node's consent to being recorded as a guest."
)


class SeenArguments(TypedDict):
    """The arguments of `seen`, the call that signs a receipt for frames that a guest's viewer displayed."""

    session: Hex
    network: Hex
    first: int
    last: int
    frames: int
    digest: Hex
    received: NotRequired[Annotated[bool, "Sign only that the frames were received, not that they were displayed."]]


SEEN: Final = DaemonCall(
    "seen", SeenArguments, NodeSignature, "Sign a receipt for frames that this node's owner has seen as a guest."
)


class AgreeArguments(TypedDict):
    """The arguments of `agree`, the call that signs a grant to join later sessions without an invitation."""

    agreement: Annotated[Hex, "A packed `GuestAgreement` in which this node is the host or the guest."]


AGREE: Final = DaemonCall("agree", AgreeArguments, NodeSignature, "Sign a standing access agreement.")
