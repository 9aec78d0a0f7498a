"""The key restore test (`keys check`): which local recordings a key export can decrypt, and when it was last tested.

The key commitments of every session are compared, which reads no chunk. For each master key generation, one chunk of
the newest session with a local chunk is decrypted completely. The result is stored in the file `drill` for `doctor`.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from consensus.time_units import YEAR_MS
from node.exits import CheckFailedError, UnavailableError
from node.files.state_file import OnDamage, StateFile
from node.sessions.received.secret import secret_of
from node.sessions.records import SessionRecords
from node.wallet.vault import Secrets
from pipeline import durable
from pipeline.proofs.manifest import Chunk
from pipeline.sealing.restore import DamagedChunkError, open_chunk
from pipeline.sealing.seal import SessionKeys

FAULTS_MAX: Final = 100
AGE_MS_MAX: Final = YEAR_MS


@dataclass(frozen=True, slots=True)
class Drill:
    """The result of a key restore test."""

    VERSION: ClassVar = 1
    at: Millis
    file: Annotated[str, Most(4096)]
    generations: int
    """The number of master keys in the export."""
    sessions: int
    """The number of sessions whose key the export yields."""
    opened: int
    """The number of chunks that were decrypted with it."""
    faults: Annotated[tuple[Annotated[str, Most(400)], ...], Most(FAULTS_MAX)]


KEY_TEST: Final = StateFile("drill", partial(unpack, Drill), OnDamage.REBUILD, "the key export counts as untested")


def check_exported_keys(
    at: Millis,
    file: str,
    exported: Secrets,
    held: Secrets,
    kept: Iterable[SessionRecords],
    read: Callable[[Chunk], bytes | None],
    has: Callable[[Chunk], bool] | None = None,
) -> Drill:
    """Test exported keys against sessions, given in the order of their opening. `held` contains the keys in use.

    `read` returns a sealed chunk, or None if it is not available. `has` reports its availability without reading it.
    """
    faults = _differences(exported, held)
    good = 0
    has = has or (lambda chunk: read(chunk) is not None)
    newest: dict[int, tuple[SessionRecords, Chunk]] = {}
    for records in kept:
        session = records.opening.session
        generation = records.opening.key_generation if records.received is None else -1  # the identity opens it
        try:
            keys = _keys(exported, records)
        except UnavailableError:
            faults.append(f"session {session.hex()[:12]} was recorded under a newer key than the export holds")
            continue
        except CheckFailedError:
            faults.append(f"session {session.hex()[:12]} was imported under another identity than the export holds")
            continue
        other = next((it for it in records.chunks if keys.chunk(it.stream, it.index).committed != it.commitment), None)
        if other is not None:
            faults.append(f"{other.name} of session {session.hex()[:12]} was sealed under another key")
            continue
        good += 1
        if (present := next(filter(has, records.chunks), None)) is not None:
            newest[generation] = records, present
    opened = 0
    for records, chunk in newest.values():
        try:
            if (sealed := read(chunk)) is not None:
                open_chunk(records.opening, chunk, sealed, _keys(exported, records))
                opened += 1
        except DamagedChunkError as damage:
            faults.append(f"session {records.opening.session.hex()[:12]}: {damage}")
    return Drill(at, file[-4096:], len(exported.masters), good, opened, tuple(faults[:FAULTS_MAX]))


def derives_keys_of(secrets: Secrets, records: SessionRecords) -> bool:
    """Return whether any chunk of a session was sealed under these keys. Raises UnavailableError for a newer key."""
    keys = _keys(secrets, records)
    return any(keys.chunk(chunk.stream, chunk.index).committed == chunk.commitment for chunk in records.chunks)


def _keys(secrets: Secrets, kept: SessionRecords) -> SessionKeys:
    opening = kept.opening
    return SessionKeys(opening.network, opening.session, secret_of(secrets, kept))


def _differences(exported: Secrets, held: Secrets) -> list[str]:
    differences = []
    if exported.identity_seed != held.identity_seed:
        differences.append("it holds another node's identity")
    theirs = (*exported.former, exported.account_key)
    ours = (*held.former, held.account_key)
    if theirs != ours[: len(theirs)]:
        differences.append("it holds another account's key")
    elif len(theirs) < len(ours):
        differences.append("it predates the newest account: export the keys again")
    if exported.masters != held.masters[: len(exported.masters)]:
        differences.append("it holds other master keys")
    elif len(exported.masters) < len(held.masters):
        differences.append("it predates the newest master key: export the keys again")
    return differences


def add_voting_key_fault(drill: Drill) -> Drill:
    """Add to a result the fault that the export cannot restore the node's consensus voting keys."""
    fault = "it cannot restore this node's consensus voting keys: export the keys again"
    return replace(drill, faults=(fault, *drill.faults)[:FAULTS_MAX])


def save_key_test(file: Path, drill: Drill) -> None:
    """Store the result of a test. Raises OSError."""
    durable.replace(file, pack(drill))


def load_key_test(file: Path) -> Drill | None:
    """Return the result of the last test, or None if there is none or it is damaged."""
    return KEY_TEST.read(file)


def key_test_advice(
    drill: Drill | None, generations: Iterable[int], now: Millis, *, is_restored: bool = False
) -> str | None:
    """Return advice if a new key restore test is needed, or else None.

    `generations` lists the master key generations under which sessions were recorded.
    """
    used = max(generations, default=None)
    again = "run `lucid-node keys export --out FILE`, then `lucid-node keys check --from FILE`"
    if used is None and not (drill and drill.faults):
        return None
    if drill is None and is_restored:  # snapshots of releases up to 0.4.0 leave the result out
        return f"the restored backup does not say whether a key export was tested: {again}"
    if drill is None:
        return f"no key export has been tested, and recordings cannot be restored without a copy of the keys: {again}"
    if drill.faults:
        return f"the last test of a key export failed ({drill.faults[0]}): {again}"
    if used is not None and used >= drill.generations:
        return f"sessions were recorded under a newer key than the tested export holds: {again}"
    if now - drill.at > AGE_MS_MAX:
        return "the last test of a key export is over a year old: run `lucid-node keys check --from FILE`"
    return None
