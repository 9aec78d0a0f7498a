"""Gives sound and altered bundles to both the page's verifier and the node's."""

import json
import random
import re
import subprocess
from base64 import b64encode
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from blake3 import blake3

from consensus.encoding import MalformedError, Value, encode
from node.exits import CheckFailedError
from node.home.data_directory import Home
from node.network_spec.membership import load
from node.sessions.export.verification import VerificationResult, verify_session_or_bundle
from node.sessions.local import LocalSessions
from node.sharing.policies.policy import describe_policy
from node.wallet.handover import open_with_passphrase
from pipeline.excerpts.container import read_excerpt
from pipeline.excerpts.content import open_excerpt
from pipeline.proofs.packaging import unpack_bundle
from pipeline.stream import Stream
from tests.page.build import NODE, PAGE, ROOT
from tests.pipeline import excerpts
from tests.pipeline.sessions import small

SOUND = small()


def call_page(name: str, questions: Iterable[Sequence[bytes]]) -> list[Any]:
    """Call a function of the committed page's script with each argument list, and return the results."""
    return call_script([(name, *given) for given in questions])


def call_script(calls: Iterable[Sequence[Any]], page: Path = PAGE) -> list[Any]:
    """Make calls, each a function's name and its arguments, in one process."""
    lines = "\n".join([json.dumps([name, *(b64encode(one).decode() for one in given)]) for name, *given in calls])
    command = [NODE, ROOT / "tests" / "page" / "check.mjs", page]
    done = subprocess.run(command, input=lines, check=True, capture_output=True, text=True)
    results = [json.loads(line) for line in done.stdout.split("\n")[:-1]]
    verdicts = [result for result in results if isinstance(result, dict) and "not_proven" in result]
    statements = {
        text for verdict in verdicts for key in ("proven", "not_proven", "notes") for text in verdict.get(key, ())
    }
    texts = (PAGE.parent / "texts.mjs").read_text()
    for statement in statements:
        key = re.sub(r"[0-9a-f]{64}|\d+", "#", statement)
        assert texts.count(f'"{key}": {{') == 1, f"STATEMENTS has no translation of: {key}"
    return results


def as_on_page(result: VerificationResult) -> dict[str, Any]:
    """Return the fields of `verify --json` and the policy, of which the page's `verify` must return a subset."""
    policy = None if result.verdict.policy is None else [*describe_policy(result.verdict.policy)]
    fields = json.loads(json.dumps({**result.to_json(), "policy": policy}, default=bytes.hex))
    for fault in fields["faults"]:  # the exception text depends on the library
        fault["reason"] = re.sub("(are not valid RLP|lead to a receipt): .+", r"\1", fault["reason"])
    return fields


def verify_with_both(bundles: Sequence[bytes], home: Home, network: Path | None = None) -> Iterator[dict[str, Any]]:
    """Verify each bundle with the page and with the CLI, assert that they agree, and yield the result."""
    terms = None if network is None else load(network)[1]
    more = [] if network is None else [network.read_bytes()]
    answers = call_page("verify", [(bundle, *more) for bundle in bundles])
    for number, (bundle, verdict) in enumerate(zip(bundles, answers, strict=True)):
        result = verify_session_or_bundle(unpack_bundle(memoryview(bundle)), LocalSessions.of(home), network=terms)
        expected = as_on_page(result)
        assert verdict == {name: expected[name] for name in verdict}, f"bundle {number}"
        yield verdict


def excerpt_verdict(file: bytes) -> dict[str, Any]:
    """Return what the page's `verifyExcerpt` must return."""
    unpacked = unpack_bundle(memoryview(file))
    if unpacked.problem:
        return {"wrong": unpacked.problem}
    try:
        sealed = read_excerpt(unpacked.data)
        handover = sealed.records.handover if sealed.records.valid else None
        excerpt = open_excerpt(sealed, open_with_passphrase(handover, excerpts.PHRASE) if handover else b"")
    except CheckFailedError:
        return {"wrong": "the passphrase is wrong"}
    except MalformedError as error:
        return {"wrong": str(error)}
    streams = {
        stream.name.lower(): {
            "spans": [list(span) for span in excerpt.spans(stream)],
            "digest": blake3(b"".join(excerpt.parts(stream))).hexdigest(),
        }
        for stream in Stream
    }
    signer = excerpt.opening.identity.hex()
    return {"signer": signer, "length_ms": excerpt.length_ms, "streams": streams, "not_proven": [*excerpt.not_proven]}


def changed_field(record: Any, rng: random.Random) -> bytes:
    """Change one field of a record, at any depth, and return the encoded record."""
    at = record
    while True:
        key = rng.choice(list(at) if isinstance(at, dict) else range(len(at)))
        if not isinstance(at[key], (dict, list)) or not at[key] or rng.random() < 0.1:
            break
        at = at[key]
    at[key] = mutate_value(at[key], rng)
    return encode(record)


def mutate_value(value: Value, rng: random.Random) -> Value:
    strange: list[Value] = [None, True, -1, 2**64 - 1, "ä\x7f\u2028", b"", b"x" * 32, [], {}, {1: 2}, 0, 1, 2]
    match value:
        case int() if rng.random() < 0.7:
            return max(0, value + rng.choice([-1, 1, 2**53]))
        case bytes() if value and rng.random() < 0.7:
            index = rng.randrange(len(value))
            return value[:index] + bytes([value[index] ^ 1]) + value[index + 1 :]
        case _:
            return rng.choice(strange)
