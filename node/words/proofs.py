"""Verifying, exporting, playing and scrubbing what was recorded."""

from node.value_parsers import duration, signer
from node.words import Add


def proofs(add: Add) -> None:
    """`verify`, `export`, `play`, `scrub`."""
    made = add("verify", "check a session of this home or a proof bundle; needs no secret", "verify:run_verify")
    made.add_argument("what", metavar="SESSION|BUNDLE", help="a session id, its first digits, `last`, or a bundle file")
    made.add_argument("--network", metavar="FILE", help="check its anchors against this network's genesis (the home's)")
    made.add_argument(
        "--checkpoint", metavar="FILE", help="trust this checkpoint's voters and not those of the genesis"
    )
    made.add_argument("--signer", type=signer, metavar="KEY", help="the signer's key that you trust, 64 hex digits")
    made.add_argument(
        "--require", choices=("signer", "chunks", "witnessed", "final"), help="exit 1 unless this holds as well"
    )
    made.add_argument(
        "--from-network", action="store_true", help="have the running node fetch from the holders what this disk lacks"
    )
    made.add_argument(
        "--seen", action="store_true", help="compare what guests signed for with the recording, which takes its keys"
    )
    made = add("export", "write a proof bundle that a third party can verify", "export:export")
    made.add_argument("session", metavar="SESSION", help="a session id, its first digits, or `last`")
    made.add_argument("--out", metavar="FILE", required=True, help="the bundle")
    made.add_argument("--with-chunks", action="store_true", help="put the sealed chunks in as well")
    made.add_argument("--anchored", action="store_true", help="exit 3 unless its anchors are final and go in, too")
    page = made.add_mutually_exclusive_group()
    page.add_argument(
        "--page", action="store_true", help="write a page beside it that checks it in any browser, offline"
    )
    page.add_argument(
        "--in-page", action="store_true", help="write one page that carries it, and checks it when it is opened"
    )
    hand = "let an auditor watch this one session: its chunks go in, and its secret, sealed to a passphrase of its own"
    made.add_argument("--playable", action="store_true", help=hand)
    made.add_argument("--playable-passphrase-file", metavar="FILE", help="its first line is that passphrase")
    made.add_argument(
        "--to",
        type=signer,
        metavar="KEY",
        action="append",
        help="seal it to the auditor's identity instead; can be repeated",
    )
    made = add("play", "write the decrypted recording of a session, or of a bundle made to be played", "play:play")
    made.add_argument(
        "session", metavar="SESSION|BUNDLE", help="a session id, its first digits, `last`, or a bundle file"
    )
    made.add_argument("--out", metavar="FILE", required=True, help="the recording; - is standard output")
    made.add_argument(
        "--stream",
        choices=("video", "audit", "sound"),
        default="video",
        help="video, with the sound if there is any (the default); or one alone",
    )
    made.add_argument(
        "--from", dest="since", type=duration, metavar="TIME", help="only from there on, as 1:30:00 or 90 min"
    )
    made.add_argument("--to", dest="until", type=duration, metavar="TIME", help="only up to there")
    form = made.add_mutually_exclusive_group()
    form.add_argument("--index", action="store_true", help="an MP4 to seek in, also of an old recording without gaps")
    form.add_argument("--raw", action="store_true", help="the very bytes that were recorded")
    made.add_argument(
        "--from-network", action="store_true", help="have the running node fetch from the holders what this disk lacks"
    )
    add("scrub", "read every sealed chunk and find bit rot", "scrub:scrub")
