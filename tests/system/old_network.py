"""A network whose chain of minting blocks is made ahead of time, for real daemons to serve and to join.

Its only voter is not a daemon, so the chain does not grow, and nothing depends on votes arriving in time.
"""

from collections import deque
from contextlib import closing
from functools import partial

import trio

from consensus.blocks.actions import BuildPayload, ExecutePayload, Keep, Wake
from consensus.blocks.block import read_block
from consensus.history.catchup import without_signatures
from consensus.history.lineage import last_final
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.signatory import LocalKeys
from consensus.params import RULES_3, LeaderRule
from consensus.signing import EraKeys
from node.chain.contract_calls import mint
from node.chain.engine import Engine
from node.chain.execution.evm import Evm
from node.chain.execution.index import SIZE
from node.chain.execution.transactions import sign
from node.chain.execution.worker_protocol import encode_terms
from node.chain.follower import MINT_FEE_WEI
from node.ethereum.secp256k1 import address_of
from node.home.data_directory import Home
from node.network_spec import network_file
from node.network_spec.consensus_rules import chain_law_of, law_of, rules_of
from node.network_spec.description import text_of
from node.network_spec.timeline import calendar_of
from node.sessions.storage.store_location import engine
from node.store import Put
from node.store.chainrows import MAP_BYTES, LmdbRows
from node.transport.setup import own_address
from pipeline.clock import wall_ms
from tests.consensus.worlds import key
from tests.node.chain.large_state import aged_evm
from tests.reservations import free_port
from tests.system.homes import Homes, typed

FOUNDER = key(0)
ACCOUNT_KEY = b"\1" * 32


class OldNetwork(Homes):
    """The data directories of a network that began `slots` slots ago. The first `servers` are its bootstrap nodes."""

    async def create(self, slots, timing, servers=1):
        carrier = network_file.Carrier.LOOPBACK
        bootstrap = []
        for number in range(servers):
            node = await self.init(number)
            bootstrap.append(network_file.BootstrapNode(node, (own_address(Home(self.path(number)), carrier),)))
        genesis = network_file.Genesis(
            name="old",
            mode=network_file.Mode.DEVNET,
            author=FOUNDER.public,
            created=wall_ms() - 1000 * slots * timing.slot_s,
            timing=timing,
            leader_rule=LeaderRule.SORTITION,
            founders=(FOUNDER.public,),
            admission_bits=0,
            carrier=carrier,
            rules=RULES_3,
        )
        self.slots = slots
        self.terms = network_file.NetworkTerms(genesis, 1, genesis.created, tuple(bootstrap))
        (self.folder / "file").write_text(text_of(network_file.seal_terms(self.terms, FOUNDER), self.terms))
        for number in range(servers):
            await typed(self.path(number), "network", "join", str(self.folder / "file"))

    async def init(self, number, settings=""):
        await typed(self.path(number), "init", "--insecure-plaintext-keys")
        self.configure(number, settings)
        return bytes.fromhex((self.path(number) / "node-id").read_text())

    def configure(self, number, chain_settings):
        network = f'[network]\ntransport = "loopback"\nlisten = "127.0.0.1:{free_port()}"\n'
        self.set(number, f'{network}[web]\nlisten = ""\n[chain]\n{chain_settings}\n')

    async def add(self, number, chain_settings=""):
        await self.init(number, chain_settings)
        await typed(self.path(number), "network", "join", str(self.folder / "file"))
        return Home(self.path(number))

    async def write_chain(self, number, *, slots=None, history=0, replayable_from=1, state_bytes=0):
        """Give a node the chain, and return its founder. Each `history` is signed with other era keys.

        Blocks below `replayable_from` lack their signatures, as if the node had fetched them after a checkpoint.
        The token starts with `state_bytes` of synthetic storage, so that such a chain cannot be replayed.
        """
        home = Home(self.path(number))
        home.chain.mkdir(mode=0o700, exist_ok=True)
        with closing(LmdbRows(home.chain, {"map_size": MAP_BYTES, "mode": 0o600, "sync": False})) as rows:
            founder = Founder(self.terms, rows, history, state_bytes)
            await trio.to_thread.run_sync(partial(founder.run, slots or self.slots))
            if state_bytes:  # as if it had just been pruned
                rows.commit([(SIZE, rows.size().to_bytes(8, "big"))])
        for name in map(founder.participant.finalised.past.at, range(1, replayable_from)):
            founder.rows["blocks", (name,)] = without_signatures(read_block(founder.participant.block(name)))
        home.store.mkdir(mode=0o700, exist_ok=True)
        async with engine(home) as store:
            await store.commit([Put(*name, row) for name, row in founder.rows.items() if name[0] != "journal"])
        return founder

    async def reaches(self, number, founder):
        head = founder.participant.head().id.hex()
        return await self.until(number, lambda status: status["chain"]["head"] == head)

    def log(self, number):
        return (self.path(number) / "log").read_text()


class Founder:
    """The voter's consensus and execution, on a virtual clock."""

    def __init__(self, terms, chain_rows, history, state_bytes=0):
        keys = {FOUNDER.public: EraKeys(FOUNDER, FOUNDER.secret[:32])}

        def new_keys(era):
            pair = key(1_000 * era + history)
            return keys.setdefault(pair.public, EraKeys(pair, pair.secret[:32]))

        self.rows, self._timers, self.minted = {}, {}, 0
        self._spec = chain_law_of(terms)
        evm = aged_evm(chain_rows, self._spec, state_bytes) if state_bytes else Evm(chain_rows, self._spec)
        self._verbs = Engine(evm, self._spec).verbs
        own = LocalKeys(FOUNDER.public, FOUNDER, keys.get, new_keys, address_of(ACCOUNT_KEY))
        self._now = calendar_of(terms).began
        self.participant = ConsensusParticipant(*rules_of(law_of(terms)), self._now, own, self.rows)

    @property
    def final(self):
        return last_final(self.participant.finalised)

    def run(self, slots):
        self._perform(self.participant.start(self._now))
        while self._timers[timer := min(self._timers, key=self._timers.get)] < self.participant.start_of(slots):
            self._now = max(self._now, self._timers.pop(timer))
            self._perform(self.participant.wake(self._now, timer))
        self._verbs["follow"](self.participant.head().payload)

    def _perform(self, actions):
        waiting = deque(actions)
        while waiting:
            match waiting.popleft():
                case Keep(table, name, None):
                    self.rows.pop((table, name), None)
                case Keep(table, name, row):
                    self.rows[table, name] = row
                case Wake(timer, at):
                    self._timers[timer] = at
                case BuildPayload(call, terms):
                    built = self._verbs["build"](encode_terms(terms), self._mint(terms))
                    waiting += self.participant.on_payload_built(self._now, call, *built)
                case ExecutePayload(call, block, terms):
                    self._verbs["judge"](encode_terms(terms), block.header.payload, block.body.payload)
                    waiting += self.participant.on_payload_executed(self._now, call, valid=True)

    def _mint(self, terms):
        if terms.payout is None:
            return []
        ((self.minted, _),) = self._verbs["accounts"](terms.parent, [address_of(ACCOUNT_KEY)])
        call = mint(terms.payout, self._spec.time_of(terms.slot), terms.siblings)
        return [sign(ACCOUNT_KEY, self._spec.chain_id, self.minted, *call, tip=0, fee=MINT_FEE_WEI)]
