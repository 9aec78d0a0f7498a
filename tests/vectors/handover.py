"""Generator for `handover_v1.json`: the golden session's secret, encrypted for a public test passphrase and
recipient.
"""

from typing import Any, Final

from blake3 import blake3

from consensus.signing import KeyPair
from node.wallet.handover import to_passphrase
from node.wallet.pairing import Cost
from pipeline.proofs.archive import HANDOVER, RECORDS, VERSION_NAME, entries, layout
from pipeline.proofs.handover_record import Handover, Recipient, sign_handover
from tests.pipeline.sessions import archived
from tests.vectors.make_session import golden_terms
from tests.vectors.stored import FOLDER

SESSION: Final = FOLDER / "session_v1"
PHRASE: Final = "Grüße an die Prüferin"
RECIPIENT: Final = bytes(range(32))
BOX: Final = bytes.fromhex(
    "331a6a876712fbfc4eae9c05eb8c38e0462cf77b3cffb979138570f3fe44fb2e5445cc6ecdacca2d"
    "3c0269527d42cb10f36afeb9d3262a2d22d36c5802a753261898838100cbe061c8abbf902114351e"
)
"""A recorded output of `to_identity`. It is not reproducible because libsodium uses a random key for each box."""


def handed_on(handover: bytes) -> bytes:
    """Return the golden session's bundle with a handover added."""
    parts = {one.name: bytes(one.data) for one in entries(memoryview((SESSION / "bundle.tar").read_bytes()))}
    records = {name: parts.pop(name) for name in RECORDS}
    del parts[VERSION_NAME]
    return archived({VERSION_NAME: layout([HANDOVER]), **records, HANDOVER: handover, **parts})


def handover_v1() -> dict[str, Any]:
    """Return a handover of one secret to both kinds of recipient."""
    of = golden_terms()
    recipients = (
        to_passphrase(
            of.opening.session, of.secret, PHRASE.encode(), Cost(1, 8192), random=lambda count: bytes(range(count))
        ),
        Recipient(KeyPair.from_seed(RECIPIENT).public, 0, 0, b"", BOX),
    )
    handover = sign_handover(Handover(of.opening.session, recipients), of.identity, of.opening)
    return {
        "origin": "A handover of the session in session_v1, made by make.py.",
        "handover": handover.hex(),
        "passphrase": PHRASE,
        "recipient_seed": RECIPIENT.hex(),
        "secret": of.secret.hex(),
        "bundle": blake3(handed_on(handover)).hexdigest(),
    }
