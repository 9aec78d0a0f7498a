"""The daemon's reactions to events of the peer and the chain: log entries and clock corrections."""

from functools import partial

from consensus.blocks.actions import DoubleHeard, DutyDone, NewFinal, PoolLeft, RecordRefused, Silent
from node.daemon.context import DaemonContext
from node.network_spec.consensus_rules import parameter_problem
from node.overlay.consensus.agreement import TwinSeen
from node.overlay.consensus.clocks import ClockOffset, ClockVerdict
from node.overlay.feeds.logs import Outrun
from node.overlay.machine import Rejected
from node.overlay.peer import Blocked
from node.overlay.replica_protocol.host_messages import Untimely
from node.overlay.replicas.reclaim import ReplicaReclaimed


def subscribe(context: DaemonContext) -> None:
    """Subscribe to the events, and warn if the network has no chain."""
    log = context.log
    host = context.host
    host.on_fact(Rejected, lambda fact: log.debug("frame.rejected", peer=fact.peer, reason=fact.reason))
    host.on_fact(Blocked, lambda fact: log.info("peer.banned", peer=fact.peer, reason="its gossip score is too low"))
    if reason := parameter_problem(context.terms.genesis):
        log.warning("chain.none", reason=reason)
    host.on_fact(ClockOffset, partial(_adjust_clock, context))
    host.on_fact(Outrun, partial(_report_twin, context))
    host.on_fact(NewFinal, lambda fact: log.info("chain.final", hour=fact.point.hour, block=fact.point.block))
    host.on_fact(DutyDone, partial(_report_duty, context))
    host.on_fact(RecordRefused, lambda fact: log.debug("chain.refused", topic=fact.topic.value, reason=fact.reason))
    host.on_fact(PoolLeft, partial(_report_pool_left, context))
    host.on_fact(ReplicaReclaimed, partial(_report_reclaimed, context))
    host.on_fact(Untimely, lambda fact: log.info("replica.refused", chunk=fact.chunk, reason="its seed is outdated"))
    host.on_fact(Silent, partial(_report_silence, context))
    host.on_fact(
        DoubleHeard,
        lambda fact: log.error(
            "chain.double", what=fact.what, mend="stop the other node that uses this key, then restart this node"
        ),
    )


def _adjust_clock(context: DaemonContext, fact: ClockOffset) -> None:
    """Slew towards the members' time, and warn if the node does not sign because they disagree with its clock."""
    if fact.offset is not None:
        context.host.clock.correct(fact.offset)
    clocks = context.peer.clocks
    if clocks is None or clocks.verdict is ClockVerdict.ALONE:
        context.log.debug("clock.unknown", peers=0)
    elif clocks.verdict is ClockVerdict.OUTVOTED:
        context.log.warning("clock.off", ms=clocks.offset, peers=clocks.samples, mend="correct this machine's clock")
    elif clocks.verdict is ClockVerdict.TIED:
        fix = "check the clocks of this machine and of the members that `lucid-node status` names"
        context.log.warning("clock.disputed", ms=clocks.offset, peers=clocks.samples, mend=fix)


def _report_duty(context: DaemonContext, fact: DutyDone) -> None:
    if fact.what == "block":
        context.log.info("block.proposed", slot=fact.at)


def _report_twin(context: DaemonContext, _fact: object) -> None:
    if not context.presence.has_twin:
        return
    if context.peer.agreement is not None:
        context.host.submit(TwinSeen())
    context.log.error(
        "identity.twice", mend="stop the other process that uses this node's keys, then restart this node"
    )


def _report_pool_left(context: DaemonContext, fact: PoolLeft) -> None:
    reason = f"the pool's signers changed its account to 0x{fact.address.hex()}"
    context.log.warning(
        "pool.left", pool=fact.pool, reason=reason, mend="to accept that, join with the pool's new code"
    )


def _report_reclaimed(context: DaemonContext, fact: ReplicaReclaimed) -> None:
    cause = "its owner's lease has lapsed, and the space is needed"
    context.log.info("replica.reclaimed", owner=fact.owner, chunk=fact.chunk, copies_left=fact.copies - 1, cause=cause)


def _report_silence(context: DaemonContext, fact: Silent) -> None:
    """Log why the node is not signing at the moment."""
    if fact.until:
        reason = "the node's keys were restored, may have signed here before a move, or are signing elsewhere"
        fix = "if another node is using these keys, stop it"
    else:
        reason = "the node's keys have signed on a chain of which it has no blocks"
        fix = "let the node connect to a peer that has the chain"
    context.log.warning("chain.silent", until_hour=fact.until or None, reason=reason, mend=fix)
