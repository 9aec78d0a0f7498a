"""The real TRON client in front of a sandbox, in one process and in trio's time, with a hook for each request."""

import json
from collections import deque
from copy import copy

import httpx
import trio

from node.testbed.sandbox.blocks import BLOCK_MS, Sandbox
from node.testbed.sandbox.fronts import Front
from node.testbed.sandbox.server import SandboxServer
from node.tron.nodes.client import TronNode
from node.tron.nodes.quorum import TronNodes
from node.tron.worker import verbs
from node.tron.worker_client import Tron
from pipeline.clock import wall_ms
from tests.node.tron.java_tron import FakeHttpClient


class LocalChain:
    """A sandbox that mines a block every `block_ms` while `run` runs. The default needs a clock that jumps."""

    def __init__(self, path, lag=2):
        self.ms, self.block_ms = wall_ms(), BLOCK_MS
        self._attach(Sandbox(path, lambda: self.ms, lag))

    def _attach(self, box):
        self.box, self.front = box, Front(box, "full")
        self._server = SandboxServer(box, BLOCK_MS)
        self.requests = []
        self.hook = None
        """Called with a request's number after the sandbox has handled it. If it returns True, the response is lost."""

    def branch(self):
        """Return an independent chain with the same past. States are never modified, so they can be shared."""
        other, box = copy(self), copy(self.box)
        box.blocks, box.locations, box.pool = [*box.blocks], dict(box.locations), dict(box.pool)
        box._worlds, box._now = deque(box._worlds, box._worlds.maxlen), lambda: other.ms
        other._attach(box)
        return other

    async def run(self):
        while True:
            await trio.sleep(self.block_ms / 1000)
            self.ms += self.block_ms
            self.box.mine()

    async def __call__(self, request):
        await trio.sleep(self.block_ms / 300_000)
        path = request.url.path.strip("/")
        self.requests.append(json.loads(request.content).get("method", path))
        status, answer = self._server._answer(path, {}, request.content, self.front)
        if self.hook is not None and self.hook(len(self.requests)):
            return httpx.Response(502, text="Bad Gateway")
        return httpx.Response(status, text=answer if isinstance(answer, str) else json.dumps(answer))

    def sun(self, account):
        return self.box.world.evm(self.box.moment()).get_balance(account)


class LocalTron(Tron):
    """The client, with the worker's handlers in place of its process."""

    def __init__(self, chain):
        super().__init__(["http://127.0.0.1:1"], None)
        self._verbs = verbs(TronNodes([TronNode(self.endpoints[0], lambda _url: FakeHttpClient(chain))]))

    async def _request(self, verb, *arguments):
        return await self._verbs[verb](*arguments)
