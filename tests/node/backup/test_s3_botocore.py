"""Our signer, parsers, retry rules and AWS endpoints against botocore's.

Only botocore's pure parts are used: no session and no client, so it looks for no credentials and opens no connection.
"""

from datetime import UTC, datetime
from functools import cache
from typing import Any

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.endpoint_provider import EndpointProvider
from botocore.handlers import _looks_like_special_case_error, decode_list_object_v2
from botocore.loaders import Loader
from botocore.model import ServiceModel
from botocore.parsers import RestXMLParser
from botocore.retries.standard import TransientRetryableChecker
from botocore.utils import percent_encode
from hypothesis import given
from hypothesis import strategies as st

from node.objectstore.s3 import BucketKeys
from node.objectstore.s3_address import BucketAddress, parse_bucket_url
from node.objectstore.s3_responses import BadResponseError, failure_of, parse_listing
from node.objectstore.s3_signing import query_string, sign
from node.tor.http import HttpResponse
from tests.node.backup.fake_s3 import FakeS3, Reply, error

pytestmark = pytest.mark.component
TEXT = st.text(st.characters(codec="utf-8"), min_size=1, max_size=12)
LOADER = Loader([Loader.BUILTIN_DATA_PATH], include_default_search_paths=False)


@cache
def listing_shape() -> Any:
    return ServiceModel(LOADER.load_service_model("s3", "service-2")).operation_model("ListObjectsV2").output_shape


def parse_with_both(reply: Reply) -> tuple[HttpResponse, dict[str, Any]]:
    """Return a reply as our client receives it, and as botocore parses it."""
    raw = {"status_code": reply.status, "headers": dict(reply.headers), "body": reply.body}
    return HttpResponse(reply.status, reply.headers, reply.body), RestXMLParser().parse(raw, listing_shape())


@given(
    key=TEXT,
    secret=TEXT,
    token=st.sampled_from(["", "IQoJ//+w=="]),
    query=st.dictionaries(st.sampled_from(["prefix", "list-type", "continuation-token", "versioning"]), TEXT),
    body=st.binary(),
    endpoint=st.sampled_from([("a.example", None, False), ("a.example", 9000, True), ("::1", 443, False)]),
)
def test_signatures_equal_botocores(
    key: str, secret: str, token: str, query: dict[str, str], body: bytes, endpoint: tuple[str, int | None, bool]
) -> None:
    address = BucketAddress("https", endpoint[0], endpoint[1], "bucket", "eu-west-1", endpoint[2])
    assert address.url(key).endswith(f"/{percent_encode(key, safe='/~')}")
    url, headers = f"{address.url(key)}?{query_string(query)}", {"content-md5": "1B2M2Y8AsgTpgAmY7PhCfg=="}
    request = AWSRequest("PUT", address.url(key), headers, body, query)
    request.context["timestamp"] = "20261225T010203Z"
    signer = S3SigV4Auth(Credentials("ACCESS", secret, token or None), "s3", address.region)
    signer._modify_request_before_signing(request)
    signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
    signer._inject_signature_to_request(request, signature)
    now = datetime(2026, 12, 25, 1, 2, 3, tzinfo=UTC)
    ours = sign("PUT", url, headers, body, BucketKeys("ACCESS", secret, token), address.region, now)
    assert ours["authorization"] == request.headers["authorization"]


@given(objects=st.dictionaries(TEXT, st.binary(max_size=3), max_size=6))
def test_listings_parse_as_in_botocore(objects: dict[str, bytes]) -> None:
    ours, theirs = parse_with_both(FakeS3(objects=objects, page_size=4).listing({"encoding-type": "url"}))
    decode_list_object_v2(theirs, {"encoding_type_auto_set": True})
    expected = {entry["Key"]: entry["Size"] for entry in theirs.get("Contents", [])}
    assert expected.keys() == set(sorted(objects)[:4])
    assert parse_listing(ours) == (expected, theirs.get("NextContinuationToken"))


def test_a_listing_cut_at_any_byte_is_refused_as_in_botocore() -> None:
    whole = FakeS3(objects={"a": b"1", "b": b"22"}).listing({}).body
    for length in range(1, len(whole)):
        assert _looks_like_special_case_error(200, whole[:length])
        with pytest.raises(BadResponseError):
            parse_listing(HttpResponse(200, {}, whole[:length]))


def test_errors_parse_and_are_retried_as_in_botocore() -> None:
    replies = [error(400, code, Message="a & b") for code in TransientRetryableChecker._TRANSIENT_ERROR_CODES]
    replies += [error(status, "Unknown", Message="<x>") for status in TransientRetryableChecker._TRANSIENT_STATUS_CODES]
    replies += [error(400, code, Message="m") for code in ("SlowDown", "Throttling", "RequestLimitExceeded")]
    for ours, theirs in map(parse_with_both, replies):
        failure = failure_of(ours, is_object=False)
        assert failure is not None
        assert (failure.code, failure.message, failure.is_transient) == (*theirs["Error"].values(), True)


@pytest.mark.parametrize("region", ["eu-central-1", "ap-southeast-4", "us-gov-west-1"])
@pytest.mark.parametrize("options", [{}, {"UseDualStack": True}, {"UseFIPS": True, "UseDualStack": True}])
def test_aws_endpoints_and_regions_equal_botocores(region: str, options: dict[str, bool]) -> None:
    rules = EndpointProvider(LOADER.load_service_model("s3", "endpoint-rule-set-1"), LOADER.load_data("partitions"))
    for is_path in (True, False):
        first, second = (
            rules.resolve_endpoint(Bucket="bucket", Region=name, ForcePathStyle=is_path, **options).url
            for name in ("us-west-2", region)
        )
        address, prefix = parse_bucket_url(first)
        assert (address.bucket, address.region, prefix) == ("bucket", "us-west-2", "")
        assert address.in_region(region).url("key") == f"{second}/key"
