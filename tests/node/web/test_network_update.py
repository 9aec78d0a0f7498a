"""The page that installs the network file which the daemon has fetched."""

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
from tests.node.web.clients import Operator, ann, bearer, signed_in

__all__ = ["ann"]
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


def test_review_shows_new_payout_accounts_and_the_date_of_new_rules() -> None:
    changes = describe_changes(TERMS, replace(FIRST, adoption_era=4))
    assert format_address(PAYOUTS.treasury) in "".join(changes.after)
    assert changes.notes[0].startswith("This node will follow rules 2 from 1970-01-")
