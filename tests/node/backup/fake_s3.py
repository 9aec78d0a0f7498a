"""An S3 server in memory that can misbehave on request. botocore checks every signature.

Source: Amazon S3 API Reference (PutObject, GetObject, DeleteObject, ListObjectsV2, GetBucketVersioning,
ListObjectVersions, "Error responses"), and "Deleting objects from versioning-suspended buckets".
"""

import re
import ssl
import threading
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from hashlib import md5, sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qsl, quote_plus, unquote, urlsplit
from xml.sax.saxutils import escape

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from node.objectstore.s3 import BucketKeys
from tests.node.backup.servers import KEYS

NAMESPACE = 'xmlns="http://s3.amazonaws.com/doc/2006-03-01/"'
_AUTHORIZATION = re.compile(
    r"AWS4-HMAC-SHA256 Credential=(.+)/\d{8}/(.+)/s3/aws4_request, SignedHeaders=(.+), Signature=(.+)"
)


class Request(NamedTuple):
    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes

    @property
    def key(self) -> str:
        path = unquote(urlsplit(self.target).path)
        is_virtual = self.headers["host"].startswith("bucket.")
        return path[1:] if is_virtual else path[1:].partition("/")[2]


class Reply(NamedTuple):
    status: int = 200
    body: bytes = b""
    headers: Mapping[str, str] = {}
    """A content-length here replaces the true one, and an empty one leaves the header out; both end the connection."""


PAGE = Reply(200, b"<!DOCTYPE html>\n<html><body>Back soon</body></html>", {"content-type": "text/html"})
PROXY_404 = Reply(404, b"404 page not found\n", {"content-type": "text/plain"})


def error(status: int, code: str, headers: Mapping[str, str] | None = None, **elements: str) -> Reply:
    inner = "".join(f"<{name}>{escape(text)}</{name}>" for name, text in {"Code": code, **elements}.items())
    return Reply(status, f'<?xml version="1.0" encoding="UTF-8"?>\n<Error>{inner}</Error>'.encode(), headers or {})


def etag(data: bytes) -> dict[str, str]:
    return {"etag": f'"{md5(data).hexdigest()}"'}


@dataclass
class FakeS3:
    """One bucket named "bucket". A request gets the next of `script`, else what `intercept` returns, else S3's
    response.
    """

    port: int = 0
    keys: BucketKeys = KEYS
    region: str = "us-east-1"
    versioning: str = ""
    """Empty, "Enabled" or "Suspended". Uploads get a version ID regardless, as at Cloudflare R2."""
    versioned: set[str] = field(default_factory=set)
    """The keys whose current object was stored while versioning was enabled."""
    noncurrent: set[str] = field(default_factory=set)
    requires_checksum: bool = False
    page_size: int = 1000
    objects: dict[str, bytes] = field(default_factory=dict)
    requests: list[Request] = field(default_factory=list)
    script: list[Reply] = field(default_factory=list)
    intercept: Callable[[Request], Reply | None] = lambda _request: None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/bucket"

    def respond(self, request: Request) -> Reply:
        self.requests.append(request)
        if self.script:
            return self.script.pop(0)
        return self.intercept(request) or self._authenticate(request) or self._serve(request)

    def _authenticate(self, request: Request) -> Reply | None:
        match = _AUTHORIZATION.fullmatch(request.headers["authorization"])
        assert match
        access, region, names, signature = match.groups()
        if access != self.keys.access:
            return error(403, "InvalidAccessKeyId")
        if request.headers.get("x-amz-security-token", "") != self.keys.token:
            return error(400, "ExpiredToken", Message="The provided token has expired.")
        if region != self.region:
            return error(400, "AuthorizationHeaderMalformed", Region=self.region)
        if any(name.startswith("x-amz-") and name not in names.split(";") for name in request.headers):
            return error(403, "AccessDenied", Message="There were headers present in the request which were not signed")
        signed = {name: request.headers[name] for name in names.split(";")}
        theirs = AWSRequest(request.method, f"http://{request.headers['host']}{request.target}", signed, request.body)
        theirs.context["timestamp"] = request.headers["x-amz-date"]
        signer = S3SigV4Auth(Credentials(access, self.keys.secret), "s3", region)
        if signer.signature(signer.string_to_sign(theirs, signer.canonical_request(theirs)), theirs) != signature:
            return error(403, "SignatureDoesNotMatch")
        if request.headers["x-amz-content-sha256"] != sha256(request.body).hexdigest():
            return error(400, "XAmzContentSHA256Mismatch")
        return None

    def _serve(self, request: Request) -> Reply:
        key, query = request.key, dict(parse_qsl(urlsplit(request.target).query, keep_blank_values=True))
        if "versioning" in query:
            status = f"<Status>{self.versioning}</Status>" if self.versioning else ""
            return Reply(200, f"<VersioningConfiguration {NAMESPACE}>{status}</VersioningConfiguration>".encode())
        if "versions" in query:
            return self._versions(query)
        if not key:
            return self.listing(query)
        if request.method == "PUT":
            checksum = request.headers.get("content-md5")
            if checksum is None and self.requires_checksum:
                return error(400, "InvalidRequest", Message="Content-MD5 is required with Object Lock parameters")
            if checksum not in {None, b64encode(md5(request.body).digest()).decode()}:
                return error(400, "BadDigest")
            self._supersede(key)
            self.objects[key] = request.body
            if self.versioning == "Enabled":
                self.versioned.add(key)
            return Reply(200, b"", etag(request.body) | {"x-amz-version-id": "3HL4kqtJ"})
        if request.method == "DELETE":
            self._supersede(key)
            self.objects.pop(key, None)
            return Reply(204, b"", {"x-amz-delete-marker": "true"} if self.versioning else {})
        return (
            Reply(200, self.objects[key], etag(self.objects[key])) if key in self.objects else error(404, "NoSuchKey")
        )

    def _supersede(self, key: str) -> None:
        if key in self.versioned or (key in self.objects and self.versioning == "Enabled"):
            self.noncurrent.add(key)
        self.versioned.discard(key)

    def _versions(self, query: Mapping[str, str]) -> Reply:
        every = sorted({*self.objects, *self.noncurrent})
        keys = [key for key in every if key.startswith(query["prefix"]) and key > query.get("key-marker", "")]
        page = keys[: self.page_size]
        parts = [f"<EncodingType>url</EncodingType><IsTruncated>{str(page != keys).lower()}</IsTruncated>"]
        parts += [f"<NextKeyMarker>{quote_plus(page[-1])}</NextKeyMarker>"] if page != keys else []
        for key in page:
            kind = "Version" if key in self.objects else "DeleteMarker"
            parts.append(f"<{kind}><Key>{quote_plus(key)}</Key><IsLatest>true</IsLatest></{kind}>")
            if key in self.noncurrent:
                parts.append(f"<Version><Key>{quote_plus(key)}</Key><IsLatest>false</IsLatest></Version>")
        return Reply(200, f"<ListVersionsResult {NAMESPACE}>{''.join(parts)}</ListVersionsResult>".encode())

    def listing(self, query: Mapping[str, str]) -> Reply:
        after = bytes.fromhex(query.get("continuation-token", "").removeprefix("1/+=")).decode()
        keys = sorted(key for key in self.objects if key.startswith(query.get("prefix", "")) and key > after)
        page, is_encoded = keys[: self.page_size], query.get("encoding-type") == "url"
        parts = [f"<KeyCount>{len(page)}</KeyCount><IsTruncated>{str(page != keys).lower()}</IsTruncated>"]
        parts += ["<EncodingType>url</EncodingType>"] if is_encoded else []
        parts += (
            [f"<NextContinuationToken>1/+={page[-1].encode().hex()}</NextContinuationToken>"] if page != keys else []
        )
        for key in page:
            name = quote_plus(key, safe="/") if is_encoded else escape(key)
            parts.append(f"<Contents><Key>{name}</Key><Size>{len(self.objects[key])}</Size></Contents>")
        return Reply(200, f"<ListBucketResult {NAMESPACE}>{''.join(parts)}</ListBucketResult>".encode())


@contextmanager
def fake_s3(tls: ssl.SSLContext | None = None) -> Iterator[FakeS3]:
    """Serve an empty bucket on loopback for as long as the block runs."""
    fake = FakeS3()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def serve(self) -> None:
            headers = {name.lower(): value for name, value in self.headers.items()}
            body = self.rfile.read(int(headers.get("content-length", 0)))
            reply = fake.respond(Request(self.command, self.path, headers, body))
            self.close_connection = "content-length" in reply.headers
            self.send_response_only(reply.status)
            for name, value in {"content-length": str(len(reply.body)), **reply.headers}.items():
                if value:
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(reply.body)

        do_GET = do_PUT = do_DELETE = do_POST = serve

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads, fake.port = True, server.server_port
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        try:
            yield fake
        finally:
            server.shutdown()
