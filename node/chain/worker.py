"""The execution worker process: python -P -m node.chain.worker FD FOLDER CHAIN_ID BEGAN_S SLOT_S CONTRACTS

It answers requests from an inherited socket one at a time, and prunes between them. It exits when the socket closes,
and the kernel kills it if its parent dies. Every write is durable before its response is sent, except after
`VALIDATE_OLD`: those wait until the daemon pauses, or makes a request that is not part of executing old blocks.

Source: docs/internals/architecture.md.
"""

import os
import signal
import socket
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from select import select
from time import monotonic
from typing import Final, NoReturn

from node.runtime.startup import permanent_imports

with permanent_imports():
    from node.chain.engine import Engine
    from node.chain.execution.evm import MISSING_STATE, Evm, InvalidPayloadError
    from node.chain.execution.genesis import ChainSpec, ContractSet
    from node.chain.execution.held_rows import HeldRows
    from node.chain.execution.worker_protocol import PlainTerms, Verbs
    from node.chain.old_blocks import history_verbs
    from node.chain.pruning import SLICE_S, ChainPruner
    from node.runtime.worker_frames import READY, VerbFault, WorkerCall, WorkerReply
    from node.store.chainrows import open_rows
    from node.store.damage_reports import (
        CRASHED,
        DatabaseDamagedError,
        listening_for_damage,
        recording_crashes,
        take_crash,
    )
    from pipeline.child_messages import READ_BYTES, dump_message, take_message
    from pipeline.programs import enter

CATCHING_UP: Final = frozenset(
    {
        Verbs.VALIDATE_OLD,
        Verbs.FOLLOW,
        Verbs.KNOWN,
        Verbs.ACCOUNTS,
        Verbs.CALL,
        Verbs.CALLS,
        Verbs.BLOCKS_BETWEEN,
        Verbs.LOCATIONS,
    }
)
"""The requests that leave commits in memory. After any other, the daemon may read the database itself."""
IDLE_S: Final = 2.0
"""Held commits are written after this long without a request."""


def answer(engine: Engine, held: HeldRows, call: WorkerCall) -> WorkerReply:
    """Handle a request from the daemon and return the response."""
    number, verb, arguments = call
    try:
        if verb not in CATCHING_UP:
            held.release()
        result = engine.verbs[verb](*arguments)
        if verb == Verbs.LOCATIONS and any(result):  # the evidence for these transactions is read from the database
            held.release()
        return WorkerReply(number, VerbFault.NONE, result)
    except InvalidPayloadError as error:
        return WorkerReply(number, VerbFault.INVALID, str(error))
    except MISSING_STATE:
        fault = VerbFault.DAMAGED if engine.needs_kept_state(verb, arguments) else VerbFault.UNKNOWN
        return WorkerReply(number, fault, "part of the account state is missing")
    except KeyError as error:
        return WorkerReply(number, VerbFault.UNKNOWN, str(error))
    except OSError as error:
        return WorkerReply(number, VerbFault.DISK, str(error))


def serve(connection: socket.socket, engine: Engine, held: HeldRows, pruning: ChainPruner) -> None:
    """Serve requests until the socket closes, pruning while idle."""
    connection.sendall(dump_message(READY, is_binary=True))
    unread = bytearray()
    worked = monotonic()
    while True:
        while not unread and (pause_s := pruning.pause_s) is not None:
            # Requests must not restart a long pause. Until pruning ends, every new row is also kept in memory.
            if select([connection], [], [], max(SLICE_S, worked + pause_s - monotonic()))[0]:
                break
            pruning.work()
            worked = monotonic()
        if held.is_holding and not select([connection], [], [], IDLE_S)[0]:
            with suppress(OSError):  # the next request that needs them on disk reports it
                held.release()
        if not (data := connection.recv(READ_BYTES)):
            return
        unread += data
        while call := take_message(unread, [WorkerCall], is_binary=True):
            connection.sendall(dump_message(answer(engine, held, call), is_binary=True))


def _add_storage_verbs(engine: Engine, held: HeldRows, pruning: ChainPruner) -> None:
    def validate_old(terms: PlainTerms, name: bytes, payload: bytes) -> None:
        if pruning.pause_s is None:  # the pruner reads the database itself
            held.hold()
        engine.validate(terms, name, payload)

    engine.verbs |= Verbs.VALIDATE_OLD.handled_by(validate_old) | Verbs.PRUNE.handled_by(pruning.request)


def _stop_at_damage(connection: socket.socket, error: DatabaseDamagedError) -> NoReturn:
    """Tell the daemon and exit, so that no handler can turn the error into a verdict on a block."""
    connection.sendall(dump_message(WorkerReply(READY.number, VerbFault.DAMAGED, error.cause), is_binary=True))
    os._exit(0)


def main(fd: str, folder: str, chain_id: str, began_s: str, slot_s: str, contracts: str = ContractSet.RULES_1) -> None:
    """Serve requests on the socket with descriptor `fd`. A daemon from before rules 2 names no contracts."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the daemon handles Ctrl-C
    spec = ChainSpec(int(chain_id), int(began_s), (), int(slot_s), ContractSet(contracts))
    connection = socket.socket(fileno=int(fd))
    path = Path(folder)
    if take_crash(path):
        _stop_at_damage(connection, DatabaseDamagedError(path, CRASHED))
    with (
        connection,
        listening_for_damage(partial(_stop_at_damage, connection)),
        recording_crashes(path),
        open_rows(path) as rows,
    ):
        held = HeldRows(rows)
        evm = Evm(held, spec)
        pruning = ChainPruner(evm, rows)
        engine = Engine(evm, spec)
        _add_storage_verbs(engine, held, pruning)
        engine.verbs |= history_verbs(evm, rows, pruning)
        serve(connection, engine, held, pruning)


if __name__ == "__main__":
    enter(main, *sys.argv[1:])
