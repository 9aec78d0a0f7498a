"""Handlers that create, join, leave and list pools.

    pool code: "lucid-pool:" ‖ base32(the terms as a PoolRegistration ‖ 8 bytes of their digest on this network)

A code holds no secret. Source: docs/internals/protocol.md §10.
"""

from base64 import b32encode
from dataclasses import replace
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Address, Network, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.pool_signer import PoolSigner
from consensus.machine.pool_terms import check_terms, new_terms
from consensus.machine.signatory import LocalKeys
from consensus.members.admission import POOL_BYTES_MAX, PoolRegistration, pool_id
from consensus.records import pack, unpack
from consensus.signing import digest
from node.chain import pool_calls
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.net.host import Host
from node.overlay.consensus.agreement import SetPool
from node.text.pasted_text import decode_code

PREFIX: Final = "lucid-pool:"
CHECK_BYTES: Final = 8


def write_code(terms: PoolRegistration, network: Network) -> str:
    """Return the code for a pool's terms."""
    data = pack(replace(terms, era=0))
    return PREFIX + b32encode(data + digest("pool code", network, data)[:CHECK_BYTES]).decode().rstrip("=").lower()


def read_code(code: str, network: Network) -> PoolRegistration:
    """Return the terms in a code. Raise UsageError if it is damaged or if they are unsafe."""
    try:
        whole = decode_code(PREFIX, code, 2 * POOL_BYTES_MAX, CHECK_BYTES)
    except MalformedError:
        whole = b""
    data = whole[:-CHECK_BYTES]
    if whole[-CHECK_BYTES:] != digest("pool code", network, data)[:CHECK_BYTES]:
        raise UsageError(
            "the pool code is incomplete or belongs to another network: "
            "copy all of it from `lucid-node pool show` on a member's node"
        )
    try:
        terms = unpack(PoolRegistration, data)
        check_terms(terms)
    except MalformedError as error:
        raise UsageError(f"this pool's terms are invalid ({error}): ask its creator for a new code") from error
    return terms


class PoolApi:
    """The pool handlers of one node."""

    def __init__(self, host: Host, participant: ConsensusParticipant) -> None:
        self._host = host
        self._participant = participant
        self._network = participant.spec.network

    def register(self, control: ControlServer) -> None:
        control.register(pool_calls.POOLS, self.overview)
        control.register(pool_calls.CREATE_POOL, self._create)
        control.register(pool_calls.JOIN_POOL, self._join)
        control.register(pool_calls.LEAVE_POOL, self._leave)

    def _local(self) -> tuple[LocalKeys, PoolSigner]:
        own, signer = self._participant.own, self._participant.pool_signer
        if own is None or signer is None:
            raise UnavailableError("the node has not loaded its chain yet: try again in a moment")
        return own, signer

    async def _create(self, request: Request[pool_calls.CreatePoolArguments]) -> pool_calls.JoinedPool:
        own, _ = self._local()
        args = request.args
        signers = [*{own.node, *(NodeId(_from_hex(node, 32)) for node in args["signers"])}]
        members = [NodeId(_from_hex(node, 32)) for node in args.get("members", ())]
        if len({*signers, *members}) < 2:
            raise UsageError("a pool needs at least one other node: name it as a signer or with `--member`")
        address = Address(_from_hex(args.get("account", own.address.hex()), 20))
        threshold = args.get("threshold", len(signers) // 2 + 1)
        try:
            terms = new_terms(own.identity, self._network, signers, threshold, members, address)
        except MalformedError as error:
            raise UsageError(f"the pool was not created: {error}") from error
        return await self._accept(terms, look=False)

    async def _join(self, request: Request[pool_calls.JoinPoolArguments]) -> pool_calls.JoinedPool:
        terms = read_code(request.args["code"], self._network)
        return await self._accept(terms, look=request.args.get("look", False))

    async def _accept(self, terms: PoolRegistration, *, look: bool) -> pool_calls.JoinedPool:
        """Check that this node can join a pool and, unless `look` is set, store the terms."""
        own, signer = self._local()
        name = pool_id(terms, self._network)
        if own.node not in terms.members:
            raise CheckFailedError(f"this pool does not list this node: ask its creator to add {own.node.hex()}")
        if signer.name not in (None, name):
            raise CheckFailedError("this node has joined another pool: run `lucid-node pool leave` first")
        if name in self._participant.next()[0].checkpoint.expelled:
            raise CheckFailedError("this pool was expelled: create one with other signers or another threshold")
        if not look:
            await self._host.request(SetPool(terms))
        return self._describe(terms)

    async def _leave(self, request: Request[NoFields]) -> pool_calls.PoolOverview:
        await self._host.request(SetPool(None))
        return await self.overview(request)

    def _describe(self, terms: PoolRegistration) -> pool_calls.JoinedPool:
        _, signer = self._local()
        state, slot = self._participant.next()
        name = pool_id(terms, self._network)
        return {
            "pool": name.hex(),
            "threshold": terms.threshold,
            "signers": [key.hex() for key in terms.keys],
            "members": [node.hex() for node in terms.members],
            "account": terms.address.hex(),
            "code": write_code(terms, self._network),
            "registered_next": name in state.checkpoint.joining_pools or name in state.happened.pools,
            "expelled": name in state.checkpoint.expelled,
            "on_standby": [key.hex() for key in terms.keys if signer.is_on_standby(name, key, slot - 1)],
        }

    async def overview(self, _request: Request[NoFields]) -> pool_calls.PoolOverview:
        """Return this node's pool and the registered ones."""
        own, signer = self._local()
        participant = self._participant
        state, _ = participant.next()
        at = state.checkpoint
        entity = at.registry.entities.get(own.node, own.node)
        registration = at.joining.get(own.node) or state.happened.registrations.get(own.node)
        terms = signer.membership.terms
        era_slots = participant.params.era_hours * participant.params.hour_slots
        pools: list[pool_calls.RegisteredPool] = [
            {
                "pool": name.hex(),
                "threshold": pool.threshold,
                "signers": [key.hex() for key in pool.keys],
                "members": [node.hex() for node, of in at.registry.entities.items() if of == name],
                "account": pool.address.hex(),
                "expelled": name in at.expelled,
                "blocks": len(at.led.get(name, ())),
                "missed": len(at.misses.get(name, ())),
            }
            for name, pool in at.registry.pools.items()
        ]
        return {
            "node": own.node.hex(),
            "joined": None if terms is None else self._describe(terms),
            "works_for": None if entity == own.node else entity.hex(),
            "names_next": registration.pool.hex() if registration and registration.pool else None,
            "has_registered": registration is not None,
            "next_era": participant.start_of((at.registry.era + 1) * era_slots),
            "pools": pools,
        }


def _from_hex(text: str, size: int) -> bytes:
    try:
        decoded = bytes.fromhex(text)
    except ValueError:
        decoded = b""
    if len(decoded) != size:
        raise UsageError(f"{text!r} is not a node ID or an account: expected {2 * size} hex digits")
    return decoded
