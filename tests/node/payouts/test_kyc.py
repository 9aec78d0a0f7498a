"""The compliance officer's list, as spreadsheets save it."""

import pytest

from node.exits import UsageError
from node.payouts.kyc import parse_approved
from node.tron.addresses import parse

ANN = "TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6t"


@pytest.mark.parametrize(
    "text",
    [
        f"{ANN}\tpassport 7",
        f'"account","papers"\r\n"{ANN}","passport 7"\r\n"",""\r\n',
        f"sep=;\naccount;papers\n{ANN};passport 7\n;\n",
        f"\n# seen in May\nTRC20 address, papers\n{ANN} , passport 7",
    ],
)
def test_list_parses_the_same_in_every_format(text: str) -> None:
    assert parse_approved(text, "list") == {parse(ANN): "passport 7"}


@pytest.mark.parametrize(("text", "number"), [(f"{ANN[:-1]},passport", 1), (f"{ANN},passport\nBob,passport", 2)])
def test_line_without_a_valid_account_is_reported_by_number(text: str, number: int) -> None:
    with pytest.raises(UsageError, match=f"line {number} of list"):
        parse_approved(text, "list")
