"""The auditor's page proves and plays excerpts, and agrees with Python on altered ones."""

import json
import random
import subprocess
from base64 import b64encode
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import trio
from blake3 import blake3
from cryptography.hazmat.primitives.serialization import Encoding

from consensus.records import pack
from node.proofs.excerpt_reading import coverage_of
from node.sessions.export.proof_page import page_with
from node.wallet.handover import to_identity
from pipeline.excerpts.content import CLOSED_LATER
from pipeline.excerpts.tree import BLOCK_BYTES, blocks_of, sibling_hashes
from pipeline.proofs.archive import ANCHORS, HANDOVER, RECORDS, TIMESTAMPS, VERSION_NAME, chunk_name, excerpt_layout
from pipeline.proofs.bundle import ONLY_EXCERPT, verify_bundle
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.handover_record import Handover
from pipeline.proofs.manifest import Closer, Tail
from pipeline.proofs.timestamps import RecordKind, Timestamp, Timestamps
from pipeline.sealing.seal import SessionKeys, seal_into
from pipeline.stream import Stream
from tests.browser import Browser, browser
from tests.page.build import NODE, PAGE
from tests.page.in_browser import shows, unlock, until
from tests.page.recordings import WIDE, padded_desktop
from tests.page.verifiers import call_page, excerpt_verdict
from tests.pipeline import excerpts
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp
from tests.pipeline.excerpts import PHRASE, Sample, altered, disclosures, resealed, sample
from tests.pipeline.packagings import playable, zipped
from tests.pipeline.sessions import archived, retold
from tests.pipeline.speaker import sound_server
from tests.seeds import seed_ranges
from tests.system.accessibility import AXE, AXE_VIOLATIONS
from tests.system.scenes import LOWER, SCROLLED
from tests.vectors.stored import FOLDER, vector

HEADLINE = "Excerpt: 0:10 to 0:20, 0:40 to 0:50 of 1:00 (2 s less sound, 11 s less audit trail), unchanged"
VERIFY = """const phrase = new TextEncoder().encode(given.phrase)
const text = atob(given.file), bytes = new Uint8Array(text.length)
for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at)
return lucid.verifyExcerpt(new Blob([bytes]), phrase).catch(error => ({wrong: error.message}))"""
ROOT_HASHES = """const { rootHash } = await import(process.argv[1])
const { readFileSync } = await import("node:fs")
const cases = JSON.parse(readFileSync(0), (_, value) => value.trim ? Buffer.from(value, "hex") : value)
for (const given of cases) console.log(Buffer.from(rootHash(...given)).toString("hex"))"""
IS_COVERED = "getComputedStyle($('picture'), '::after').backgroundColor === 'rgb(0, 0, 0)'"


def alterations(seeds: range) -> Iterator[tuple[str, bytes, dict[str, Any]]]:
    """Yield the kind of each alteration, the file and Python's verdict, which must accept nothing false."""
    for seed in seeds:
        original = sample(seed % 3, is_padded=seed % 5 > 0)
        kind, file = altered(original, random.Random(seed))
        verdict = excerpt_verdict(file)
        if "wrong" not in verdict and kind == "recut":
            check_is_true(original, file)
        elif "wrong" not in verdict:  # unpacking restores the order of the files
            assert (kind, verdict) == ("swapped files", excerpt_verdict(original.file))
        yield kind, file, verdict


def check_is_true(original: Sample, file: bytes) -> None:
    """Assert that an excerpt has the recorded bytes, and every frame and line of the times that it states."""
    for chunk, disclosure in disclosures(file).items():
        assert all(original.recorded.plaintext(chunk).startswith(data, start) for start, data in disclosure.contents())
    excerpt = excerpts.opened(file)
    for stream, word, step in (
        (Stream.VIDEO, b"picture", 1000),
        (Stream.AUDIT, b"line", 1000),
        (Stream.SOUND, b"sound", 5000),
    ):
        content = b"".join(excerpt.parts(stream))
        assert all(b"%s %05d" % (word, at) in content for span in excerpt.spans(stream) for at in range(*span, step))


async def check_agreement(seeds: range, *pages: Browser) -> None:
    for page in pages:
        await page.show(PAGE)
    outcomes = Counter[str]()
    for kind, file, verdict in alterations(seeds):
        outcomes["refused" if "wrong" in verdict else kind] += 1
        given = json.dumps({"phrase": PHRASE.decode(), "file": b64encode(file).decode()})
        for page in pages:
            assert await page.run(f"const given = {given}; {VERIFY}") == verdict
    print(dict(outcomes))
    assert outcomes["refused"] > outcomes["recut"] > 0


@pytest.mark.long
@pytest.mark.parametrize("seeds", seed_ranges(0, 400))
async def test_python_and_both_browsers_agree_on_altered_excerpts(seeds: range) -> None:
    async with browser("chromium") as chromium, browser("firefox") as firefox:
        await check_agreement(seeds, chromium, firefox)


@pytest.mark.component
def test_page_agrees_with_python_at_the_edges_of_the_format() -> None:
    recorded = excerpts.session()
    made = recorded.made
    recovered = replace(recorded, made=retold(made, closer=Closer.IDENTITY, complete=False, ended=made.manifest.ended))
    whole = {stream: [(0, len(recorded.whole(stream)))] for stream in Stream}
    start, _ = recorded.between(Stream.VIDEO, 10_000, 20_000)
    half_of_start_box = start, start + 20 + len(excerpts.HEADERS[0]) // 2
    *earlier, last = made.chunks
    with_empty_chunk = [*earlier, replace(last, flags=0), replace(last, index=last.index + 1, plain=0, first=0)]
    accepted = [
        recovered.export({Stream.VIDEO: whole[Stream.VIDEO]}),
        recorded.export(whole),
        replace(recorded, made=retold(made, chunks=with_empty_chunk, closer=Closer.IDENTITY, complete=False)).export(
            sample().ranges
        ),
        zipped(reversed(excerpts.files_of(sample().file).items())),
        *(bytes.fromhex(case["file"]) for case in vector("excerpt_v1")["excerpts"]),
    ]
    refused = [
        recovered.export(whole),
        recorded.export({Stream.SOUND: whole[Stream.SOUND]}),
        recorded.export({Stream.VIDEO: [half_of_start_box, recorded.between(Stream.VIDEO, 40_000, 50_000)]}),
        sample().file[:-2000],
        altered(sample(), random.Random(579))[1],  # a malformed run, followed by a chunk without a proof
    ]
    verdicts = call_page("verifyExcerpt", [(file, PHRASE) for file in accepted + refused])
    assert verdicts == [*map(excerpt_verdict, accepted + refused)]
    assert ["wrong" in verdict for verdict in verdicts] == [False] * len(accepted) + [True] * len(refused)
    assert CLOSED_LATER in verdicts[0]["not_proven"]


@pytest.mark.component
def test_tree_gives_the_hashes_of_the_official_vectors_and_the_blake3_package() -> None:
    rng, official = random.Random(0), vector("blake3")
    key = official["key"].encode()
    digests = {
        bytes(at % 251 for at in range(case["input_len"])): case["keyed_hash"][:64] for case in official["cases"]
    }
    del digests[b""]
    for size in 63, 64, 65, *(BLOCK_BYTES * count + rng.choice([-1, 0, 1]) for count in range(1, 34)):
        message = rng.randbytes(size)
        digests[message] = blake3(message, key=key).hexdigest()
    cases = []
    for message in digests:
        blocks = blocks_of(0, len(message))
        numbers = sorted(rng.sample(blocks, rng.randint(1, len(blocks))))
        disclosed = b"".join(message[number * BLOCK_BYTES :][:BLOCK_BYTES] for number in numbers)
        cases.append([key, len(message), numbers, disclosed, sibling_hashes(key, message, numbers)])
    command = [NODE, "--input-type=module", "--eval", ROOT_HASHES, PAGE.with_name("blake3_tree.mjs").as_uri()]
    printed = subprocess.check_output(command, input=json.dumps(cases, default=bytes.hex), text=True)
    assert printed.split() == [*digests.values()]


@pytest.mark.component
def test_script_for_whole_recordings_refuses_an_excerpt() -> None:
    (verdict,) = call_page("verify", [(sample().file,)])
    assert (verdict["valid"], verdict["faults"][0]["reason"]) == (False, ONLY_EXCERPT)


@cache
def two_spans() -> Sample:
    """Return an excerpt whose second span follows a withheld resize, and has no audit trail."""
    recorded = padded_desktop()
    ranges = {stream: [recorded.between(stream, at, at + 10_100) for at in (10_000, 40_000)] for stream in Stream}
    del ranges[Stream.AUDIT][1]
    return Sample(recorded, ranges, recorded.export(ranges))


async def check_report(page: Browser) -> None:
    await page.says("Excerpt: its content has not been checked")
    await page.press("#signer")
    await page.type(fingerprint(padded_desktop().made.opening.identity))
    await page.says("The fingerprint matches")
    assert await until(page, "$('result').className") == "open"
    assert "intact" not in (await page.text()).lower()
    await page.press("a[href='#passphrase']")
    await until(page, "document.activeElement === $('passphrase')")
    await unlock(page, PHRASE.decode())
    await page.says(HEADLINE)
    await page.says("Audit trail: 0:10 to 0:20. Withheld: 0:00 to 0:10 (10 seconds), 0:20 to 1:00 (40 seconds).")
    await page.says("The audit trail is withheld for 40 seconds")
    assert await until(page, "$('result').className") == "good"
    text = await page.text()
    assert [second for second in range(60) if f"step-{second:02}" in text] == [11, 13, 15, 17, 19]
    assert "intact" not in text.lower()
    assert "cannot be read" not in text


async def check_playing(page: Browser) -> None:
    is_at_start = f"$('elapsed').innerText === '0:10 / 1:00' && $('video').videoWidth === 650 && !({IS_COVERED})"
    await until(page, is_at_start)
    assert await until(page, "$('marks').querySelectorAll('.withheld').length") == 3
    await page.press("#position", across=0.31)
    await shows(page, LOWER)
    await page.press("#play")
    await until(page, f"$('gap').innerText.includes('Withheld: 0:20 to 0:40') && {IS_COVERED}")
    await page.press("#skip")
    await until(page, f"$('audio').currentTime > 40.5 && !({IS_COVERED})")
    await page.press("#position", across=0.995)
    await until(page, "$('video').paused")
    await page.press("#position", across=0.75)
    await shows(page, WIDE)
    await page.says("The audit trail is withheld here")
    for across, span in (0.05, "0:00 to 0:10"), (0.995, "0:50 to 1:00"):
        await page.press("#position", across=across)
        await until(page, f"$('gap').innerText.includes('Withheld: {span}') && {IS_COVERED}")
    await page.press("#skip")
    await until(page, is_at_start)


async def check_omissions(page: Browser, directory: Path) -> None:
    """The page names a removed trail and the seconds before a crash as `verify` does."""
    recorded = padded_desktop()
    made = recorded.made
    heads = [replace(head, at=made.opening.started + 55_000) for head in made.heads]
    crashed = retold(made, heads=heads, closer=Closer.IDENTITY, complete=False, ended=made.manifest.ended)
    unprovable = "Not provable, because the recorder stopped unexpectedly"
    for last, picture in (
        (30_100, f"Withheld: 0:30 to 0:55 (25 seconds). {unprovable}: 0:55 to 1:00 (5 seconds)."),
        (50_100, f"{unprovable}: 0:50 to 1:00 (10 seconds)."),
    ):
        ranges = {stream: [(0, recorded.between(stream, 0, last)[1])] for stream in (Stream.VIDEO, Stream.SOUND)}
        file = replace(recorded, made=crashed).export(ranges)
        (directory / f"crashed-{last}.tar").write_bytes(file)
        await page.choose("#file", directory / f"crashed-{last}.tar")
        await unlock(page, PHRASE.decode())
        await page.says(f"{coverage_of(excerpts.opened(file)).headline}, unchanged")
        await page.says("no audit trail), unchanged")
        await page.says(f"Picture: 0:00 to 0:{last // 1000}. {picture}")
    await page.press("#position", across=0.95)
    await until(page, f"$('gap').innerText.includes('{unprovable}') && {IS_COVERED}")


async def check_whole_and_changed(page: Browser, directory: Path) -> None:
    chunk, disclosure = next(iter(disclosures(two_spans().file).items()))
    changed = resealed(two_spans(), {chunk: replace(disclosure, blocks=disclosure.blocks[::-1])})
    (directory / "changed.tar").write_bytes(changed)
    await page.choose("#file", directory / "changed.tar")
    await unlock(page, PHRASE.decode())
    await page.says("does not match a head that was signed during the recording")
    await until(page, "$('result').innerText.startsWith('Not valid') && $('screen').hidden")

    (directory / "whole.tar").write_bytes(playable(padded_desktop().made, keep_tails=True))
    await page.choose("#file", directory / "whole.tar")
    await unlock(page)
    await page.says("matches every hash that was signed during the recording")
    await page.says("Events 1–30 of 30")
    await page.press("#position", across=0.4)
    await shows(page, SCROLLED)
    await page.press("#play")
    await until(page, f"$('audio').currentTime > 24.5 && !({IS_COVERED})")
    assert "withheld" not in (await page.text()).lower()

    made = padded_desktop().made
    false_tail = Tail(Stream.SOUND, 3, 1, bytes(32))
    heads = [*made.heads[:-1], replace(made.heads[-1], tails=(false_tail,))]
    (directory / "false.tar").write_bytes(playable(retold(made, heads=heads), keep_tails=True))
    await page.run("MediaSource.isTypeSupported = () => false")  # the check does not depend on playback
    await page.choose("#file", directory / "false.tar")
    await unlock(page)
    await until(page, "$('result').innerText.startsWith('Not valid') && $('result').innerText.includes('sound/3')")


async def check_independent_times(page: Browser, directory: Path) -> None:
    """Anchors and timestamps need no key, so any content will do beside the records of the anchored session."""
    bundle = (FOLDER / "anchored_v1" / "bundle.tar").read_bytes()
    records, verdict = excerpts.files_of(bundle), verify_bundle(memoryview(bundle))
    opening, chunk, sealed = verdict.opening, verdict.chunks[0], memoryview(bytearray(200))
    keys = SessionKeys(opening.network, opening.session, excerpts.SECRET)
    size = seal_into(sealed, keys, chunk.stream, chunk.index, memoryview(b"?"), last=False, gaps=1)
    root = certify("Root", None, CA)
    token = stamp(certify("TSA", root, TIME_STAMPING), records["manifest.cbor"])
    files = {
        VERSION_NAME: excerpt_layout([ANCHORS, HANDOVER, TIMESTAMPS]),
        **{name: records[name] for name in (*RECORDS, ANCHORS)},
        HANDOVER: pack(Handover(opening.session, (to_identity(excerpts.SECRET, opening.identity),))),
        TIMESTAMPS: pack(Timestamps((Timestamp(RecordKind.MANIFEST, 0, token),))),
        chunk_name(chunk): bytes(sealed[:size]),
    }
    (directory / "dated.tar").write_bytes(archived(files))
    (directory / "root.pem").write_bytes(root.certificate.public_bytes(Encoding.PEM))
    await page.choose("#file", directory / "dated.tar", directory / "root.pem", FOLDER / "anchored_v1" / "network")
    await page.says("The network's blockchain registered the start")
    await page.says("The whole recording existed no later than")
    await page.says("Excerpt: its content has not been checked")
    await page.says("That recipient can check it with lucid-node verify FILE --excerpt")


@pytest.fixture
async def speakers(tmp_path, monkeypatch):
    """Without a sound device, Firefox fails an audio element."""
    async with sound_server(tmp_path) as address:
        monkeypatch.setenv("PULSE_SERVER", f"unix:{address}")
        yield


@pytest.mark.system
@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_page_proves_and_plays_an_excerpt(kind: str, tmp_path: Path, speakers) -> None:
    (tmp_path / "excerpt.html").write_bytes(page_with([two_spans().file]))
    async with browser(kind, tmp_path) as page:
        await page.show(tmp_path / "excerpt.html")
        await check_report(page)
        assert await page.run(f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}") == []
        await check_playing(page)
        await check_omissions(page, tmp_path)
        await check_whole_and_changed(page, tmp_path)
        await check_independent_times(page, tmp_path)
        await check_agreement(range(40), page)


@pytest.mark.system
async def test_printed_german_report_names_the_excerpt_and_its_weakness(tmp_path: Path) -> None:
    (tmp_path / "excerpt.html").write_bytes(page_with([sample(is_padded=False).file]))
    async with browser("chromium", tmp_path) as page:
        await page.devtools("Emulation.setUserAgentOverride", userAgent="test", acceptLanguage="de")
        await page.show(tmp_path / "excerpt.html")
        await page.says("Auszug: Der Inhalt wurde nicht geprüft")
        await page.press("#passphrase")
        await page.type(PHRASE.decode())
        await page.press("#unlock button")
        await page.emulate("light", "print")
        await page.says(
            "Auszug: 0:10 bis 0:29, 0:40 bis 0:49 von 1:00 (kein Ton, kein Aktivitätsprotokoll), unverändert"
        )
        await page.says("Er beginnt nicht an einem Schnittpunkt")
        await page.says("Ton: nichts. Zurückgehalten: 0:00 bis 1:00")
        assert "unversehrt" not in (await page.text()).lower()
