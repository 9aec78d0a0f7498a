"""The kinds of altered files on which the verifiers must agree: one for each side of each rule, and random damage."""

import random
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from itertools import accumulate
from typing import Any, NamedTuple

import zstandard

from consensus.encoding import decode, encode
from pipeline.proofs.archive import ANCHORS, DELETION, HANDOVER, RECORDS, VERSION_NAME
from pipeline.proofs.manifest import Closer
from pipeline.stream import Stream
from pipeline.video import boxes
from tests.page.resigning import ENDED, STRANGER, Edit, resigned
from tests.page.verifiers import changed_field
from tests.pipeline import excerpts
from tests.pipeline.sessions import STARTED, archived, retold
from tests.vectors.stored import FOLDER

INTACT = "intact"
INCONSISTENT = "inconsistent times"
UNPLAYABLE = "unplayable"
"""The file is valid until it is decrypted."""
PLAYABLE = {"handover": True, "chunks": True, "deletion": False}
SMALL_ORDER_KEY = b"\1" + bytes(31)
GROUP_ORDER = 2**252 + 27742317777372353535851937790883648493


class Kind(NamedTuple):
    name: str
    make: Callable[[random.Random], bytes]
    expected: str | None = None
    """One of the three outcomes, or a part of Lucid's first fault. None if it depends on the seed."""


def rule(name: str, expected: str | None, stage: str, edit: Edit, **features: Any) -> Kind:
    return Kind(name, partial(resigned, edits={stage: edit}, **features), expected)


def put(**fields: Any) -> Edit:
    return lambda record, _: record.update(fields)


def put_in(key: str | int, **fields: Any) -> Edit:
    """Change an item of a list, or the first item of a record's list."""
    return lambda value, _: (value[key] if isinstance(key, int) else value[key][0]).update(fields)


def put_file(name: str, change: Callable[[bytes], bytes]) -> Edit:
    return lambda files, _: files | {name: change(files.get(name, b""))}


def without(name: str) -> Edit:
    return lambda record, _: {key: value for key, value in record.items() if key != name}


def becomes(value: Any) -> Edit:
    return lambda _old, _rng: value


def flipped(data: bytes, rng: random.Random) -> bytes:
    at = rng.randrange(len(data))
    return data[:at] + bytes([data[at] ^ 1 << rng.randrange(8)]) + data[at + 1 :]


def flip(name: str) -> Edit:
    return lambda record, rng: record.update({name: flipped(record[name], rng)})


def header(**fields: Any) -> Edit:
    return lambda old, _: replace(old, **fields)


def note(what: str, damaging: bool = False) -> Edit:
    return lambda incidents, _: incidents.append({"v": 1, "at": STARTED, "damaging": damaging, "what": what})


def policy_text(write: Callable[[str], list[str]]) -> Edit:
    """Replace the policy's incidents with what `write` makes of its base64 text."""

    def edit(incidents: list[Any], _: random.Random) -> list[Any]:
        text = "".join(one["what"].split()[2] for one in incidents if one["what"].startswith("policy"))
        return [incidents[0] | {"what": what} for what in write(text)]

    return edit


def recompressed(write: Callable[[bytes], bytes]) -> Edit:
    return lambda payload, _: write(zstandard.decompress(payload))


def with_unreduced_scalar(signed: Any, _: random.Random) -> None:
    scalar = int.from_bytes(signed["signature"][32:], "little") + GROUP_ORDER
    signed["signature"] = signed["signature"][:32] + scalar.to_bytes(32, "little")


def signature_rules() -> Iterator[Kind]:
    faults = {"opening": "signature of the opening", "head": "signature of head", "manifest": "signature of the manif"}
    faults |= {"policy": "did not sign", "deletion": "did not sign", "handover": "its signature"}
    for record, fault in faults.items():
        features = {record: True} if record in {"policy", "deletion", "handover"} else {}
        yield rule(f"{record} signed by a stranger", fault, f"{record} key", becomes(STRANGER), **features)
        yield rule(f"{record} with an unknown field", "is damaged", record, put(extra=1), **features)
        yield rule(f"{record} of version 2", "is damaged", record, put(v=2), **features)
    yield rule("unreduced signature", "signature of head", "signed head", with_unreduced_scalar)
    yield rule("short signature", "is damaged", "signed opening", put(signature=bytes(63)))
    yield rule("signed record of version 2", "is damaged", "signed manifest", put(v=2))
    forged = {"ephemeral key": becomes(SMALL_ORDER_KEY), "heads": lambda heads, _: [heads[1] | {"leaves": []}] * 2}
    forged["signed heads"] = lambda heads, _: [head | {"signature": SMALL_ORDER_KEY + bytes(32)} for head in heads]
    yield Kind("key of small order", partial(resigned, edits=forged, recovered=True), "signature of head")


def encoding_rules() -> Iterator[Kind]:
    version = encode("v") + encode(1)
    spellings = {
        "integer in a longer form": lambda body: body.replace(version, encode("v") + b"\x18\1", 1),
        "float": lambda body: body.replace(version, encode("v") + b"\xf9\x3c\0", 1),
        "tag": lambda body: b"\xd9\xd9\xf7" + body,
        "indefinite length": lambda body: b"\xbf" + body[1:] + b"\xff",
        "keys out of order": lambda body: body.replace(version, b"", 1) + version,
        "repeated key": lambda body: bytes([body[0] + 1]) + version + body[1:],
        "byte after a record": lambda body: body + b"\0",
    }
    for name, spell in spellings.items():
        yield rule(name, "is damaged", "head bytes", lambda body, _, spell=spell: spell(body))
    yield rule(
        "invalid UTF-8", "is damaged", "opening bytes", lambda body, _: body.replace(b"a test", b"a t\xed\xa0\x80")
    )
    yield rule("true as a version", "is damaged", "head", put(v=True))
    yield rule("1 as a boolean", "is damaged", "manifest", put(complete=1), recovered=False)
    yield rule("false as an enumeration", "is damaged", "manifest", put(closer=False), recovered=False)
    yield rule("negative integer", "is damaged", "opening", put(chunk_low=-1))
    yield rule("largest integer", INTACT, "opening", put(chunk_high=2**64 - 1))
    yield rule("missing field", "is damaged", "opening", without("device"))
    yield rule("short byte string", "is damaged", "opening", put(device=bytes(31)))
    yield rule("bytes as text", "is damaged", "opening", put(codec=b"h264"))
    yield rule("longest text", INTACT, "opening", put(codec="x" * 200))
    yield rule("text that is too long", "is damaged", "opening", put(codec="x" * 201))
    yield rule("longest text, in wide characters", None, "opening", put(codec="😀" * 200))
    yield rule("text that JSON escapes", INTACT, "manifest", put(reason='\ufeff"\\/\0\b\t\n\f\r\x1f\x7f\u2028ä😀'))


def manifest_rules() -> Iterator[Kind]:
    yield rule("session ID of another UUID", "session ID", "opening", flip("uuid"))
    for streams in [], [1, 0], [0, 1, 1]:
        yield rule(f"streams {streams}", "list of streams", "opening", put(streams=streams))
    yield rule("unknown stream", "is damaged", "opening", put(streams=[0, 1, 3]))
    yield rule("stream without chunks", "does not end", "opening", put(streams=[0, 1, 2]), sound=False)
    yield rule("chunk of no stream", "belongs to a stream", "opening", put(streams=[0, 1]), sound=True)
    for name in "session", "opening":
        yield rule(f"manifest of another {name}", "another session", "manifest", flip(name))
    yield rule("complete after a crash", "marked as complete", "manifest", put(complete=True), recovered=True)
    yield rule("ended early", INTACT, "manifest", put(complete=False))
    yield rule("wrong closer", "signature of the manif", "manifest", put(closer=1, complete=False), recovered=False)
    yield rule("unknown closer", "is damaged", "manifest", put(closer=2))
    yield rule("other listing", "does not match the signed", "manifest", flip("listing"))
    yield rule("other root", "Merkle root", "manifest", flip("root"))
    yield rule("other chunk count", "Merkle root", "manifest", put(chunk_count=2))
    yield rule("other head count", "there are 2 heads", "manifest", put(heads=3))
    yield rule("other last head", "the last head", "manifest", flip("last_head"))
    yield rule("gap that is left out", "gap counts", "manifest", put(gaps=[]))
    stray = lambda manifest, _: manifest["gaps"].append(manifest["gaps"][0] | {"stream": 2})  # noqa: E731
    yield rule("gap of no stream", "a gap refers", "manifest", stray, sound=False)
    yield rule("gap that ends before it starts", INTACT, "manifest", put_in("gaps", last=0))
    yield rule("harmless incident", INTACT, "incidents", note("the clock was set"))
    yield rule("damaging incident", "a chunk was lost", "incidents", note("a chunk was lost", damaging=True))
    yield rule("consent to another start", "'s signature", "consent", lambda old, _: [*old[:2], 0], guests=True)
    yield rule("unknown role", "is damaged", "manifest", put_in("participants", role=3), guests=True)


def time_rules() -> Iterator[Kind]:
    closed, recovered = {"recovered": False}, {"recovered": True}
    yield rule("end in 1970", INCONSISTENT, "manifest", put(ended=0))
    yield rule("end just before the last head", INCONSISTENT, "manifest", put(ended=ENDED - 1), **closed)
    yield rule("end with the last head", INTACT, "manifest", put(ended=ENDED), **closed)
    yield rule("crash long after the last content", INTACT, "manifest", put(ended=STARTED), **recovered)
    yield rule("crash before the start", INCONSISTENT, "manifest", put(ended=STARTED - 1), **recovered)
    yield rule("end at the largest time", INTACT, "manifest", put(ended=2**64 - 1))
    edits = {"heads": put_in(1, at=2**63 + 1), "manifest": put(ended=2**63)}
    yield Kind("times that are equal as floats", partial(resigned, edits=edits, **closed), INCONSISTENT)
    yield rule("head before the opening", "does not follow", "heads", put_in(0, at=STARTED - 1))
    yield rule("heads out of time order", "does not follow", "heads", put_in(0, at=ENDED + 1))
    yield rule("heads at one time", INTACT, "heads", put_in(0, at=ENDED))


def policy_rules() -> Iterator[Kind]:
    probe = partial(rule, policy=True, recovered=False)
    yield probe("policy of another hash", "policy hash", "opening", flip("policy"))
    yield probe("policy that is left out", "missing from the manifest", "incidents", becomes([]))
    yield probe("policy lost in a crash", INTACT, "incidents", becomes([]), recovered=True)
    yield probe(
        "policy with a day too many", "is damaged", "policy", put(hours=[{"v": 1, "days": 128, "first": 0, "end": 1}])
    )
    yield probe("policy part 7/9", "a part of it", "incidents", note("policy 7/9 AAAA"))
    yield probe("policy part without a policy", INTACT, "incidents", note("policy 7/9 AAAA"), policy=False)
    for text in "policy", "policy violated", "policy ²", "policy ٣":
        yield probe(f"incident {text!r}", INTACT, "incidents", note(text))
    spellings = {
        "split anywhere": (INTACT, lambda text: [f"policy 1/2 {text[:5]}", f"policy 2/2 {text[5:]}"]),
        "reversed": ("a part of it", lambda text: [f"policy 2/2 {text[8:]}", f"policy 1/2 {text[:8]}"]),
        "with a leading zero": ("a part of it", lambda text: [f"policy 01/1 {text}"]),
        "with an empty part": (INTACT, lambda text: [f"policy 1/2 {text}", "policy 2/2 "]),
        "with only a number": ("a part of it", lambda text: [f"policy 1/2 {text}", "policy 2/2"]),
        "with a space": ("base64", lambda text: [f"policy 1/1 {text[:8]} {text[8:]}"]),
        "with a line end": ("base64", lambda text: [f"policy 1/1 {text}\n"]),
        "with more padding": ("base64", lambda text: [f"policy 1/1 {text}===="]),
    }
    for name, (expected, write) in spellings.items():
        yield probe(f"policy {name}", expected, "incidents", policy_text(write))


def head_rules() -> Iterator[Kind]:
    yield rule("head of another session", "does not follow", "head", flip("session"))
    yield rule("head with another number", "does not follow", "head", put(number=2))
    yield rule("head after another record", "does not follow", "head", flip("previous"))
    yield rule(
        "head that is left out",
        "there are 1 heads",
        "files",
        put_file("heads.cbor", lambda old: encode(decode(old)[:1])),
    )
    yield rule("unlisted leaf", "refers to a chunk", "heads", lambda heads, _: heads[1]["leaves"].append(bytes(32)))
    yield rule(
        "repeated leaf", "refers to a chunk", "heads", lambda heads, _: heads[1]["leaves"].extend(heads[0]["leaves"])
    )
    yield rule("leaves out of order", "refers to a chunk", "heads", lambda heads, _: heads[1]["leaves"].reverse())
    yield rule("chunk in no head", "cover every chunk", "heads", put_in(1, leaves=[]), recovered=False)
    yield rule("chunk in no head after a crash", INTACT, "heads", put_in(1, leaves=[]), recovered=True)
    yield rule("crash before the first head", INTACT, "heads", becomes([]), recovered=True)
    yield rule("tail beyond its chunk", "attests", "tail", put(size=2001))
    yield rule("tail of an unlisted chunk", "attests", "tail", put(index=9))
    yield rule("empty tail of an unlisted chunk", INTACT, "tail", put(index=9, size=0), **PLAYABLE)
    for count, expected in (8, INTACT), (9, "is damaged"):
        repeat = lambda heads, _, count=count: heads[0].update(tails=heads[0]["tails"][:1] * count)  # noqa: E731
        yield rule(f"{count} tails", expected, "heads", repeat)


def chunk_rules() -> Iterator[Kind]:
    listed = partial(rule, chunks=False)
    yield listed("chunks out of order", "not in order", "chunks", lambda chunks, _: chunks[3:] + chunks[:3])
    yield listed("index that is skipped", "missing or duplicate", "chunks", put_in(2, index=3))
    yield listed("index that is repeated", "missing or duplicate", "chunks", put_in(2, index=1))
    yield listed("early last chunk", "does not end", "chunk", put(flags=1))
    yield listed("no last chunk after a crash", "does not end", "chunks", put_in(2, flags=2), recovered=True)
    yield listed("unknown flag", "is damaged", "chunk", put(flags=4))
    yield listed("gap count that falls", "gap counts", "chunk", put(gaps=2))
    yield listed("chunk dated 1970", INTACT, "chunk", put(first=0, last=0))
    yield listed("proofs in another order", "inclusion proofs", "proofs", lambda proofs, _: proofs[::-1])
    yield listed("proof that is left out", "inclusion proofs", "proofs", lambda proofs, _: proofs[:-1])
    sealed = partial(rule, chunks=True, deletion=False)
    yield sealed("chunk of another hash", "were changed", "chunk", flip("file"))
    yield sealed("chunk of another size", "does not match the listing", "chunk", put(size=1000))
    for version in 1, 2:
        yield sealed(
            f"segment root of version {version}", "segment root", "chunk", flip("segments"), chunk_version=version
        )
    others = {"network": b"n" * 32, "session": b"s" * 32, "stream": 1, "index": 2, "flags": 1, "gaps": 0, "plain": 2001}
    for name, value in others.items():
        yield sealed(
            f"header with another {name}", "does not match the listing", "chunk header", header(**{name: value})
        )
    yield sealed("header of version 3", "version 3", "chunk header", header(version=3), chunk_version=2)
    yield sealed("other magic number", "magic", "sealed chunk", lambda data, _: b"LUCE" + data[4:])
    yield sealed("reserved byte", "out of range", "sealed chunk", lambda data, _: data[:7] + b"\1" + data[8:])
    yield sealed("chunk without a tag", "too few", "sealed chunk", lambda data, _: data[:131])
    yield sealed("compression without a gain", "not shorter", "payload", becomes(bytes(2000)))
    for name, fields, expected in (
        ("raw chunk of another size", {"flags": 2}, "uncompressed payload"),
        ("largest plaintext", {"plain": 64_000_000}, INTACT),
        ("plaintext that is too large", {"plain": 64_000_001}, "out of range"),
    ):
        edits = {"chunk header": header(**fields), "chunk": put(**fields)}
        yield Kind(name, partial(resigned, edits=edits, chunks=True, deletion=False, handover=False), expected)


def decryption_rules() -> Iterator[Kind]:
    probe = partial(rule, **PLAYABLE)
    yield probe("handover of another secret", UNPLAYABLE, "secret", flipped)
    yield probe("other commitment", UNPLAYABLE, "chunk", flip("commitment"))
    yield probe("other authentication tag", UNPLAYABLE, "sealed chunk", lambda data, _: data[:-16] + bytes(16))
    yield probe("tail of other content", UNPLAYABLE, "tail", flip("digest"))
    yield probe("empty tail of other content", UNPLAYABLE, "tail", put(size=0))
    compress = zstandard.compress
    frames = {
        "another level": (INTACT, lambda plain: compress(plain, 19)),
        "a checksum": (UNPLAYABLE, zstandard.ZstdCompressor(write_checksum=True).compress),
        "no size": (UNPLAYABLE, zstandard.ZstdCompressor(write_content_size=False).compress),
        "more content": (UNPLAYABLE, lambda plain: compress(plain + b"!")),
        "a second frame": (UNPLAYABLE, lambda plain: compress(plain[:1000]) + compress(plain[1000:])),
        "an empty frame after it": (UNPLAYABLE, lambda plain: compress(plain) + compress(b"")),
        "a skippable frame before it": (UNPLAYABLE, lambda plain: b"P*M\x18\0\0\0\0" + compress(plain)),
        "a byte after it": (UNPLAYABLE, lambda plain: compress(plain) + b"\0"),
        "no end": (UNPLAYABLE, lambda plain: compress(plain)[:-1]),
    }
    for name, (expected, write) in frames.items():
        yield probe(f"Zstandard frame with {name}", expected, "payload", recompressed(write))
    unusable = {"passes": 0, "memory": 8191, "salt": bytes(7), "sealed": bytes(10), "key": STRANGER.public}
    for name, value in unusable.items():
        first = lambda old, _, change={name: value}: [old[0] | change, *old]  # noqa: E731
        yield probe(f"first recipient with an unusable {name}", INTACT, "recipients", first)
    yield probe("recipient with another cost", UNPLAYABLE, "recipients", put_in(0, passes=2))
    yield probe("recipient with too many passes", "is damaged", "recipients", put_in(0, passes=17))
    yield probe("recipient with too much memory", "is damaged", "recipients", put_in(0, memory=2**28 + 1))
    yield probe("no recipients", "no recipients", "recipients", becomes([]))
    yield probe("handover of another session", "another session", "handover", flip("session"))


def layout_rules() -> Iterator[Kind]:
    for name in "session", "manifest":
        yield rule(f"deletion of another {name}", "another session", "deletion", flip(name), deletion=True)
    yield rule("deletion by another node", "did not sign", "deletion", put(by=STRANGER.public), deletion=True)
    yield rule("deletion of an unknown cause", "is damaged", "deletion", put(cause=2), deletion=True)
    yield rule("deletion beside the chunks", INTACT, "deletion", put(cause=1), deletion=True, chunks=True)
    plain = partial(rule, anchors=False, deletion=False, handover=False, timestamps=False, chunks=True)
    for name, version, expected, features in (
        ("layout 1 with anchors", b"1\n", "unexpected", {"anchors": True}),
        ("layout 2 without anchors", b"2\n", "is missing", {}),
        ("layout 3 without files", b"3\n", "unsupported", {}),
        ("layout 3 with only anchors", b"3\nanchors.cbor\n", "unsupported", {"anchors": True}),
        (
            "layout 3 in another order",
            b"3\nhandover.cbor\nanchors.cbor\n",
            "unsupported",
            {"anchors": True, "handover": True},
        ),
        ("layout 3 with a name twice", b"3\nhandover.cbor\nhandover.cbor\n", "unsupported", {"handover": True}),
        ("layout 4 of a whole recording", b"4\nhandover.cbor\n", None, {"handover": True}),
        ("layout 5", b"5\n", "newer format", {}),
        ("layout without a line end", b"1", "unsupported", {}),
    ):
        yield plain(name, expected, "files", put_file(VERSION_NAME, lambda _, version=version: version), **features)
    yield plain("chunk that is left out", "missing", "files", without("chunks/video-00000001.sealed"))
    yield plain("unlisted chunk", "unexpected", "files", put_file("chunks/video-00000009.sealed", bytes))
    yield plain("other JSON spacing", "manifest.json", "files", put_file("manifest.json", bytes.strip))
    yield plain("files in reverse order", INTACT, "files", lambda files, _: [*files.items()][::-1])
    yield plain("zero block after the end", INTACT, "archive", lambda data, _: data + bytes(512))
    yield plain("zero byte after the end", "end marker", "archive", lambda data, _: data + bytes(1))
    yield plain("no end marker", "end marker", "archive", lambda data, _: data[:-512])
    yield plain("byte in the padding", "padding", "archive", lambda data, _: data[:1000] + b"!" + data[1001:])


def damaged_bytes(file: bytes, rng: random.Random) -> bytes:
    """Change, remove or insert bytes."""
    damaged = bytearray(file)
    for _ in range(rng.randint(1, 3)):
        start = rng.randrange(len(damaged))
        stop = start + rng.choice([0, 1, 1, 1, 7, 512, 1024])
        damaged[start:stop] = rng.choice([rng.randbytes(1), rng.randbytes(9), bytes(512), file[:512], b""])
    return bytes(damaged)


def mixed_files(files: dict[str, bytes], rng: random.Random) -> list[tuple[str, bytes]]:
    """Remove, replace or add a file, which may come from another session."""
    pairs = list(files.items())
    strange = [*excerpts.files_of(resigned(rng, {})).items(), ("a'b", b"x"), (HANDOVER, b""), (DELETION, b"\xa0")]
    at = rng.randrange(len(pairs))
    added = [], [(pairs[at][0], rng.choice(strange)[1])], [rng.choice(pairs + strange), pairs[at]]
    return pairs[:at] + rng.choice(added) + pairs[at + 1 :]


def changed_record(record: Any, rng: random.Random) -> None:
    changed_field(record, rng)


def random_bundles() -> Iterator[Kind]:
    yield rule("unaltered bundle", INTACT, "files", lambda files, _: files)
    yield rule("unaltered playable bundle", INTACT, "files", lambda files, _: files, **PLAYABLE)
    yield rule("damaged bytes", None, "archive", damaged_bytes)
    yield rule("mixed files", None, "files", mixed_files)
    for stage in "opening", "head", "manifest", "listing", "signed head", "proofs":
        yield rule(f"any field of {stage}", None, stage, changed_record)
    for stage in "chunk", "tail", "handover":
        yield rule(f"any field of {stage}", None, stage, changed_record, **PLAYABLE)
    for stage in "policy", "deletion":
        yield rule(f"any field of {stage}", None, stage, changed_record, **{stage: True})
    yield rule("any bit of a head", None, "head bytes", flipped)
    golden = [(FOLDER / name / "bundle.tar").read_bytes() for name in ("session_v1", "session_v2", "anchored_v1")]
    yield Kind("damaged golden bundle", lambda rng: flipped(rng.choice(golden), rng))


def any_sample(rng: random.Random) -> excerpts.Sample:
    return excerpts.sample(rng.randrange(2), is_padded=rng.random() < 0.8)


def excerpt_with(edit: Edit, rng: random.Random) -> bytes:
    return archived(edit(excerpts.files_of(any_sample(rng).file), rng))


def resigned_excerpt(rng: random.Random, is_whole: bool = False, tail: Edit | None = None, **manifest: Any) -> bytes:
    """Return an excerpt whose records were changed afterwards: the manifest's fields, or every tail."""
    sample = excerpts.sample(rng.randrange(2))
    recorded, made = sample.recorded, sample.recorded.made
    file = (
        recorded.export({stream: [(0, len(recorded.whole(stream)))] for stream in Stream}) if is_whole else sample.file
    )
    heads = [replace(head, tails=tuple(tail(one, rng) if tail else one for one in head.tails)) for head in made.heads]
    records = retold(made, heads=heads, **{"ended": made.manifest.ended} | manifest).records()
    return archived(excerpts.files_of(file) | {name: records[name] for name in RECORDS})


def excerpt_of_odd_recording(edit: Edit, rng: random.Random, is_from_start: bool = False) -> bytes:
    """Return an excerpt of a header and two frames, the first of which a modified recorder changed before signing."""
    frames = [boxes.frame(number + 1, 1000 * number, b"frame", key=not number % 2) for number in range(6)]
    frames[2] = edit(frames[2], rng)
    video = [(0, data) for data in (excerpts.HEADERS[0], *frames)]
    recorded = excerpts.record_fragments("odd", {Stream.VIDEO: video}, 60_000, is_padded=False)
    edges = [*accumulate(len(data) for _, data in video)]
    ranges = [(0, edges[4])] if is_from_start else [(0, edges[0]), (edges[2], edges[4])]
    return recorded.export({Stream.VIDEO: ranges})


def excerpt_with_empty_chunk(_: random.Random) -> bytes:
    """An empty chunk has the time 0, which must not move position 0:00."""
    sample = excerpts.sample()
    made = sample.recorded.made
    *earlier, last = made.chunks
    chunks = [*earlier, replace(last, flags=0), replace(last, index=last.index + 1, plain=0, first=0)]
    recovered = retold(made, chunks=chunks, closer=Closer.IDENTITY, complete=False, ended=made.manifest.ended)
    return replace(sample.recorded, made=recovered).export(sample.ranges)


def fragment_rules() -> Iterator[Kind]:
    free, moof_bytes = boxes.box(b"free"), 100
    edits = {
        "a new header": (INTACT, lambda frame, _: excerpts.HEADERS[1] + frame),
        "a header of another brand": (
            UNPLAYABLE,
            lambda frame, _: excerpts.HEADERS[1].replace(b"lucd", b"isom") + frame,
        ),
        "padding": (INTACT, lambda frame, _: frame + free),
        "padding inside a fragment": (UNPLAYABLE, lambda frame, _: frame[:moof_bytes] + free + frame[moof_bytes:]),
        "an unknown box": (UNPLAYABLE, lambda frame, _: frame + boxes.box(b"skip")),
        "a box without a size": (UNPLAYABLE, lambda frame, _: frame + b"\0\0\0\0free"),
        "a 64-bit size": (UNPLAYABLE, lambda frame, _: frame + b"\0\0\0\1free" + (16).to_bytes(8)),
        "no picture data": (UNPLAYABLE, lambda frame, _: frame[:moof_bytes]),
        "a time that goes back": (INTACT, lambda frame, _: boxes.with_time(frame, 0)),
        "the largest time": (INTACT, lambda frame, _: boxes.with_time(frame, 2**48 - 1)),
        "a time that is too large": (UNPLAYABLE, lambda frame, _: boxes.with_time(frame, 2**48)),
    }
    for name, (expected, edit) in edits.items():
        yield Kind(f"run with {name}", partial(excerpt_of_odd_recording, edit, is_from_start=True), expected)
    padded, not_key = edits["padding"][1], becomes(boxes.frame(3, 2000, b"frame", key=False))
    yield Kind("run with padding but no cut point", partial(excerpt_of_odd_recording, padded), UNPLAYABLE)
    yield Kind("run without a keyframe", partial(excerpt_of_odd_recording, not_key), UNPLAYABLE)


def excerpt_rules() -> Iterator[Kind]:
    recovered = {"closer": Closer.IDENTITY, "complete": False}
    yield Kind("whole recording as an excerpt", partial(resigned_excerpt, is_whole=True), INTACT)
    yield Kind("excerpt with an empty chunk", excerpt_with_empty_chunk, INTACT)
    yield Kind("excerpt after a crash", partial(resigned_excerpt, **recovered), INTACT)
    yield Kind("excerpt up to a crash", partial(resigned_excerpt, is_whole=True, **recovered), UNPLAYABLE)
    yield Kind("excerpt that ends in 1970", partial(resigned_excerpt, is_whole=True, ended=0), INCONSISTENT)
    yield Kind("excerpt with empty tails", partial(resigned_excerpt, tail=header(size=0)), UNPLAYABLE)
    yield Kind("excerpt with other tails", partial(resigned_excerpt, tail=header(digest=bytes(32))), UNPLAYABLE)
    for name, edit, expected in (
        ("no chunks", lambda files, _: {kept: files[kept] for kept in (VERSION_NAME, *RECORDS, HANDOVER)}, "missing"),
        ("a chunk left out", lambda files, _: [*files.items()][:-1], "was exported with"),
        ("files in another order", lambda files, _: dict.fromkeys([VERSION_NAME, HANDOVER]) | files, INTACT),
        ("no handover", without(HANDOVER), "missing"),
        ("undeclared anchors", put_file(ANCHORS, bytes), "unexpected"),
        (
            "another session's key",
            put_file(HANDOVER, lambda old: encode(decode(old) | {"session": bytes(32)})),
            "another",
        ),
    ):
        yield Kind(f"excerpt with {name}", partial(excerpt_with, edit), expected)


def damaged_disclosure_header(files: dict[str, bytes], rng: random.Random) -> dict[str, bytes]:
    name = list(files)[-1]
    return files | {name: flipped(files[name][:28], rng) + files[name][28:]}


def changed_excerpt_key(files: dict[str, bytes], rng: random.Random) -> dict[str, bytes]:
    return files | {HANDOVER: changed_field(decode(files[HANDOVER]), rng)}


def random_excerpts() -> Iterator[Kind]:
    yield Kind("excerpt with damaged bytes", lambda rng: damaged_bytes(any_sample(rng).file, rng))
    yield Kind("excerpt with any header", partial(excerpt_with, damaged_disclosure_header))
    yield Kind("excerpt with any key", partial(excerpt_with, changed_excerpt_key))
    yield from [Kind("run with any fragment", partial(excerpt_of_odd_recording, flipped))] * 2
    yield from [Kind("altered excerpt", lambda rng: excerpts.altered(any_sample(rng), rng)[1])] * 6


RULES = [
    *signature_rules(),
    *encoding_rules(),
    *manifest_rules(),
    *time_rules(),
    *policy_rules(),
    *head_rules(),
    *chunk_rules(),
    *decryption_rules(),
    *layout_rules(),
    *excerpt_rules(),
    *fragment_rules(),
]
RANDOM = [*random_bundles(), *random_excerpts()]
ROUND = RULES + RANDOM * 3
"""Every kind of change. Later rounds repeat it on other sessions."""


def altered_file(number: int) -> tuple[Kind, bytes]:
    """Return the kind and the bytes of a file. Its number is its seed."""
    kind = ROUND[number % len(ROUND)]
    return kind, kind.make(random.Random(number))
