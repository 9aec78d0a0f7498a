"""What a workstation compares and asks again after it or its archive has been restored."""

from dataclasses import replace

from consensus.ids import Millis, SessionId
from node.home.data_directory import Home
from node.network_spec.membership import network_in
from node.sessions.archive.drop import TALLY, DropAccess, DropReport
from node.sessions.archive.links import ArchiveLinks, Counterpart, Queue
from node.sessions.read_home import open_for_reading
from node.sessions.records import all_summary_rows, has_own_recording
from node.store.reading import has_store


def has_scanned(home: Home, key: str) -> bool:
    """Return whether this installation has had a round with an archive, and so knows what it has in the drop."""
    return ArchiveLinks(home.archive).last_round("to", key).scanned.split()[1:2] == [str(home.keys_since())]


def rescan_after_change(home: Home, link: Counterpart, drop: DropAccess, now: Millis) -> None:
    """Queue what a restore has left out of the queues, and what a new network may anchor late.

    The archive is asked about every session after a restore, and when it first has a tally. The receipts of an archive
    without one (release 0.7.0) did not mean that it could play a recording, and it did not report its deletions.
    """
    links, key = ArchiveLinks(home.archive), link.key
    last = links.last_round("to", key)
    network, *before = last.scanned.split() or [""]
    has_tally = TALLY in drop.theirs or TALLY in before
    state = [network_in(home.network).hex(), str(home.keys_since()), *([TALLY] if has_tally else [])]
    if state == [network, *before]:
        return
    queue: Queue = "changed" if state[1:] == before else "asked"
    for session in links.sessions("delivered", key):
        links.mark(queue, key, session)
    if has_store(home.store):
        with open_for_reading(home.records) as reader:
            for started, name, _ in all_summary_rows(reader):
                session = SessionId(name)
                is_due = started >= link.since and has_own_recording(reader.get, session)
                if is_due and links.state(key, session) is None:
                    links.mark("owed", key, session)
    links.save_round("to", key, replace(last, scanned=" ".join(state)), now)


def ask_again_after_restore(links: ArchiveLinks, key: str, report: DropReport | None, now: Millis) -> None:
    """Have a restored archive confirm each session anew. Its receipts then say which recordings it has lost."""
    last = links.last_round("to", key)
    if report is None or report.installation == last.their_installation:
        return
    # Receipts may have come before any report, and those that wait in the drop may be from before the restore.
    owed = links.sessions("owed", key) if last.their_installation else []
    for session in {*links.sessions("delivered", key), *owed}:
        links.doubt(key, session)
    links.save_round("to", key, replace(last, their_installation=report.installation), now)


def notice_being_forgotten(links: ArchiveLinks, key: str, drop: DropAccess, now: Millis) -> str:
    """Doubt the confirmations of an archive that was restored and has not reported since. Return that as a problem."""
    last, restored = links.last_round("to", key), drop.announced_restore()
    if not last.their_installation or restored <= last.their_installation:
        return ""
    if restored != last.their_restore:
        for session in links.sessions("delivered", key):
            links.doubt(key, session)
        links.save_round("to", key, replace(last, their_restore=restored), now)
    return (
        "it was restored from a backup, and has not answered this node since: "
        "unless this node was removed there on purpose, "
        "run `lucid-node archive accept NAME KEY --from PLACE` there again"
    )
