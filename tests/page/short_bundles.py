"""A bundle whose proof starts at recent voters, and the list of those voters."""

from dataclasses import replace

from consensus.history.trusted_voters import shorten
from consensus.records import pack
from node.chain.evidence import read_evidence
from node.sessions.onchain.verdict import first_voters
from pipeline.proofs.archive import ANCHORS, entries
from tests.pipeline.sessions import archived
from tests.vectors.stored import FOLDER

WHOLE = (FOLDER / "anchored_v1" / "bundle.tar").read_bytes()
PARTS = {entry.name: bytes(entry.data) for entry in entries(memoryview(WHOLE))}
EVIDENCE = read_evidence(PARTS[ANCHORS])
SHORT_ANCHORS = pack(replace(EVIDENCE, chain=shorten(EVIDENCE.chain, EVIDENCE.chain.hand_overs)))
SHORT = archived(PARTS | {ANCHORS: SHORT_ANCHORS})
VOTERS = first_voters(SHORT_ANCHORS)
