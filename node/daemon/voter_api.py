"""The calls about the voters, and the endorsements with which a leaving voter hands over its vote."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

import trio

from consensus.blocks.checkpoint import Checkpoint
from consensus.blocks.finality import quorum_size
from consensus.blocks.state import State
from consensus.ids import Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.members.endorsement import Ballot
from consensus.members.roster import BALLOT_EPOCHS, BALLOTS_MAX, DECISIONS_MAX, Roster
from consensus.params import RULES_4
from consensus.reasons import Reason
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.daemon.chain_status import chain_status
from node.daemon.context import DaemonContext
from node.daemon.voter_departure import resignations_to_second, vote_handover
from node.daemon.voter_status import ROLES, endorsers, is_admitted, last_traces, role_of, uptimes
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.home.peer_names import ID_DIGITS, PeerNames
from node.net.contacts import read_contacts
from node.network_spec import calls
from node.network_spec.storage_exclusion import has_share, is_excluded, is_marker, next_marker, next_share_marker
from node.overlay.consensus.agreement import Endorsed
from node.overlay.feeds.advert import LEAVING
from pipeline import durable

_STATES: Final = ("sent", "included", "decided")
RESERVED_DECISIONS: Final = 128
"""Before rules 4 a full roster ignores dismissals and resignations, so admissions stop this far short of the limit."""
_REFUSALS: Final = {
    Reason.NO_ENDORSEMENTS: (
        "this network follows consensus rules 1, under which voters cannot be admitted or dismissed: "
        "its founder can change that with `lucid-node network upgrade`"
    ),
    Reason.ENDORSER_NO_VOTER: (
        "this node is not a voter, and only voters admit and dismiss: "
        "ask the voters that `lucid-node network members` lists"
    ),
    Reason.MANY_ENDORSEMENTS: (
        f"this node has {BALLOTS_MAX} undecided endorsements: ask the other voters to add theirs, "
        f"or wait until they expire after {BALLOT_EPOCHS} epochs (30 days on mainnet)"
    ),
    Reason.ROSTER_FULL: (
        f"the voters have decided on {DECISIONS_MAX:,} nodes, which is the limit: "
        "create a second network for new members. Under rules 4, the voters can still dismiss"
    ),
}


def _ballots(state: State, voter: NodeId, node: NodeId, *, vote: bool, share: bool) -> Iterator[Ballot]:
    """Yield the ballots that must still be decided for a node to have a vote, a share without one, or neither.

    A node with only a share is also dismissed, because its work could otherwise make it a voter.
    """
    at = state.checkpoint
    marker = next_share_marker(at.roster, node)
    if has_share(at.roster, node) != share:
        yield Ballot(marker, admit=False, voter=voter)
    elif len(endorsers(state).get((marker, False), ())) >= quorum_size(len(at.voters)):
        # The opposite takes effect when this epoch ends.
        yield Ballot(next_share_marker(at.roster, node, skip=1), admit=False, voter=voter)
    if is_admitted(at, node) != vote:
        yield Ballot(node, vote, voter)


def _check_reserve(roster: Roster | None, ballots: Sequence[Ballot]) -> None:
    """Raise CheckFailedError if an admission would use the decisions that are kept for dismissals."""
    if roster is None or roster.rules >= RULES_4:
        return
    new = {ballot.node for ballot in ballots} - roster.decisions.keys()
    if new and len(roster.decisions) + len(new) > DECISIONS_MAX - RESERVED_DECISIONS:
        raise CheckFailedError(
            f"the voters have made {len(roster.decisions):,} of {DECISIONS_MAX:,} possible decisions, and the rest are "
            "kept for dismissals and resignations: `lucid-node network upgrade --rules 4` frees them"
        )


def _open_requests(
    at: Checkpoint, asked: Mapping[tuple[NodeId, bool], list[NodeId]], node: NodeId
) -> tuple[list[NodeId], list[NodeId], list[NodeId]]:
    """Return the voters that ask to admit a node, to admit it without a vote, and to dismiss it."""
    admitting, dismissing = asked.get((node, True), []), asked.get((node, False), [])
    changing_share = asked.get((next_share_marker(at.roster, node), False), [])
    if has_share(at.roster, node):
        return admitting, [], sorted({*dismissing} | ({*changing_share} - {*admitting}))
    return admitting, changing_share, sorted({*dismissing} - {*changing_share})


class VoterApi:
    """The handlers of the calls about the network's voters."""

    def __init__(self, context: DaemonContext, participant: ConsensusParticipant) -> None:
        self._context = context
        self._participant = participant

    def register(self, control: ControlServer) -> None:
        control.register(calls.MEMBERS, self.members)
        control.register(calls.ENDORSE, self._endorse)
        control.register(calls.RESUME_VOTING, self._resume_voting)

    def _finality(self) -> calls.FinalityStatus:
        context = self._context
        now = context.host.clock.now()
        return chain_status(
            self._participant, context.calendar, now, context.peer.clocks, context.opened.home, context.sync_problem()
        )["finality"]

    def handover(self) -> calls.VoteHandover:
        """Return whether finality can do without this node."""
        context = self._context
        state, _ = self._participant.next()
        gone = {node for node, advert in context.presence.adverts() if advert.has_flag(LEAVING)} - {
            *state.checkpoint.key_of
        }
        has_others = bool({*self._known_nodes(state), *context.book.remembered} - {context.me, *gone})
        return vote_handover(state, self._finality(), context.me, has_others=has_others)

    def advance_departures(self) -> None:
        """Resign if this node is leaving and may do so, and second the resignations of other voters."""
        context = self._context
        state, _ = self._participant.next()
        nodes = resignations_to_second(state, self._finality(), context.me) if endorsers(state) else []
        if context.offering.is_leaving and self.handover()["state"] == "resigning":
            nodes.append(context.me)
        for node in nodes:
            with suppress(CheckFailedError):  # for example, it is in a block already
                self._broadcast(Ballot(node, admit=False, voter=context.me), state.checkpoint.epoch)

    def _known_nodes(self, state: State) -> set[NodeId]:
        """Return the nodes that the chain or the peer directory lists, and the connected members."""
        context = self._context
        at = state.checkpoint
        known = {
            context.me,
            *context.peer.connected_members,
            *(node for node, _ in context.presence.adverts()),
            *at.key_of,
            *at.registry.members,
            *at.joining,
            *(() if at.roster is None else at.roster.decisions),
            *(node for node, _ in endorsers(state)),
        }
        return {node for node in known if not is_marker(node)}

    async def members(self, _request: Request[NoFields]) -> calls.MemberList:
        """Return the known nodes, and the voters' decisions and requests about each."""
        context = self._context
        contacts = await trio.to_thread.run_sync(read_contacts, context.opened.home.contacts)
        names = await trio.to_thread.run_sync(PeerNames(context.opened.home.names).all)
        state, _ = self._participant.next()
        at = state.checkpoint
        asked = endorsers(state)
        # The chain soon forgets a node that is neither a voter nor admitted, but this node remembers its connections.
        seen = {contact.node: Millis(contact.met) for contact in contacts if contact.met}
        for node, epoch in last_traces(state).items():
            seen[node] = max(context.calendar.starts(epoch), seen.get(node, Millis(0)))
        connected = {context.me, *context.peer.connected}
        uptime_of = uptimes(at)
        adverts = dict(context.presence.adverts())
        cast = {} if at.roster is None else at.roster.ballots
        rows = list[calls.MemberRow]()
        for node in self._known_nodes(state):
            role = role_of(at, node)
            admitting, sharing, dismissing = _open_requests(at, asked, node)
            subjects = node, next_share_marker(at.roster, node), next_marker(at.roster, node)
            epochs = [
                cast.get(Ballot(subject, admit, voter), at.epoch)
                for subject in subjects
                for admit in (True, False)
                for voter in asked.get((subject, admit), ())
            ]
            rows.append(
                {
                    "node": node.hex(),
                    "role": "waiting" if role == "member" and (node, True) in asked else role,
                    "admitted": is_admitted(at, node),
                    "admit": [voter.hex() for voter in admitting],
                    "dismiss": [voter.hex() for voter in dismissing],
                    "connected": node in connected,
                    "last_seen": seen.get(node),
                    "has_address": bool(context.book.locate(node)),
                    "name": names.get(node.hex(), ""),
                    "excluded": is_excluded(at.roster, node),
                    "storage_endorsers": [
                        voter.hex() for voter in asked.get((next_marker(at.roster, node), False), ())
                    ],
                    "no_vote": has_share(at.roster, node) and not is_admitted(at, node),
                    "admit_no_vote": [voter.hex() for voter in sharing],
                    "lapses": context.calendar.starts(min(epochs) + BALLOT_EPOCHS) if epochs else None,
                    "uptime": uptime_of.get(node),
                    "leaving": node in adverts and adverts[node].has_flag(LEAVING),
                    "offers_space": adverts[node].capacity > 0 if node in adverts else None,
                }
            )
        rows.sort(key=lambda row: (ROLES.index(row["role"]), row["node"]))
        return {"node": context.me.hex(), "finality": self._finality(), "members": rows}

    async def _endorse(self, request: Request[calls.EndorseArguments]) -> calls.EndorseResult:
        """Broadcast an endorsement unless it is in a block or has been decided, and report its progress."""
        if self._participant.is_behind:
            raise UnavailableError("this node is still catching up with the chain: try again in a few minutes")
        state, _ = self._participant.next()
        at = state.checkpoint
        admit = request.args["admit"]
        node = next((known for known in self._known_nodes(state) if known.hex() == request.args["node"]), None)
        if node is None:
            raise UsageError("this node knows no node with that ID: `lucid-node network members` lists the known ones")
        if request.args.get("storage"):
            if is_excluded(at.roster, node) != admit:
                return {"node": node.hex(), "state": "decided", "needed": 0}
            return self._request(state, node, Ballot(next_marker(at.roster, node), admit=False, voter=self._context.me))
        share = admit and request.args.get("no_vote", False)
        vote = admit and not share
        if vote and node in at.expelled:
            raise CheckFailedError(
                f"{node.hex()[:ID_DIGITS]} was expelled for signing conflicting messages and can never vote again: "
                "its operator must join with a new identity"
            )
        ballots = [*_ballots(state, self._context.me, node, vote=vote, share=share)]
        if admit:
            _check_reserve(at.roster, ballots)
        results = [self._request(state, node, ballot) for ballot in ballots]
        return {
            "node": node.hex(),
            "state": min((result["state"] for result in results), key=_STATES.index, default="decided"),
            "needed": max((result["needed"] for result in results), default=0),
        }

    def _request(self, state: State, node: NodeId, ballot: Ballot) -> calls.EndorseResult:
        at = state.checkpoint
        agreed = endorsers(state).get((ballot.node, ballot.admit), ())
        is_included = ballot.voter in agreed or ballot in state.happened.ballots
        if not is_included:
            self._broadcast(ballot, at.epoch)
        is_resignation = at.roster is not None and at.roster.is_resignation(ballot)
        needed = 0 if is_resignation else max(0, quorum_size(len(at.voters)) - len(agreed))
        return {"node": node.hex(), "state": "included" if is_included else "sent", "needed": needed}

    def _broadcast(self, ballot: Ballot, epoch: int) -> None:
        """Sign and broadcast an endorsement, at most once per epoch. Raise CheckFailedError if it cannot count."""
        sent = self._participant.pools.endorsements.get(ballot)
        if sent is not None and sent.endorsement.hour == epoch:
            return
        reply = self._participant.endorse(ballot.node, admit=ballot.admit)
        if reply is Reason.ENDORSER_NO_VOTER and is_admitted(self._participant.next()[0].checkpoint, self._context.me):
            raise CheckFailedError(
                "this node is admitted, but is not a voter yet, which takes a few epochs online: "
                "try again when `lucid-node network members` lists it as a voter"
            )
        if isinstance(reply, Reason):
            raise CheckFailedError(_REFUSALS.get(reply, f"the endorsement was refused ({reply}): try again"))
        self._context.host.submit(Endorsed(tuple(reply)))
        self._context.log.info("chain.endorsed", node=ballot.node, admit=ballot.admit)

    async def _resume_voting(self, _request: Request[NoFields]) -> NoFields:
        if problem := self._finality().get("own_problem"):
            raise UnavailableError(problem["message"])
        signatory = self._participant.signatory
        state, _ = self._participant.next()
        if signatory is None or not signatory.unconfirmed(state):
            return {}
        if rows := signatory.abandon_lost_source(state):
            self._context.host.submit(Endorsed(tuple(rows)))
            self._context.log.warning("chain.resumed", reason="the operator ended the wait for lost blocks")
        else:
            durable.remove(self._context.opened.home.trusted_block)  # the operator trusts this branch instead
            signatory.trusts_branch = True
            self._context.log.warning("chain.resumed", reason="the operator ended the wait after a restore")
        return {}
