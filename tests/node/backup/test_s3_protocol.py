"""The S3 client against the failures, redirects and misleading responses of S3 and of proxies in front of it."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node.exits import CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.objectstore.backends import store_at
from node.objectstore.errors import DeleteRefusedError, ObjectNotFoundError
from node.objectstore.s3 import Bucket, BucketKeys
from node.objectstore.s3 import open_bucket as bucket_at
from node.objectstore.s3_address import parse_bucket_url
from tests.node.backup.fake_s3 import PAGE, PROXY_404, FakeS3, Reply, Request, error, etag, fake_s3
from tests.node.backup.servers import KEYS, bucket, socks_to
from tests.node.command_line import Typed
from tests.node.tor.certificates import server_context

pytestmark = pytest.mark.component

CALLS: dict[str, Callable[[Bucket], object]] = {
    "put": lambda store: store.put("name", b"data"),
    "get": lambda store: store.get("name"),
    "list": lambda store: store.names(""),
    "remove": lambda store: store.remove("name"),
}
AWS, AWS_EU = "s3.amazonaws.com", "s3.eu-west-1.amazonaws.com"
HOSTS = (AWS, AWS_EU, f"bucket.{AWS}", f"bucket.{AWS_EU}", "storage.example", "bucket.storage.example")
Remote = tuple[FakeS3, Callable[..., Bucket], list[str]]


@pytest.fixture
def s3() -> Iterator[FakeS3]:
    with fake_s3() as fake:
        yield fake


@pytest.fixture
def store(s3: FakeS3) -> Iterator[Bucket]:
    with closing(bucket(s3.port, pauses_s=(0, 0))) as opened:
        yield opened


@pytest.fixture
def remote(monkeypatch: pytest.MonkeyPatch) -> Iterator[Remote]:
    """A fake TLS server behind a SOCKS proxy that routes every name to it, a bucket factory, and the names dialled."""
    with tempfile.TemporaryDirectory(prefix="sk") as folder:
        monkeypatch.setenv("SSL_CERT_FILE", f"{folder}/pem")
        tls = server_context(Path(folder, "pem"), *HOSTS)
        with fake_s3(tls) as fake, socks_to(fake.port, Path(folder)) as (socks, asked):
            yield fake, lambda url, **options: Bucket(url, KEYS, socks, (0,), **options), asked


def listing(inner: str) -> Reply:
    return Reply(200, f"<ListBucketResult>{inner}</ListBucketResult>".encode())


def test_upload_sends_object_lock_checksum_in_a_single_request(s3: FakeS3, store: Bucket) -> None:
    s3.requires_checksum = True
    store.put("name", b"data")
    assert (s3.objects, len(s3.requests)) == ({"name": b"data"}, 1)


@pytest.mark.parametrize(
    "reply",
    [
        error(400, "RequestTimeout"),
        error(400, "BadDigest"),
        error(409, "OperationAborted"),
        error(503, "SlowDown"),
        error(200, "InternalError"),
        Reply(200, b"\n  " + error(200, "InternalError").body),
        Reply(200, error(200, "InternalError").body[:-9]),
        Reply(429),
        Reply(502, b"<html>Bad Gateway</html>"),
        Reply(202),
        PAGE,
        Reply(200, b"Back soon", {"content-type": "text/html", "etag": '"5f3a-9"'}),
        PROXY_404,
        Reply(404),
        Reply(200, b"da", {"content-length": "4"}),
        Reply(200, b"da", {"content-length": ""}),
    ],
)
def test_transient_or_foreign_response_is_retried_and_never_accepted(reply: Reply, s3: FakeS3, store: Bucket) -> None:
    for call, expected in zip(CALLS.values(), (None, b"data", {"name": 4}, None), strict=True):
        s3.script = [reply] * 3
        with pytest.raises(UnavailableError, match="failed 3 times"):
            call(store)
        s3.script = [reply] * 2
        assert call(store) == expected
    assert s3.objects == {}


def test_retry_after_is_honoured_up_to_a_limit(s3: FakeS3, store: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    pauses = list[float]()
    monkeypatch.setattr("node.objectstore.s3.time.sleep", pauses.append)
    s3.script = [Reply(429, b"", {"retry-after": "7"}), Reply(503, b"", {"retry-after": "86400"})]
    store.put("name", b"data")
    assert pauses == [7, 30]


@pytest.mark.parametrize("headers", [{}, etag(b"other")])
def test_upload_without_matching_etag_is_read_back(headers: dict[str, str], s3: FakeS3, store: Bucket) -> None:
    s3.intercept = lambda request: Reply(200, b"", headers) if request.method == "PUT" else None
    for s3.objects in ({}, {"name": b"older"}):
        with pytest.raises(UnavailableError, match="an upload that it has not stored"):
            store.put("name", b"data")
    s3.objects = {"name": b"data"}
    store.put("name", b"data")


def test_an_upload_with_kms_encryption_is_not_read_back(s3: FakeS3, store: Bucket) -> None:
    s3.script = [Reply(200, b"", {**etag(b"ciphertext"), "x-amz-server-side-encryption": "aws:kms"})]
    store.put("name", b"data")
    assert len(s3.requests) == 1


@pytest.mark.parametrize("data", [PAGE.body, error(404, "NoSuchKey").body, b""])
def test_an_object_that_looks_like_a_page_or_an_error_is_returned(data: bytes, store: Bucket) -> None:
    store.put("name", data)
    assert store.get("name") == data


@pytest.mark.parametrize(
    ("call", "reply", "kind", "cause"),
    [
        ("get", error(404, "NoSuchKey"), ObjectNotFoundError, "name"),
        ("put", error(404, "NoSuchKey"), UnavailableError, "refuses a request"),
        ("get", error(404, "NoSuchBucket"), UsageError, "no such bucket"),
        ("remove", error(404, "NoSuchBucket"), UsageError, "no such bucket"),
        ("put", error(403, "RequestTimeTooSkewed"), UnavailableError, "clock differs"),
        (
            "remove",
            error(403, "RequestTimeTooSkewed", {"date": "Mon, 01 Jan 2001 00:00:00 GMT"}),
            UnavailableError,
            r"clock is \d+ minutes ahead",
        ),
        ("get", error(403, "InvalidObjectState"), UnavailableError, "archive storage class"),
        (
            "get",
            error(403, "AccessDenied", Message="download bandwidth cap exceeded"),
            UnavailableError,
            "raise the cap",
        ),
        ("get", error(403, "AllAccessDisabled"), UnavailableError, "contact your provider"),
        ("list", error(403, "AccessDenied"), UsageError, "permission to list the bucket"),
        (
            "put",
            error(403, "AccessDenied", Message="no\x9b[2J\nway"),
            UsageError,
            r"write name \(AccessDenied: no\[2J way",
        ),
        ("get", Reply(403, b"<html>Access from Tor is blocked</html>"), UnavailableError, "blocks Tor"),
        ("remove", error(403, "SignatureDoesNotMatch"), UsageError, "refuses these keys"),
        ("remove", error(400, "ExpiredToken"), UsageError, "session token"),
        ("remove", error(403, "AccessDenied"), DeleteRefusedError, "does not allow deleting name"),
        ("remove", error(405, "MethodNotAllowed"), DeleteRefusedError, "does not allow"),
        ("remove", error(400, "InvalidRequest", Message="Object is WORM protected"), DeleteRefusedError, "WORM"),
        ("remove", error(409, "ObjectLockedByBucketPolicy"), DeleteRefusedError, "does not allow"),
        ("put", error(507, "XMinioStorageFull"), UnavailableError, "is out of space"),
        ("put", error(403, "QuotaExceeded"), UnavailableError, "is out of space"),
        ("put", error(403, "SecondLevelDomainForbidden"), UsageError, "--addressing"),
        ("put", error(400, "AuthorizationHeaderMalformed"), UsageError, "--region"),
        ("put", error(501, "NotImplemented"), UnavailableError, "NotImplemented"),
    ],
)
def test_permanent_error_names_its_cause_and_is_not_retried(
    call: str, reply: Reply, kind: type[Exception], cause: str, s3: FakeS3, store: Bucket
) -> None:
    s3.script = [reply]
    with pytest.raises(kind, match=cause) as caught:
        CALLS[call](store)
    assert (caught.type, len(s3.requests)) == (kind, 1)


def test_a_listing_of_many_pages_with_foreign_keys_is_complete(s3: FakeS3, store: Bucket) -> None:
    expected = {f"a/{number}": 1 for number in range(10_500)} | {"a/bell\x07 +&.txt": 1}
    s3.objects = dict.fromkeys([*expected, "a/", "a/empty folder/", "ab"], b"1")
    assert store.names("a/") == expected
    assert store.names("a/1") == {"a/1": 1}


@pytest.mark.parametrize(
    "reply",
    [
        Reply(
            200, b"<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>a</Key><Size>1</Size></Contents>"
        ),
        listing("<IsTruncated>true</IsTruncated>"),
        listing("<IsTruncated>true</IsTruncated><NextContinuationToken>same</NextContinuationToken>"),
        listing("<Contents><Key>a</Key><Size>1</Size></Contents>"),
        listing("<IsTruncated>false</IsTruncated><KeyCount>2</KeyCount>"),
        listing("<IsTruncated>false</IsTruncated><Contents><Key>a</Key></Contents>"),
        Reply(200, b'<!DOCTYPE a [<!ENTITY f "false">]>' + listing("<IsTruncated>&f;</IsTruncated>").body),
        Reply(200, b'<?xml version="1.0" encoding="unknown"?><ListBucketResult/>'),
        Reply(200, b"<ListAllMyBucketsResult/>"),
        Reply(200),
    ],
)
def test_a_listing_that_may_be_incomplete_is_refused(reply: Reply, s3: FakeS3, store: Bucket) -> None:
    s3.intercept = lambda _request: reply
    with pytest.raises(UnavailableError, match="listing"):
        store.names("")


def test_objects_stored_below_a_prefix_with_a_double_slash_stay_reachable(s3: FakeS3) -> None:
    s3.objects = {"old//copies/name": b"data"}
    with closing(Bucket(f"{s3.url}/old//copies", KEYS, None)) as store:
        assert (store.names(""), store.get("name")) == ({"name": 4}, b"data")
    s3.script = [error(400, "XMinioInvalidObjectName")]
    with closing(Bucket(f"{s3.url}/new//copies", KEYS, None)) as store:
        store.put("name", b"data")
    assert "new/copies/name" in s3.objects


def test_session_token_is_signed_and_reloaded_on_expiry(s3: FakeS3, tmp_path: Path) -> None:
    s3.keys, file = KEYS._replace(token="first/+="), tmp_path / "keys"
    file.write_text("\n".join(s3.keys))
    with closing(bucket_at(s3.url, str(file), Path)) as store:
        store.put("name", b"data")
        s3.keys = BucketKeys(KEYS.access, "renewed", "second")
        with pytest.raises(UsageError, match="session token"):
            store.get("name")
        file.write_text("\n".join(s3.keys))
        assert store.get("name") == b"data"


@pytest.mark.parametrize(
    ("url", "region", "target"),
    [
        ("https://s3.amazonaws.com/b/p", "us-east-1", "https://s3.amazonaws.com/b/p"),
        ("https://s3-eu-west-1.amazonaws.com/b/p", "eu-west-1", None),
        ("https://s3.dualstack.eu-west-1.amazonaws.com/b/p", "eu-west-1", None),
        ("https://my.s3.b.s3.cn-north-1.amazonaws.com.cn/p", "cn-north-1", None),
        ("https://b.s3.us-west-004.backblazeb2.com/p", "us-west-004", None),
        ("https://s3.eu-central-2.wasabisys.com/b/p", "eu-central-2", None),
        ("https://s3.gra.io.cloud.ovh.net/b/p", "gra", None),
        ("https://b.fsn1.your-objectstorage.com/p", "fsn1", None),
        ("https://eu.s3.company.example/b/p", "us-east-1", None),
        ("HTTPS://Bücher.example:443/b/p/", "us-east-1", "https://xn--bcher-kva.example/b/p"),
        ("http://[::1]:9000/b/p", "us-east-1", None),
    ],
)
def test_the_region_and_the_bucket_are_found_in_a_url(url: str, region: str, target: str | None) -> None:
    address, prefix = parse_bucket_url(url)
    assert (address.region, prefix, address.url("p")) == (region, "p", target or url)


def test_a_wrong_region_is_corrected_once(s3: FakeS3, store: Bucket) -> None:
    s3.region = "garage"
    assert [call(store) for call in CALLS.values()] == [None, b"data", {"name": 4}, None]
    assert len(s3.requests) == len(CALLS) + 1


@pytest.mark.parametrize(
    ("reply", "host", "requests"),
    [
        (error(301, "PermanentRedirect", {"x-amz-bucket-region": "eu-west-1"}), AWS_EU, 3),
        (error(301, "PermanentRedirect", Endpoint=f"bucket.{AWS_EU}"), f"bucket.{AWS_EU}", 3),
        (error(400, "IllegalLocationConstraintException", {"x-amz-bucket-region": "eu-west-1"}), AWS_EU, 3),
        (error(307, "TemporaryRedirect", {"location": f"https://bucket.{AWS_EU}/name"}), f"bucket.{AWS_EU}", 4),
        (Reply(302, b"", {"location": f"https://{AWS_EU}/bucket/name"}), AWS_EU, 4),
    ],
)
def test_a_redirect_to_the_buckets_region_is_followed_through_tor(
    reply: Reply, host: str, requests: int, remote: Remote
) -> None:
    s3, open_bucket, dialled = remote
    s3.region, s3.intercept = "eu-west-1", lambda request: reply if request.headers["host"] == AWS else None
    with closing(open_bucket(f"https://{AWS}/bucket")) as store:
        store.put("name", b"data")
        assert store.get("name") == b"data"
    assert (dialled, len(s3.requests)) == ([AWS, host], requests)


@pytest.mark.parametrize(
    "location",
    [
        f"http://{AWS}/bucket/name",
        "https://storage.example/bucket/name",
        f"https://{AWS}.storage.example/bucket/name",
        f"https://{AWS}@storage.example/bucket/name",
        f"https://other.{AWS}/name",
        f"https://{AWS}/other/name",
        f"https://{AWS}:port/bucket/name",
        "https://localhost/bucket/name",
        "/maintenance.html",
    ],
)
def test_redirect_to_another_server_bucket_or_http_is_not_followed(location: str, remote: Remote) -> None:
    s3, open_bucket, dialled = remote
    s3.script = [Reply(307, b"", {"location": location})]
    with closing(open_bucket(f"https://{AWS}/bucket")) as store, pytest.raises(UnavailableError, match="redirects to"):
        store.put("name", b"data")
    assert (dialled, len(s3.requests)) == ([AWS], 1)


def test_redirect_loops_are_limited(s3: FakeS3, store: Bucket) -> None:
    def elsewhere(_request: Request) -> Reply:
        return error(301, "PermanentRedirect", {"x-amz-bucket-region": f"region-{len(s3.requests)}"})

    s3.intercept = elsewhere
    with pytest.raises(UnavailableError, match="redirects more than 5 times"):
        store.get("name")
    s3.intercept = lambda _request: Reply(307, b"", {"location": "/bucket/name"})
    with pytest.raises(CommandError, match="HTTP 307"):
        store.get("name")


def test_virtual_hosted_addressing_puts_the_bucket_in_the_host_name(remote: Remote) -> None:
    s3, open_bucket, dialled = remote
    with closing(open_bucket("https://storage.example/bucket/prefix", addressing="virtual")) as store:
        store.put("name", b"data")
        assert store.names("") == {"name": 4}
    assert (dialled, s3.requests[0].target) == (["bucket.storage.example"], "/prefix/name")
    with pytest.raises(UsageError, match="use path addressing"):
        open_bucket("http://127.0.0.1/bucket", addressing="virtual")
    with pytest.raises(UsageError, match="write https://HOST/BUCKET"):
        store_at("s3://bucket", "", Path)


def test_versioning_is_detected_without_permission_to_query_it(s3: FakeS3) -> None:
    s3.intercept = lambda request: error(403, "AccessDenied") if "versioning" in request.target else None
    for s3.versioning in ("", "Enabled", "Suspended"):
        with closing(bucket(s3.port)) as store:
            store.put("name", b"data")
            store.remove("name")
            assert len(store.warnings()) == bool(s3.versioning)


def test_backup_signs_for_the_configured_region_and_warns_of_versioning(
    recorded: str, typed: Typed, home: Path, s3: FakeS3, tmp_path: Path
) -> None:
    (tmp_path / "keys").write_text("\n".join(KEYS))
    s3.region, s3.versioning = "Europe", "Enabled"
    Home(home).write_settings(
        {"backup_to": s3.url, "backup_keys_file": str(tmp_path / "keys"), "backup_region": "Europe"}
    )
    code, _, warned = typed("backup")
    assert (code, "has versioning enabled" in warned) == (0, True)
    assert all("/Europe/s3/" in request.headers["authorization"] for request in s3.requests)
    s3.region, s3.requests = "other", []
    assert typed("backup", "--region", "other")[0] == 0
    assert all("/other/s3/" in request.headers["authorization"] for request in s3.requests)
