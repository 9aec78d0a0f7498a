"""`unpack_flat` agrees with `unpack` on valid and damaged records."""

import random
from dataclasses import make_dataclass

import pytest

from consensus import flat_records
from consensus.encoding import MalformedError
from consensus.flat_records import unpack_flat
from consensus.records import pack, unpack
from consensus.replicas.deposits import REPLICA_BYTES_MAX, Deposit, Receipt

A, B, C = random.Random(1).randbytes(32), b"\n" * 32, b"\x58\x20" * 16
EDGES = [0, 23, 24, 255, 256, 65_535, 65_536, (1 << 32) - 1, 1 << 32, (1 << 64) - 1]


def outcome(read, kind, data):
    try:
        return read(kind, data)
    except MalformedError as error:
        return str(error)


@pytest.mark.parametrize("number", EDGES)
def test_valid_records_do_not_need_the_general_decoder(number, monkeypatch):
    monkeypatch.delattr(flat_records, "unpack")
    for record in Receipt(A, B, 2, C, 1, B, A, number, 7), Deposit(A, B, REPLICA_BYTES_MAX, C, number, A, (C, B, A)):
        assert unpack_flat(type(record), pack(record)) == record


@pytest.mark.parametrize(
    "record",
    [
        Receipt(A, B, 2, C, 1, B, A, 24, 1 << 32),
        Deposit(A, B, REPLICA_BYTES_MAX, C, 256, A, (C, B, A)),
        Deposit(A, B, 1, C, 65_536, A, (C, B, A)),
        Deposit(A, B, 1, C, 0, A, (C, B)),
    ],
)
def test_damaged_records_have_the_same_result_or_error(record):
    data, kind = pack(record), type(record)
    for at in range(len(data) + 1):
        replacements = [b"", b"\0", b"\3", b"\n", b"\x17", b"\x18\1", b"\xf5"]
        for changed in (data[:at], *(data[:at] + new + data[at + 1 :] for new in replacements)):
            assert outcome(unpack_flat, kind, changed) == outcome(unpack, kind, changed)


def test_record_with_text_is_not_flat():
    named = make_dataclass("Named", [("name", str)], namespace={"VERSION": 1})
    with pytest.raises(TypeError, match="not a field of a flat record"):
        unpack_flat(named, pack(named("Ann")))
