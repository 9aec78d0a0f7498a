"""A valid network file with the longest proof of the voters, and files at and past the size limit."""

import re
from collections.abc import AsyncIterator
from dataclasses import replace
from html import unescape
from pathlib import Path

import pytest

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.params import RULES_2
from consensus.records import pack
from consensus.signing import KeyPair
from node.cli import main
from node.home.data_directory import Home
from node.joining.enrolment import FetchedNetwork
from node.joining.welcome import RESPONSE_BYTES_MAX, Welcome
from node.moving.switching import next_network
from node.network_spec import network_file
from node.network_spec.membership import joined_network
from node.network_spec.network_file import FILE_BYTES_MAX, VOTER_PROOF_BYTES_MAX, Amendment, VoterSignature
from node.web.middleware import BODY_BYTES_MAX, NETWORK_FILE_PATHS
from tests.consensus import long_history
from tests.consensus.worlds import key
from tests.node.network_spec.networks import AUTHOR, GENESIS, TERMS
from tests.node.web.clients import Operator, csrf_of

pytestmark = pytest.mark.component

VOTERS = {NodeId(voter.public): voter for voter in sorted(map(key, range(3)), key=lambda voter: voter.public)}


class FoundersHistory(long_history.LongHistory):
    """A history whose voters sign the first era with their identities, as founders do."""

    def _era_keys(self, era: int) -> dict[NodeId, KeyPair]:
        return dict(zip(VOTERS, super()._era_keys(era).values(), strict=True)) if era else VOTERS


@pytest.fixture(scope="module")
def largest() -> FetchedNetwork:
    terms = replace(TERMS, genesis=replace(GENESIS, founders=(*VOTERS,), rules=RULES_2))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(long_history, "NETWORK", terms.network)
        history = FoundersHistory(len(VOTERS), RULES_2, 0)
        eras, room = 0, VOTER_PROOF_BYTES_MAX - 2_000  # the rest is for the final checkpoint
        while (room := room - len(pack(history.hand_over(eras)))) > 0:
            eras += 1
        proof = replace(history.bare_proof(eras), hand_overs=tuple(map(history.hand_over, range(eras))))
    terms = replace(terms, amendment=Amendment(proof.finality.point.hour, pack(proof), 1, 0, eras + 2, ()))
    signed = network_file.AMENDMENT_DOMAIN, terms.network, network_file.amendment_id(terms)
    terms = replace(terms, signatures=tuple(VoterSignature(node, one.sign(*signed)) for node, one in VOTERS.items()))
    return FetchedNetwork(network_file.seal_terms(terms, AUTHOR), terms)


def padded(network: FetchedNetwork, size: int) -> bytes:
    """Return the file as a quoted email of exactly this size."""
    email = "".join(f"> {line}\r\n" for line in network.text.splitlines()).encode()
    assert len(email) < size
    return email.ljust(size)


def test_longer_proof_is_refused(largest: FetchedNetwork) -> None:
    amendment = replace(largest.terms.amendment, proof=bytes(VOTER_PROOF_BYTES_MAX + 1))
    with pytest.raises(MalformedError, match=str(VOTER_PROOF_BYTES_MAX)):
        network_file.open_terms(replace(largest.signed, body=pack(replace(largest.terms, amendment=amendment))))


def test_command_joins_with_a_file_up_to_the_limit(
    largest: FetchedNetwork, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    home, file = Home(tmp_path / "home"), tmp_path / "club.network"
    home.create()
    for size, code, joined in ((FILE_BYTES_MAX + 1, 2, None), (FILE_BYTES_MAX, 0, largest.terms)):
        file.write_bytes(padded(largest, size))
        assert (main(["--home", str(home.path), "network", "join", str(file)]), joined_network(home)) == (code, joined)
    assert f"larger than {FILE_BYTES_MAX} bytes" in capsys.readouterr().err


def test_invitation_and_auditor_page_have_room(largest: FetchedNetwork) -> None:
    assert VOTER_PROOF_BYTES_MAX - 4_000 < len(pack(Welcome(largest.signed, ()))) < RESPONSE_BYTES_MAX
    page = (Path(__file__).parents[3] / "pipeline/proofs/page/network.mjs").read_text()
    assert f"FILE_BYTES_MAX = {FILE_BYTES_MAX / 2**20:g} * 2 ** 20" in page


async def test_web_ui_moves_with_a_file_up_to_the_limit(largest: FetchedNetwork, ann: Operator) -> None:
    ann.node.control.add("reload_network", ann.node.take)
    fields = {"to": "network", "csrf": csrf_of(await ann.client.get("/settings/account"))}
    past, review = [
        await ann.client.post("/settings/network/move/review", data=fields, files={"network": padded(largest, size)})
        for size in (FILE_BYTES_MAX + 1, FILE_BYTES_MAX)
    ]
    assert (past.status_code, f"{FILE_BYTES_MAX} bytes at most" in past.text) == (400, True)
    fields["source"] = unescape(re.findall(r'name="source" value="([^"]*)"', review.text)[0]).replace("\n", "\r\n")
    assert "The node is moving" in (await ann.post("/settings/network/move", fields))[1]
    assert next_network(ann.home) == largest.terms


async def test_large_form_is_not_read_without_a_login(ann: Operator) -> None:
    async def unread() -> AsyncIterator[bytes]:
        yield pytest.fail("the body was read")

    ann.client.cookies.clear()
    most = FILE_BYTES_MAX + BODY_BYTES_MAX
    for path in NETWORK_FILE_PATHS:
        for size, statuses in ((most, {303, 401}), (most + 1, {413})):
            response = await ann.client.post(path, content=unread(), headers={"content-length": str(size)})
            assert response.status_code in statuses, path
