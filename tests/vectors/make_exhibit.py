"""Creates `exhibit_v1/` unless it exists: `python -m tests.vectors.make_exhibit`."""

import zipfile
from pathlib import Path

from consensus.records import pack
from node.proofs.excerpt_plan import plan_excerpt
from node.proofs.excerpt_selection import ExcerptSelection
from node.proofs.exhibits import excerpt_content, session_content
from node.wallet.handover import to_passphrase
from pipeline.excerpts.container import read_excerpt, write_excerpt
from pipeline.excerpts.content import open_excerpt
from pipeline.exhibits.files import Exhibit, stamped_records
from pipeline.exhibits.texts import _EVENTS, _FIELDS, _PRESSES
from pipeline.proofs.archive import HANDOVER, TIMESTAMPS, VERSION_NAME, chunk_name, layout
from pipeline.proofs.bundle import verify_bundle
from pipeline.proofs.handover_record import Handover, sign_handover
from pipeline.proofs.manifest import Closer, sign
from pipeline.proofs.timestamps import RecordKind, Timestamp, Timestamps
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Stream
from tests.node.proofs.long_recordings import ORIGIN, opened, record_desktop
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp
from tests.pipeline.sessions import archived, keys, retold

DIRECTORY = Path(__file__).with_name("exhibit_v1")
PHRASE = b"correct horse battery staple"
CHEAP = (1, 8192)


def events():
    """Return a line of every kind that has a wording, and lines that need escaping."""
    lines = [line(kind, ORIGIN + 2000) for kind in (*_EVENTS, "seen", "received", "later_kind")]
    lines += [
        line("key", ORIGIN + 2000, n={"char": 3}, m={}, w=1000),
        line("button", ORIGIN + 2000, n={"9": 1}, w=1000),
        line("later_kind", ORIGIN + 2000, **dict.fromkeys(_FIELDS, 1), more=[{"a": 1.5}]),
        line("key", ORIGIN + 2000, n=dict.fromkeys(_PRESSES, 2), m={"char": 1}, w=1000),
        line("copy", ORIGIN + 2000, nodes=["ab" * 32, "ef" * 32], characters=4),
        line("guest", ORIGIN + 2000, node="ab" * 32, watches=True),
        line("gap", ORIGIN + 1000, stream="audit", until=ORIGIN + 2000, reason="written late"),
        line("upload", ORIGIN + 2000, node="ab" * 32, name="Prüfung.pdf", size=7, digest="cd" * 32),
        line("chat", ORIGIN + 2000, node="owner", text='<b>"שלום"\n2023-11-14 \u202e\x1b[2J\x85'),
        line("clock", 1 << 60, was=None),
        b"\xff is not JSON\n",
    ]
    chat = [(at, line("chat", ORIGIN + at, node="owner", text=f"at {at}")) for at in range(5000, 50_000, 5000)]
    return [(2000, b"".join(lines)), *chat]


def write(name, content, records, proof):
    with zipfile.ZipFile(DIRECTORY / name, "x") as archive:
        for path, parts in Exhibit(content, stamped_records(records), lambda _done: None).files([proof]):
            archive.writestr(zipfile.ZipInfo(path), b"".join(parts), zipfile.ZIP_DEFLATED)


def main():
    made = record_desktop(seconds=50, key_s=10, chunk_s=35, resize_s=15, pause_s=(33, 36), events=events())
    session, network = made.opening.session, made.opening.network
    root = certify("Root", None, CA)
    authority = certify("TSA", root, TIME_STAMPING)
    DIRECTORY.mkdir()
    (DIRECTORY / "root.pem").write_bytes(root.pem)
    (DIRECTORY / "passphrase").write_bytes(PHRASE + b"\n")

    head = Timestamp(RecordKind.HEAD, 0, stamp(authority, pack(sign(made.heads[0], made.terms.ephemeral, network))))
    closing = Timestamp(RecordKind.MANIFEST, 0, stamp(authority, made.signed_manifest()))
    handover = Handover(session, (to_passphrase(session, made.terms.secret, PHRASE, CHEAP),))
    files = made.records() | {
        VERSION_NAME: layout([HANDOVER, TIMESTAMPS]),
        HANDOVER: sign_handover(handover, made.terms.identity, made.opening),
        TIMESTAMPS: pack(Timestamps((head, closing))),
    }
    proof = archived(files | {chunk_name(chunk): made.read(chunk) for chunk in made.chunks})
    records = verify_bundle(memoryview(proof))
    write("session.zip", session_content(records, made.read, made.terms.secret), records, proof)

    crashed = retold(made, ended=made.manifest.ended, complete=False, closer=Closer.IDENTITY, reason="it <died>")
    recording = opened(crashed)
    narrow, wide = (
        plan_excerpt(recording, crashed.manifest, ExcerptSelection(include=spans)).ranges
        for spans in (((9_000, 21_000), (29_000, 41_000)), ((0, 41_000),))
    )
    ranges = {**narrow, Stream.SOUND: wide[Stream.SOUND], Stream.AUDIT: wide[Stream.AUDIT]}  # the sound starts first
    secret = bytes(range(32))
    recipients = [to_passphrase(session, secret, PHRASE, CHEAP)]
    arguments = archived(crashed.records()), ranges, keys(made.terms), recording.decrypt_chunk
    proof = b"".join(write_excerpt(*arguments, lambda _secret: recipients, lambda _size: secret))
    sealed = read_excerpt(memoryview(proof))
    write("excerpt.zip", excerpt_content(open_excerpt(sealed, secret)), sealed.records, proof)


if __name__ == "__main__" and not DIRECTORY.exists():
    main()
