"""Contract calls are encoded, or refused, exactly as by eth_abi."""

import eth_abi
import pytest
from eth_abi.exceptions import EncodingError

from node.ethereum.abi import encode

WORD, ACCOUNT = bytes(range(32)), bytes(range(20))
ITEMS = [0, 255, 256, -1, 2**256 - 1, 2**256, True, False, b"", WORD, ACCOUNT, (7, ACCOUNT, True), (7, [1]), (7,)]
VALUES = [*ITEMS, [], *([item, item] for item in ITEMS), *([[item], [], [item, item]] for item in ITEMS)]


@pytest.mark.parametrize(
    "base", ["uint8", "uint256", "bool", "address", "bytes32", "bytes", "(uint32,address,bool)", "(uint8,uint8[])"]
)
def test_encoding_matches_the_library(base):
    for suffix in ("", "[]", "[][]", "[2]"):
        for value in VALUES:
            types, values = ["bytes32[]", base + suffix, "uint8[]", "bool"], [[WORD], value, [1, 2], True]
            try:
                expected = eth_abi.encode(types, values)
            except EncodingError:
                with pytest.raises(EncodingError):
                    encode(types, values)
            else:
                assert encode(types, values) == expected
