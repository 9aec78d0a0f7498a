"""The execution layer as the daemon sees it: questions to a process of its own, which is started anew when it dies.

    ask(verb, …) ── frame ──→ worker ── answer ──→ ask's caller          worker dies ──→ another one gets what is unanswered

A payload that is there already is executed to the same name. So a death at any point of an import costs the time of that import.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from consensus.blocks.payload import PayloadTerms
from consensus.errors import LucidError
from consensus.ids import Address, Digest, SessionId
from node.chain.contract_calls import calldata
from node.chain.execution.genesis import PLACES, ChainLaw
from node.chain.execution.index import TransactionReceipt, read_receipts
from node.chain.execution.transactions import Transaction, read
from node.chain.execution.view import Called
from node.chain.execution.worker_protocol import number_of, of_terms
from node.chain.outbox_rows import CLOSE
from node.worker_rpc import Questions, VerbFault

FULL_S: Final = 5.0
"""How often a full disk is tried again."""


class PayloadRefusedError(LucidError):
    """The payload breaks a rule, which the sentence names."""


class ChainAccount(NamedTuple):
    """How many transactions an account has sent, and what it has."""

    nonce: int
    wei: int


class TransactionAt(NamedTuple):
    """Where a transaction is on the head's branch."""

    name: Digest
    number: int
    time_s: int
    ok: bool
    """Whether its contract took it."""


class PayloadAt(NamedTuple):
    """A payload of the head's branch."""

    number: int
    time_s: int


class AnchoredSession(NamedTuple):
    """A session as the chain has it, whoever's it is."""

    session: SessionId
    owner: Address
    opened: PayloadAt
    seen: PayloadAt
    """Its last head, or its opening."""
    closed: PayloadAt | None


class SessionCall(NamedTuple):
    """A call for a session that its contract took."""

    kind: str
    number: int
    transaction: Transaction
    chunks: Sequence[Digest]
    """Those that it commits to."""


class Executor(Questions):
    """One worker at a time, on the rows of one folder."""

    def __init__(self, folder: Path, law: ChainLaw) -> None:
        words = [folder, law.chain_id, law.began_s, law.slot_s]
        mend = f"see the log; if {folder} is damaged, remove it, and the node executes its blocks again"
        super().__init__("node.chain.worker", [*map(str, words)], "executes blocks", mend)
        self.law = law
        self.on_full: Callable[[str], None] | None = None
        """Told when the disk takes nothing more."""

    async def ask(self, verb: str, *arguments: Any) -> Any:
        """What the worker answers, however often it dies meanwhile. Raises PayloadRefused, KeyError, and OSError for the disk's.

        With `on_full` it is asked again until the disk takes what it has to write.
        """
        said = False
        while True:
            try:
                return await self._asked(verb, *arguments)
            except OSError as error:
                if self.on_full is None:
                    raise
                if not said:
                    self.on_full(str(error))
                    said = True
            await trio.sleep(FULL_S)

    async def _asked(self, verb: str, *arguments: Any) -> Any:
        fault, result = await self.put(verb, *arguments)
        match fault:
            case VerbFault.NONE:
                return result
            case VerbFault.INVALID:
                raise PayloadRefusedError(result)
            case VerbFault.UNKNOWN:
                raise KeyError(result)
            case _:
                raise OSError(result)

    # ------------------------------------------------------------------ verbs

    async def build(self, terms: PayloadTerms, transactions: Sequence[bytes]) -> tuple[Digest, bytes]:
        """A payload with those of the transactions that can be in it; raises KeyError for a parent that is not known."""
        name, payload = await self.ask("build", of_terms(terms), list(transactions))
        return Digest(name), payload

    async def judge(self, terms: PayloadTerms, name: Digest, payload: bytes) -> None:
        """Have a payload executed; raises PayloadRefused for one that breaks a rule, KeyError for a parent that is not known."""
        await self.ask("judge", of_terms(terms), name, payload)

    async def replay(self, payload: bytes) -> None:
        """Have a payload executed that was judged before."""
        await self.ask("replay", payload)

    async def knows(self, name: Digest) -> bool:
        """Whether a payload is a part of its tree."""
        return bool(await self.ask("known", name))

    async def follow(self, name: Digest) -> None:
        """Make a payload the head."""
        await self.ask("follow", name)

    async def accounts(self, name: Digest, addresses: Sequence[Address]) -> list[ChainAccount]:
        """Accounts after a payload, in their order; one question, however many."""
        found = await self.ask("accounts", name, list(addresses))
        return [ChainAccount(nonce, number_of(wei)) for nonce, wei in found]

    async def account(self, name: Digest, address: Address) -> ChainAccount:
        """An account after a payload."""
        (found,) = await self.accounts(name, [address])
        return found

    async def tried(self, name: Digest, to: Address, data: bytes, sender: Address) -> Called:
        """What would come of a call after a payload."""
        return Called(*await self.ask("call", name, sender, to, data))

    async def call(self, name: Digest, to: Address, data: bytes, sender: Address = Address(bytes(20))) -> bytes | None:  # noqa: B008
        """What a contract answers after a payload; None where it reverts."""
        made = await self.tried(name, to, data, sender)
        return made.output if made.ok else None

    async def calls(self, name: Digest, to: Address, datas: Sequence[bytes]) -> list[bytes | None]:
        """What a contract answers after a payload to each of some calls, of nobody's; None where it reverts."""
        found: list[bytes | None] = await self.ask("calls", name, to, list(datas))
        return found

    async def lucid(self, name: Digest, address: Address) -> int:
        """What an account has of LUCID after a payload, in base units."""
        found = await self.call(name, PLACES["LucidToken"], calldata("LucidToken", "balanceOf", address))
        return 0 if found is None else number_of(found)

    async def places(self, transactions: Sequence[bytes]) -> list[TransactionAt | None]:
        """Where each transaction is on the head's branch, if it is."""
        found = await self.ask("places", list(transactions))
        return [None if one is None else TransactionAt(Digest(one[0]), *one[1:]) for one in found]

    async def anchored(self, first: int, last: int) -> list[AnchoredSession]:
        """The sessions that were opened on the head's branch in payloads of those numbers."""
        return [
            AnchoredSession(
                SessionId(session),
                Address(owner),
                PayloadAt(*opened),
                PayloadAt(*seen),
                None if closed is None else PayloadAt(*closed),
            )
            for session, owner, opened, seen, closed in await self.ask("anchored", first, last)
        ]

    async def calls_for(self, session: SessionId) -> tuple[list[SessionCall], bool]:
        """A session's calls on the head's branch, as far as their payloads are here, and whether it is closed there."""
        first, is_closed, chunks = await self.ask("session_state", session) or (None, False, 0)
        found, has_end = list[SessionCall](), False
        while first is not None and not (has_end and chunks == 0):
            calls, first = await self.ask("session_calls", session, first)
            for kind, number, sent, files in calls:
                found.append(SessionCall(kind, number, read(sent, self.law.chain_id), files))
                has_end, chunks = has_end or kind == CLOSE, chunks - len(files)
            if (
                is_closed and not found
            ):  # its opening is in a payload that is not here, and nothing can be shown without that
                break
        return found, is_closed

    async def receipts(self, name: Digest) -> tuple[TransactionReceipt, ...]:
        """What came of a payload's transactions."""
        return read_receipts(await self.ask("receipts", name))
