"""Handlers with which a network's author adds a payout stage. They are in the daemon because the web UI has no keys."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace

import trio

from consensus.ids import Millis
from consensus.signing import KeyPair
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.home.data_directory import Home
from node.network_spec.description import text_of
from node.network_spec.membership import joined_network, save_network_file, sign_terms
from node.network_spec.network_file import PayingTerms, stages_of
from node.network_spec.stage_revisions import choose_period, with_stage
from node.network_spec.stages import STAGES_MAX, PayoutStage
from node.payouts.books.income import ignore_progress
from node.payouts.stages import stage_calls
from node.payouts.stages.stage_plans import StagePlanner, StageSteps, StageTools


class StageApi:
    """The daemon calls that review and add a payout stage. `reload` makes the daemon follow the new network file."""

    def __init__(
        self,
        home: Home,
        identity: KeyPair,
        tools: StageTools,
        now: Callable[[], Millis],
        reload: Callable[[], Awaitable[object]],
    ) -> None:
        self._home = home
        self._identity = identity
        self._tools = tools
        self._now = now
        self._reload = reload
        self._state = stage_calls.StageProgress(doing="", problem="")
        self._queue, self._queued = trio.open_memory_channel[stage_calls.StageArguments](1)

    def register(self, control: ControlServer) -> None:
        control.register(stage_calls.REVIEW_STAGE, self._review)
        control.register(stage_calls.ADD_STAGE, self._add)
        control.register(stage_calls.STAGE_PROGRESS, self._progress)

    async def run(self) -> None:
        """Make the changes for which nobody waits, until cancelled."""
        async for asked in self._queued:
            with suppress(CommandError):  # `stage_progress` reports it
                await self._change(asked, ignore_progress)

    async def _progress(self, _request: Request[NoFields]) -> stage_calls.StageProgress:
        return self._state

    async def _review(self, request: Request[stage_calls.StageArguments]) -> stage_calls.StageReview:
        planner = self._planner(await self._own_terms(request.args), request.args, ignore_progress)
        async with planner.plan(request.args) as plan:
            return plan.review

    async def _add(self, request: Request[stage_calls.StageArguments]) -> stage_calls.StageAdded:
        await self._own_terms(request.args)
        if self._state["doing"]:
            raise UnavailableError(f"another change is in progress ({self._state['doing']}): wait until it has ended")
        self._state = stage_calls.StageProgress(doing="checking the change", problem="")
        if request.args.get("wait") is False:
            self._queue.send_nowait(request.args)
            return {"sequence": None}
        return {"sequence": await self._change(request.args, lambda step: request.progress({"doing": step}))}

    async def _change(self, asked: stage_calls.StageArguments, report: StageSteps) -> int:
        """Make a change, and return the new file's sequence number. Raises CommandError."""

        async def steps(step: str) -> None:
            self._state["doing"] = step
            await report(step)

        try:
            terms = await self._own_terms(asked)
            async with self._planner(terms, asked, steps).plan(asked) as plan:
                stage = await plan.make()
            with trio.CancelScope(shield=True):  # a daemon that keeps the old stage would still sign for it
                await trio.to_thread.run_sync(self._install, terms, stage, asked)
                await self._reload()
        except CommandError as error:
            self._state["problem"] = str(error)
            raise
        finally:
            self._state["doing"] = ""
        return terms.sequence + 1

    async def _own_terms(self, asked: stage_calls.StageArguments) -> PayingTerms:
        """Return the installed terms, if this node may add a stage to them. Raises CommandError."""
        terms = await trio.to_thread.run_sync(joined_network, self._home)
        if not isinstance(terms, PayingTerms) or terms.genesis.author != self._identity.public:
            raise CheckFailedError("only the network's author can change its payouts, and this node is not the author")
        if asked.get("sequence", terms.sequence) != terms.sequence:
            raise CheckFailedError("the network file has changed since this change was reviewed: start again")
        if len(stages_of(terms)) > STAGES_MAX:
            raise CheckFailedError(f"this network has changed its payouts {STAGES_MAX} times, which is the limit")
        return terms

    def _planner(self, terms: PayingTerms, asked: stage_calls.StageArguments, steps: StageSteps) -> StagePlanner:
        now = self._now()
        return StagePlanner(terms, _first_period(terms, asked, now), now, self._tools, steps)

    def _install(self, terms: PayingTerms, stage: PayoutStage, asked: stage_calls.StageArguments) -> None:
        if joined_network(self._home) != terms:
            raise CheckFailedError("the network file has changed in the meantime: repeat the change")
        now = self._now()
        # The period may have begun while TRON was at work. Repeating the change with a later one costs nothing.
        period = _first_period(terms, stage_calls.StageArguments(change=asked["change"], period=stage.period), now)
        later = with_stage(terms, replace(stage, period=period, signed=now))
        save_network_file(self._home, text_of(sign_terms(later, self._identity), later), first=False)


def _first_period(terms: PayingTerms, asked: stage_calls.StageArguments, now: Millis) -> int:
    """Return a stage's first period. New routers pay all periods, so theirs only keeps the stages in order."""
    return choose_period(terms, None if asked["change"] == stage_calls.MIGRATE else asked.get("period"), now)
