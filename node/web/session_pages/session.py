"""The page of one session: its player, guests and notes, and the details of its proof."""

from typing import Any, Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.ids import Digest
from node.control.client import ask
from node.exits import CommandError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.overlay.replicas.custody import TABLE as CUSTODIES
from node.overlay.replicas.custody import live_holders
from node.sessions.archive.links import ArchiveLinks
from node.sessions.calls import ANCHORS, AnchorsArguments
from node.sessions.deletions.queries import adjust_for_deletion, deletion_of
from node.sessions.export.file_names import export_name
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import received_json, recorder_of
from node.sessions.onchain.former_rows import anchoring_networks
from node.sessions.protection import KnownBackups
from node.sessions.read_home import open_for_reading, records_of, resolve_session
from node.sessions.records import SessionRecords
from node.sessions.replicas.placement import stored_replication
from node.sessions.storage.tiers import chunks_of
from node.sharing.policies.policy import describe_policy
from node.store.reading import Reader
from node.web.accounts import Scope
from node.web.auth import needs
from node.web.daemon_client import DaemonClientDep
from node.web.forms.refusals import refusal_of
from node.web.playback.routes import Filter, First, Second, player_values
from node.web.rendering import page
from node.web.request_log import add_log_details, logs, viewed_session
from node.web.session_pages.descriptions import titles_of
from node.web.workstation_limit import SESSIONS_IN_PATH
from pipeline.proofs.deletion import deletion_to_json
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.link_guests import event_incidents, link_participants
from pipeline.proofs.manifest import Role
from pipeline.proofs.policy import extract_policy, verify_policy

CHUNKS_SHOWN: Final = 200
router: Final = APIRouter(dependencies=[SESSIONS_IN_PATH])
player_router: Final = APIRouter(dependencies=[SESSIONS_IN_PATH, needs(Scope.WATCH)])


def _watched_session(request: Request) -> str:
    """Return the session whose player a page shows, or an empty string, which is not logged."""
    return str(request.state.log_details.get("session", ""))


def session(home: Home, wanted: str) -> dict[str, Any]:
    """Return the details of the session with an ID prefix. Blocks; raises CommandError."""
    files = chunks_of(home)
    with open_for_reading(home.records) as reader:
        kept = records_of(reader, resolve_session(reader, wanted))
        opening = kept.opening
        name = opening.session.hex()
        former = anchoring_networks(home.former_networks, reader, [name])
        manifest = kept.manifest
        gone = deletion_of(reader, opening.session)
        safety = adjust_for_deletion(stored_replication(reader.get, kept.summary(), files.has), gone)
        chunks = [
            {
                "name": chunk.name,
                "first": chunk.first,
                "last": chunk.last,
                "size": chunk.size,
                "here": files.has(chunk.file),
                "copies": min(safety["copies_wanted"], _copies(reader, chunk.file)),
            }
            for chunk in kept.chunks[:CHUNKS_SHOWN]
        ]
    annotations = annotations_of(home.path, [name]).get(name)
    anchors = ask(home.path, ANCHORS, AnchorsArguments(sessions=[name]))["sessions"] if home.network.exists() else {}
    return {
        "row": {
            **safety,
            "protection": KnownBackups.load(home.backups).protection(safety),
            "recorder": recorder_of(home.journals, name),
            "former_networks": former.get(name),
        },
        "received": received_json(kept.received, PeerNames(home.names)),
        "archives": ArchiveLinks(home.archive).states(opening.session),
        "opening": opening,
        "manifest": manifest,
        "chunks": chunks,
        "chunk_count": len(kept.rows),
        "stored_bytes": sum(chunk.size for chunk in kept.chunks),
        "annotations": annotations or {"label": "", "notes": [], "holds": []},
        "chain": anchors.get(name),
        "deletion": None if gone is None else deletion_to_json(gone),
        "policy": _policy(kept),
        "incidents": event_incidents(manifest) if manifest else [],
        "observers": [one.key.hex() for one in manifest.participants if one.role is Role.OBSERVER] if manifest else [],
        "link_guests": [key.hex() for key in link_participants(manifest)] if manifest else [],
    }


@router.get("/sessions/{wanted}", dependencies=[logs("watch", once_per=_watched_session)])
async def show_session(
    request: Request, ask: DaemonClientDep, wanted: str, events: Filter, first: First = None, t: Second = 0
) -> Response:
    """Show a session, with its player if the visitor may watch it and it can be played."""
    if (elsewhere := await ask.run_in_thread(_elsewhere_values, request, wanted)) is not None:
        return page(request, "session_elsewhere.html", elsewhere)
    values = await ask.run_in_thread(_page_values, request, wanted)
    values |= {"imported": request.query_params.get("imported", ""), "signer": fingerprint(values["opening"].identity)}
    values["import_warning"] = request.query_params.get("warning", "")
    name = values["row"]["session"]
    if Scope.WATCH in request.state.visitor.scopes and not values["deletion"]:
        try:
            values |= await player_values(request, ask, name, events, first, t)
            add_log_details(request, session=name)
        except CommandError as error:
            values["unplayable"] = refusal_of(error)
    return page(request, "session.html", values)


@player_router.get("/play/{session}", dependencies=[logs("watch", once_per=viewed_session)])
async def show_player(
    request: Request, ask: DaemonClientDep, session: str, events: Filter, first: First = None, t: Second = 0
) -> Response:
    """Show the same page to anyone who may watch, or fail if the session cannot be played."""
    values = await player_values(request, ask, session, events, first, t)
    return page(request, "session.html", await ask.run_in_thread(_page_values, request, session) | values)


def _page_values(home: Home, request: Request, wanted: str) -> dict[str, Any]:
    values = session(home, wanted)
    name = values["row"]["session"]
    title = titles_of(request, {name: values["annotations"]["label"]})[name]
    return values | {"named": title, "frame_name": export_name(values["opening"].started), "unplayable": None}


def _elsewhere_values(home: Home, request: Request, wanted: str) -> dict[str, Any] | None:
    """Return what the session index says about a session on another device, or None if the session is here."""
    with open_for_reading(home.records) as reader:
        session = resolve_session(reader, wanted, elsewhere=True)
        if reader.get("sessions", (session,)) is not None:
            return None
    name = session.hex()
    annotations = annotations_of(home.path, [name])[name]
    return {"annotations": annotations, "named": titles_of(request, {name: annotations["label"]})[name]}


def _copies(reader: Reader, file: Digest) -> int:
    row = reader.get(CUSTODIES, ("at", file))
    return 0 if row is None else live_holders(row)


def _policy(kept: SessionRecords) -> list[str]:
    """Describe the session's policy, one sentence per rule."""
    opening = kept.opening
    manifest = kept.manifest
    signed = extract_policy(manifest.incidents) if manifest and any(opening.policy) else None
    return (
        []
        if signed is None
        else [*describe_policy(verify_policy(signed, opening.policy, opening.identity, opening.network))]
    )
