"""Creates `exhibit_v1/` to `exhibit_v3/` unless they exist: `python -m tests.vectors.make_exhibit`."""

import zipfile
from pathlib import Path

from consensus.records import pack
from consensus.signing import KeyPair
from node.proofs.excerpt_plan import plan_excerpt
from node.proofs.excerpt_selection import ExcerptSelection
from node.proofs.exhibits import excerpt_content, session_content
from node.wallet.handover import to_passphrase
from pipeline.excerpts.container import read_excerpt, write_excerpt
from pipeline.excerpts.content import open_excerpt
from pipeline.exhibits.files import Exhibit, stamped_records
from pipeline.exhibits.texts import _EVENTS, _FIELDS, _PRESSES
from pipeline.proofs.archive import FORWARDED, HANDOVER, TIMESTAMPS, VERSION_NAME, chunk_name, layout
from pipeline.proofs.bundle import verify_bundle
from pipeline.proofs.handover_record import Handover, sign_forwarded, sign_handover
from pipeline.proofs.manifest import Closer, sign
from pipeline.proofs.timestamps import RecordKind, Timestamp, Timestamps
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Stream
from tests.node.proofs.long_recordings import ORIGIN, opened, record_desktop
from tests.node.web.trail_sentences import SENTENCES
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp
from tests.pipeline.sessions import archived, keys, retold

DIRECTORY = Path(__file__).with_name("exhibit_v1")
DIRECTORY_V2 = Path(__file__).with_name("exhibit_v2")
DIRECTORY_V3 = Path(__file__).with_name("exhibit_v3")
PHRASE = b"correct horse battery staple"
CHEAP = (1, 8192)
ARCHIVE = KeyPair.from_seed(b"\6" * 32)
GUEST = KeyPair.from_seed(b"\7" * 32)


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


def write(file, content, records, proof, version):
    with zipfile.ZipFile(file, "x") as archive:
        for path, parts in Exhibit(content, stamped_records(records), lambda _done: None, version).files([proof]):
            archive.writestr(zipfile.ZipInfo(path), b"".join(parts), zipfile.ZIP_DEFLATED)


def visit_events():
    """Return a visit's events: each sentence of the player, two bursts of typing, and the lines of version 1."""
    lines = [line(kind, ORIGIN + 4000, **fields) for kind, fields, _ in SENTENCES]
    typing = [
        (at, line("key", ORIGIN + at, n={"char": 2}, m={}, w=500, **origin))
        for start, origin in ((20_100, {"node": GUEST.public.hex()}), (25_100, {"sent_through_lucid": False}))
        for at in range(start, start + 4000, 500)
    ]
    name = line("name", ORIGIN + 4000, node=GUEST.public.hex(), name="Bob")
    return [(4000, name + b"".join(lines) + events()[0][1]), *typing]


def main(directory, version):
    if version == 1:
        made = record_desktop(seconds=50, key_s=10, chunk_s=35, resize_s=15, pause_s=(33, 36), events=events())
    else:
        changes = {"resizes_s": (15, 40), "pause_s": (33, 36), "wait_s": 3}
        made = record_desktop(seconds=50, key_s=10, chunk_s=35, events=visit_events(), guest=GUEST, **changes)
    crashed = retold(made, ended=made.manifest.ended, complete=False, closer=Closer.IDENTITY, reason="it <died>")
    if version == 3:
        made = crashed
    session, network = made.opening.session, made.opening.network
    root = certify("Root", None, CA)
    authority = certify("TSA", root, TIME_STAMPING)
    directory.mkdir()
    (directory / "root.pem").write_bytes(root.pem)
    (directory / "passphrase").write_bytes(PHRASE + b"\n")

    head = Timestamp(RecordKind.HEAD, 0, stamp(authority, pack(sign(made.heads[0], made.terms.ephemeral, network))))
    closing = Timestamp(RecordKind.MANIFEST, 0, stamp(authority, made.signed_manifest()))
    handover = Handover(session, (to_passphrase(session, made.terms.secret, PHRASE, CHEAP),))
    tokens = pack(Timestamps((head, closing)))
    if version == 3:
        forwarded = sign_forwarded(handover, ARCHIVE, made.opening)
        added = {VERSION_NAME: layout([TIMESTAMPS]), TIMESTAMPS: tokens, FORWARDED: forwarded}
    else:
        signed = sign_handover(handover, made.terms.identity, made.opening)
        added = {VERSION_NAME: layout([HANDOVER, TIMESTAMPS]), HANDOVER: signed, TIMESTAMPS: tokens}
    files = made.records() | added
    proof = archived(files | {chunk_name(chunk): made.read(chunk) for chunk in made.chunks})
    records = verify_bundle(memoryview(proof))
    write(directory / "session.zip", session_content(records, made.read, made.terms.secret), records, proof, version)

    recording = opened(crashed)
    wait = 3000 if version > 1 else 0  # positions count from the first picture
    narrow, wide = (
        plan_excerpt(recording, crashed.manifest, ExcerptSelection(include=spans)).ranges
        for spans in (((9_000 - wait, 21_000 - wait), (29_000 - wait, 41_000 - wait)), ((0, 41_000),))
    )
    ranges = {**narrow, Stream.SOUND: wide[Stream.SOUND], Stream.AUDIT: wide[Stream.AUDIT]}  # the sound starts first
    secret = bytes(range(32))
    recipients = [to_passphrase(session, secret, PHRASE, CHEAP)]
    arguments = archived(crashed.records()), ranges, keys(made.terms), recording.decrypt_chunk
    proof = b"".join(write_excerpt(*arguments, lambda _secret: recipients, lambda _size: secret))
    sealed = read_excerpt(memoryview(proof))
    write(directory / "excerpt.zip", excerpt_content(open_excerpt(sealed, secret)), sealed.records, proof, version)


if __name__ == "__main__":
    for number, folder in enumerate((DIRECTORY, DIRECTORY_V2, DIRECTORY_V3), 1):
        if not folder.exists():
            main(folder, number)
