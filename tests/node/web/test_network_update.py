"""The pages that install the network file which the daemon has fetched, and that admit without a vote."""

import re
from dataclasses import replace

from consensus.replicas.terms import ORIGINAL_TERMS
from node.admin_log.files import LogFiles
from node.network_spec.description import describe_changes
from node.network_spec.membership import joined_network
from node.network_spec.network_file import seal_terms, write_file
from node.tron.addresses import format_address
from node.web.accounts import Scope
from tests.node.network_spec.networks import AUTHOR, FIRST, PAYOUTS, STRANGER, TERMS
from tests.node.web.clients import Operator, bearer, signed_in

PAGE = "/settings/network/update"
FIVE = replace(TERMS, sequence=2, storage=replace(ORIGINAL_TERMS, copies=5))
SEVEN = replace(TERMS, sequence=3, storage=replace(ORIGINAL_TERMS, copies=7))


def text(terms) -> str:
    return write_file(seal_terms(terms, AUTHOR), ())


async def test_only_the_reviewed_file_is_installed_and_only_by_an_operator(ann: Operator) -> None:
    fetched = {"file": None, "answers": 0}

    async def newer_network(_request: object) -> dict[str, object]:
        return fetched

    ann.node.control.add("newer_network", newer_network)
    ann.node.control.add("reload_network", ann.node.take)
    ann.home.network.write_text(text(TERMS))
    assert "o member has sent its network file" in (await ann.client.get(PAGE)).text
    fetched["answers"] = 1
    assert "is up to date" in (await ann.client.get(PAGE)).text

    fetched["file"] = text(FIVE)
    review = (await ann.client.get(PAGE)).text
    assert review.index("up to 3") < review.index("With the newer file") < review.index("up to 5")
    sent = {"fingerprint": re.findall(r'name="fingerprint" value="(\w+)"', review)[0]}
    for wrong in ({"code": ""}, {"csrf": "wrong"}):
        assert (await ann.post(PAGE, sent | wrong))[0] == 403
    token = bearer(ann.accounts, Scope.READ_SESSIONS, Scope.OPERATE)
    assert (await ann.client.post(PAGE, data=sent, headers=token)).status_code == 403
    forged = write_file(replace(seal_terms(FIVE, AUTHOR), signature=STRANGER.sign_as_is(b"")), ())
    for other, refusal in ((text(SEVEN), "no longer the one"), (None, "no longer the one"), (forged, "not a valid")):
        fetched["file"] = other
        status, page = await ann.post(PAGE, sent)
        assert (status >= 400, refusal in page) == (True, True)
    assert (joined_network(ann.home), ann.node.asked) == (TERMS, [])

    fetched["file"] = text(FIVE)
    assert "restarting with the new network file" in (await ann.post(PAGE, sent))[1]
    assert (joined_network(ann.home), ann.node.asked) == (FIVE, [{}])
    assert LogFiles(ann.home.admin_log).last()["action"] == "network update"
    await signed_in(ann.client, ann.accounts, "reviewer")
    assert (await ann.client.get(PAGE)).status_code == 403


async def test_voter_keeps_its_share_and_loses_its_vote(ann: Operator) -> None:
    nodes = [str(number) * 64 for number in range(3)]
    rows = [{"node": node, "role": "voter", "admitted": True, "admit": [], "dismiss": []} for node in nodes]

    async def members(_request: object) -> dict[str, object]:
        return {"node": nodes[0], "finality": {"rules": 3, "is_voter": True, "quorum": 2}, "members": rows}

    ann.node.control.add("members", members)
    ann.node.control.add("endorse", ann.node.take)
    review = await ann.client.get("/settings/network/voters", params={"do": "admit-no-vote", "node": nodes[1]})
    assert "1 of 3 before this change, and 0 of 2 after it" in review.text
    assert (await ann.post("/settings/network/voters", {"do": "admit-no-vote", "nodes": nodes[1]}))[0] == 303
    assert ann.node.asked == [{"node": nodes[1], "admit": True, "no_vote": True}]


def test_review_shows_new_payout_accounts_and_the_date_of_new_rules() -> None:
    changes = describe_changes(TERMS, replace(FIRST, adoption_era=4))
    assert format_address(PAYOUTS.treasury) in "".join(changes.after)
    assert changes.notes[0].startswith("This node will follow rules 2 from 1970-01-")
