"""Keeping our onion services published while a control connection lasts, and probing them.

tor considers a service published once an HSDir confirms it, and may then be unreachable for hours without noticing. We
therefore periodically fetch our own descriptors, as a new client would, and immediately republish any that are missing.
We then dial each service through our own tor on new circuits. After several consecutive failures the service is
republished, and after as many again tor is restarted.

A service is published with ADD_ONION, and is up once enough HSDirs have its descriptor.

Concurrency is limited. About twenty parallel publications make tor distrust its guards ("failing an extremely large
amount of circuits"), and nothing is published for minutes. Ten at a time publish fifty services in eleven seconds.

One upload is not enough: a third of subsequent dials query another HSDir and find nothing. Four are not enough either,
because a service has two descriptors (for this time period and an adjacent one) whose uploads finish in any order. tor
announces all uploads of a descriptor before the first completes, so we wait for the result of each. It can begin the
second descriptor after the first is done, if an introduction circuit is slow, so we also wait until it has named both.
"""

import secrets
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from math import inf
from typing import Final

import trio

from consensus.backoff import doubled
from consensus.errors import LucidError
from node.net.endpoints import Endpoint
from node.runtime.nursery import bare_nursery
from node.tor.budget import CircuitBudget
from node.tor.control import COLLISION, TorClosedError, TorCommandError, TorControl, TorUnresponsiveError
from node.tor.entrances import Entrances
from node.tor.interface import OnionService, TorLimits
from node.tor.onion import Onion, onion_of, reader_key
from node.tor.socks import BACKEND_REFUSED, DialFailedError
from node.tor.wire import TorEvent

PROBE: Final = "probe"
PUBLISH: Final = "publish"
_COLLISION_S: Final = 0.5
"""Retry delay after a collision. A closed control connection keeps its onion service for a moment."""
_COLLISIONS: Final = 20
_DESCRIPTORS: Final = 2


class NotPublishedError(LucidError):
    """No HSDir accepted the descriptor in time. The message includes tor's reason."""


async def publish(control: TorControl, service: OnionService, limits: TorLimits, *, reader: str | None) -> Onion:
    """Publish an onion service and return once clients can find it. It lasts as long as the control connection.

    `reader` is our own client key, which is added to a restricted service so that we can probe it. An earlier
    publication of the same seed on this connection is removed first.

    Raises NotPublishedError, TorCommandError, or any error of the control connection.
    """
    onion = onion_of(service.seed)
    readers = (*service.readers, reader) if service.readers and reader else service.readers
    async with control.events("HS_DESC") as events:
        await _add(control, onion, service, readers)
        uploads = 0
        pending = 0
        descriptors = set[str]()
        why = "no onion service directory responded"
        with trio.move_on_after(limits.publish_s) as patience:
            async for event in events:
                match event.words:
                    case ["UPLOAD", about, _, _, descriptor, *_] if about == onion:
                        pending += 1
                        descriptors.add(descriptor)
                    case ["UPLOADED", about, *_] if about == onion:
                        uploads = uploads + 1
                        pending = pending - 1
                        patience.deadline = min(patience.deadline, trio.current_time() + limits.settle_s)
                    case ["FAILED", about, *_] if about == onion:
                        why = _reason(event)
                        pending = pending - 1
                    case _:
                        continue
                if uploads >= limits.uploads and pending <= 0 and len(descriptors) >= _DESCRIPTORS:
                    return onion
            raise TorClosedError(await control.wait_closed())
    if uploads:
        return onion
    raise NotPublishedError(f"{onion[:8]}….onion was not published within {limits.publish_s:g} s: {why}")


async def _add(control: TorControl, onion: Onion, service: OnionService, readers: tuple[str, ...]) -> None:
    ports: Mapping[int, Endpoint] = service.ports
    for attempt in range(_COLLISIONS):
        try:
            await control.add_onion(service.seed, ports, readers=readers, streams_max=service.streams_max)
        except TorCommandError as refusal:
            if refusal.code != COLLISION or attempt == _COLLISIONS - 1:
                raise
            if onion in (await control.info("onions/current")).split():
                await control.del_onion(onion)
            else:
                await trio.sleep(_COLLISION_S)
        else:
            return


def _reason(event: TorEvent) -> str:
    return f"an onion service directory rejected it ({event.pairs.get('REASON', 'no reason given')})"


class OnionUnreachableError(LucidError):
    """One of our onion services is still unreachable after republishing, so this tor is not working."""


class HostedOnion:
    """An onion service that we host, and its publication state."""

    def __init__(self, service: OnionService) -> None:
        self.service = service
        self.published = trio.Event()
        self.again = trio.Event()
        """Set when the service must be republished."""
        self.over = trio.CancelScope()
        self.problems = {PUBLISH: "", PROBE: ""}
        """Why the last publication and the last probe failed. A restart of tor alone does not disprove either."""
        self.probed_at = -inf
        self.probe_due = inf
        self.is_probe_requested = False


class HostedOnions:
    """The onion services hosted through one tor.

    `judge` receives a subject and its problem, or "" once the problem clears. `find` returns whether an HSDir has a
    service's descriptor, or None if that is unknown. A tor that we run needs no `entrances`.
    """

    def __init__(
        self,
        limits: TorLimits,
        dial: Callable[[Onion, int, str], Awaitable[trio.abc.Stream]],
        find: Callable[[Onion], Awaitable[bool | None]],
        judge: Callable[[str, str], None],
        entrances: Entrances | None = None,
    ) -> None:
        self._entrances = entrances
        self._limits = limits
        self._dial = dial
        self._find = find
        self._judge = judge
        self._publishing = trio.CapacityLimiter(limits.publications)
        self._budget = CircuitBudget(limits.circuits_per_s)
        self._served: dict[Onion, HostedOnion] = {}
        self._doubt = trio.Event()

    @property
    def published(self) -> tuple[Onion, ...]:
        """The addresses of the published services, sorted."""
        return tuple(sorted(onion for onion, served in self._served.items() if served.published.is_set()))

    @property
    def has_unpublished(self) -> bool:
        """Whether any service, other than a temporary one, is still waiting to be published."""
        return not all(served.published.is_set() or served.service.is_temporary for served in self._served.values())

    def is_temporary(self, onion: Onion) -> bool:
        """Return whether this is one of our temporary services."""
        return onion in self._served and self._served[onion].service.is_temporary

    def outages(self, common: str) -> dict[Onion, str]:
        """Return why each unreachable service is so. `common` is a cause that affects them all, or empty."""
        return {
            onion: cause
            for onion, served in self._served.items()
            if (cause := common or served.problems[PUBLISH] or served.problems[PROBE])
        }

    def add(self, service: OnionService) -> HostedOnion:
        """Add a service. Any existing service with the same seed must be removed first."""
        served = self._served[onion_of(service.seed)] = HostedOnion(service)
        return served

    def remove(self, onion: Onion) -> bool:
        """Remove a service, wake any tasks waiting for it, and return whether it was present."""
        served = self._served.pop(onion, None)
        if served is None:
            return False
        served.over.cancel()
        served.published.set()
        for what in (PUBLISH, PROBE):
            self._judge(f"{what} {onion}", "")
        return True

    def probe_now(self, delay_s: float = 0) -> None:
        """Probe all services, immediately or within `delay_s`."""
        for served in self._served.values():
            self._schedule_probe(served, trio.current_time() + delay_s)

    def request_probe(self, onion: Onion) -> None:
        """Probe one service soon. Requests are spaced, so that clients can neither use up circuits nor restart tor."""
        if served := self._served.get(onion):
            served.is_probe_requested = True
            self._schedule_probe(served, served.probed_at + self._limits.reprobe_s)

    def _schedule_probe(self, served: HostedOnion, latest: float) -> None:
        if not served.service.is_temporary:
            served.probe_due = min(served.probe_due, latest)
            self._doubt.set()

    def _set_problem(self, served: HostedOnion, step: str, why: str) -> None:
        onion = onion_of(served.service.seed)
        if self._served.get(onion) is served:
            served.problems[step] = why
            self._judge(f"{step} {onion}", why)

    def republish(self) -> None:
        """Republish all services."""
        for served in self._served.values():
            served.again.set()

    def mark_unpublished(self) -> None:
        """Mark all services as unpublished, because the control connection has closed."""
        for served in self._served.values():
            if served.published.is_set():
                served.published = trio.Event()

    def publish_all(self, control: TorControl, nursery: trio.Nursery) -> None:
        """Publish all services on a new control connection and start probing them."""
        nursery.start_soon(self._budget.count, control)
        for served in self._served.values():
            nursery.start_soon(self.keep_published, control, served)
        nursery.start_soon(self._probe_all, control)

    async def keep_published(self, control: TorControl, served: HostedOnion) -> None:
        """Publish a service, and republish it when needed, until it is removed or the connection closes."""
        onion = onion_of(served.service.seed)
        pause = self._limits.retry_first_s
        if self._served.get(onion) is not served:
            return  # removed before this task started
        served.over = trio.CancelScope()
        with served.over:
            while True:
                served.again = trio.Event()
                turn = self._budget.publication() if served.service.is_temporary else nullcontext()
                try:
                    service = served.service
                    if self._entrances is not None:
                        service = await self._entrances.route(service, control)
                    async with turn, self._publishing:
                        await publish(control, service, self._limits, reader=await self._add_probe_key(control, served))
                except (NotPublishedError, TorCommandError) as error:
                    if not served.service.is_temporary:
                        self._set_problem(served, PUBLISH, str(error))
                    await trio.sleep(pause)
                    pause = doubled(pause, self._limits.retry_last_s)
                    continue
                pause = self._limits.retry_first_s
                served.published.set()
                self._set_problem(served, PUBLISH, "")
                self._schedule_probe(served, trio.current_time() + self._limits.probe_s)
                await served.again.wait()

    async def _add_probe_key(self, control: TorControl, served: HostedOnion) -> str | None:
        """Register a client key for probing a restricted service, and return its public key."""
        if not served.service.readers:
            return None
        secret = secrets.token_bytes(32)
        await control.add_reader(onion_of(served.service.seed), secret)
        return reader_key(secret)

    async def _probe_all(self, control: TorControl) -> None:
        limits = self._limits
        failures: dict[Onion, int] = {}
        while True:
            self._doubt = trio.Event()
            due = min((served.probe_due for served in self._served.values()), default=inf)
            with trio.move_on_at(due):
                await self._doubt.wait()
            failures = {onion: failed for onion, failed in failures.items() if onion in self._served}
            for onion, served in list(self._served.items()):
                if served.probe_due > trio.current_time() or onion not in self._served:
                    continue
                if not served.published.is_set() or served.again.is_set() or not await _is_online(control):
                    served.probe_due = trio.current_time() + limits.reprobe_s
                    continue
                failed = failures[onion] = await self._probe_and_reschedule(onion, served, failures.get(onion, 0))
                if failed == limits.probes_failed:
                    served.again.set()
                elif failed >= 2 * limits.probes_failed:
                    raise OnionUnreachableError(
                        "this node's onion service is still unreachable after republishing: restarting tor"
                    )

    async def _probe_and_reschedule(self, onion: Onion, served: HostedOnion, failed: int) -> int:
        limits = self._limits

        async def report_overdue() -> None:
            """Tell the owner of a lost client early, since a probe can take minutes to fail."""
            await trio.sleep(limits.overdue_s)
            self._set_problem(served, PROBE, f"a test connection through Tor had no answer in {limits.overdue_s:g} s")

        async with bare_nursery() as nursery:
            if served.is_probe_requested and not served.problems[PROBE]:
                nursery.start_soon(report_overdue)
            served.is_probe_requested = False
            failed = await self._probe(onion, served, failed)
            nursery.cancel_scope.cancel()
        is_in_doubt = served.problems[PROBE] or served.is_probe_requested
        served.probed_at = trio.current_time()
        served.probe_due = served.probed_at + (limits.reprobe_s if is_in_doubt else limits.probe_s)
        return failed

    async def _probe(self, onion: Onion, served: HostedOnion, failed: int) -> int:
        """Probe a service once and return the updated number of consecutive failures."""
        port, target = next(iter(served.service.ports.items()))
        refused = f"nothing is listening behind port {port} of this node's onion service"
        why = ""
        times = 0
        if await self._find(onion) is False:
            times = failed + 1
            why = "no onion service directory has this node's descriptor, so new peers cannot find it: republishing"
            served.again.set()
        else:
            try:
                await trio.aclose_forcefully(await self._dial(onion, port, PROBE))
            except DialFailedError as error:
                if error.code == BACKEND_REFUSED:  # also SOCKS's general failure; neither calls for republishing
                    cause = self._entrances.explain_refusal(target) if self._entrances is not None else ""
                    why = cause or f"{refused}, or tor was cut off"
                else:
                    times = failed + 1
                    why = f"this node's onion service could not be reached, {times} times in a row: {error}"
            else:
                if self._entrances is not None and await self._entrances.is_dead_end(target):
                    why = refused
        self._set_problem(served, PROBE, why)
        return times


async def _is_online(control: TorControl) -> bool:
    """Return whether tor responds and has a network. If not, the heartbeat reports it, and a dial would add nothing."""
    try:
        return await control.info("network-liveness") != "down"
    except TorUnresponsiveError:
        return False
