"""Parsing of S3 responses. A status alone proves nothing: S3 sends errors with status 200, and proxies send pages.

Source: Amazon S3 API Reference, "Error responses", "ListObjectsV2" and "ListObjectVersions"; botocore's standard retry
mode.
"""

import re
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from hashlib import md5
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import unquote_plus
from xml.etree import ElementTree as ET

from consensus.errors import LucidError
from node.exits import UnavailableError, UsageError
from node.objectstore.errors import DeleteRefusedError, ObjectNotFoundError
from node.objectstore.s3_address import REGION_NAME
from node.tor.http import BLOCKS_TOR, HttpResponse

_TRANSIENT: Final = {
    *("InternalError", "ServiceUnavailable", "OperationAborted", "ConditionalRequestConflict"),
    *("RequestTimeout", "RequestTimeoutException", "PriorRequestNotComplete"),
    *("BadDigest", "IncompleteBody", "XAmzContentSHA256Mismatch"),  # the upload was damaged in transit
}
_THROTTLED: Final = re.compile(r"Throttl|SlowDown|TooManyRequests|(?:Request|Bandwidth)LimitExceeded")
_FULL: Final = re.compile(r"StorageFull|QuotaExceeded|InsufficientStorage|(?i:storage.?cap.?exceeded)")
_CAPPED: Final = re.compile(r"(?i)cap.?exceeded")
_LOCKED: Final = re.compile(r"(?i)object.?lock|\bWORM\b|retention|legal.?hold|immutab")
_BAD_KEYS: Final = {"InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidSecurity", "InvalidAccessKey"}
EXPIRED_TOKEN: Final = frozenset({"ExpiredToken", "InvalidToken", "TokenRefreshRequired", "InvalidTokenId"})
_VIRTUAL_ONLY: Final = {"SecondLevelDomainForbidden", "PathStyleDomainForbidden", "VirtualHostDomainRequired"}
_WRONG_REGION: Final = {
    "AuthorizationHeaderMalformed",
    "IllegalLocationConstraintException",
    "InvalidRegion",
    "PermanentRedirect",
}
_KEYS_FILE: Final = "the keys file (--keys-file, backup.keys_file or store.chunks_keys_file)"
_PAGE: Final = re.compile(rb"(?i)(?:\xef\xbb\xbf)?\s*(?:<\?xml[^>]*>\s*)?<(?:!doctype|html|head|body|error[\s>])")
_MESSAGE_LENGTH: Final = 200


class BadResponseError(LucidError):
    """A response is not what S3 sends for that request; another attempt may get a proper one."""


class InvalidRequestError(UnavailableError):
    """The server rejects the request itself (HTTP 400), for a reason that has no specific remedy."""


class S3Failure(NamedTuple):
    """An unsuccessful response; `code` is empty if it has no S3 error document."""

    status: int
    code: str
    message: str
    region: str
    """The bucket's region, where the server names it."""
    endpoint: str

    def __str__(self) -> str:
        return f"{self.code}: {self.message}" if self.code and self.message else self.code or f"HTTP {self.status}"

    @property
    def is_transient(self) -> bool:
        """Whether the same request may succeed a moment later."""
        if self.is_full or _LOCKED.search(self.code):
            return False
        if self.code in _TRANSIENT or _THROTTLED.search(self.code):
            return True
        if self.status == HTTPStatus.NOT_FOUND:
            return not self.code  # a reverse proxy answers so while its backend restarts
        if self.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            return self.status != HTTPStatus.NOT_IMPLEMENTED
        return self.status < HTTPStatus.MULTIPLE_CHOICES or self.status in {408, 409, 429}

    @property
    def is_full(self) -> bool:
        """Whether the bucket or the account is out of space."""
        return self.status == HTTPStatus.INSUFFICIENT_STORAGE or bool(_FULL.search(f"{self.code} {self.message}"))


class ListPage(NamedTuple):
    """One page of a listing: keys with their sizes, and the token for the next page unless this is the last."""

    objects: dict[str, int]
    token: str | None


class VersionPage(NamedTuple):
    """One page of versions: the keys with a noncurrent one, and the query for the next page unless this is the last."""

    keys: set[str]
    following: dict[str, str] | None


def failure_of(response: HttpResponse, *, is_object: bool) -> S3Failure | None:
    """Return the failure in a response, or None for a success. `is_object` is whether the body is a stored object."""
    is_ok = HTTPStatus.OK <= response.status < HTTPStatus.MULTIPLE_CHOICES
    if is_ok and (not _PAGE.match(response.body) or (is_object and has_etag_of(response, response.body))):
        return None
    root = _document(response.body)
    if root is None or root.tag != "Error":
        if is_ok:
            return None
        root = ET.Element("Error")
    regions = (response.headers.get("x-amz-bucket-region", ""), root.findtext("Region", ""))
    region = next(filter(REGION_NAME.fullmatch, regions), "")
    code, message = (printable(root.findtext(name, "")) for name in ("Code", "Message"))
    return S3Failure(response.status, code, message, region, root.findtext("Endpoint", ""))


def final_error(failure: S3Failure, response: HttpResponse, title: str, method: str, name: str) -> Exception:
    """Return the exception for a failure that retrying does not fix, with its cause and remedy."""
    code = failure.code
    if response.is_blocked and not code:
        return UnavailableError(f"{title} {BLOCKS_TOR}: check the URL, or use another provider")
    if code == "NoSuchKey" and name and method != "PUT":
        return ObjectNotFoundError(name)
    if code == "NoSuchBucket":
        return UsageError(f"{title}: there is no such bucket; check its name, or create it first")
    if failure.is_full:
        return UnavailableError(f"{title} is out of space ({failure}): free some space there")
    if _CAPPED.search(str(failure)):
        return UnavailableError(f"{title} has reached a cap of its account ({failure}): raise the cap, or wait a day")
    if code == "RequestTimeTooSkewed":
        return UnavailableError(
            f"{title} refuses requests because {_skew(response)} ({code}): set this machine's clock"
        )
    if code in EXPIRED_TOKEN:
        return UsageError(f"{title} refuses the session token ({failure}): put new credentials in {_KEYS_FILE}")
    if code in _BAD_KEYS:
        return UsageError(f"{title} refuses these keys ({code}): check {_KEYS_FILE}")
    if code in _VIRTUAL_ONLY:
        return UsageError(
            f'{title} requires virtual-hosted addressing ({code}): set {_option("addressing")} to "virtual"'
        )
    if code in _WRONG_REGION:
        return UsageError(f"{title} is in another region ({failure}): check the URL, and {_option('region')}")
    if code == "InvalidObjectState":
        return UnavailableError(
            f"{name} at {title} is in an archive storage class ({code}): restore it with your provider's tools, "
            "and exclude this prefix from archiving"
        )
    if code in {"AllAccessDisabled", "AccountProblem", "NotSignedUp"}:
        return UnavailableError(f"the account of {title} is disabled ({failure}): contact your provider")
    return _error_by_status(failure, title, method, name)


def _error_by_status(failure: S3Failure, title: str, method: str, name: str) -> Exception:
    status = failure.status
    is_denied = status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}
    if method == "DELETE" and (is_denied or status == HTTPStatus.METHOD_NOT_ALLOWED or _LOCKED.search(str(failure))):
        return DeleteRefusedError(f"{title} does not allow deleting {name} ({failure})")
    if is_denied and failure.code:
        action = "list the bucket" if not name else f"{'write' if method == 'PUT' else 'read'} {name}"
        return UsageError(
            f"{title} refuses these keys permission to {action} ({failure}): check their permissions, "
            f"the bucket policy and {_KEYS_FILE}"
        )
    if is_denied:
        return UnavailableError(
            f"{title} responds with {failure}, which is not an S3 response: check the URL, "
            "and whether a proxy or firewall blocks Tor"
        )
    kind = InvalidRequestError if status == HTTPStatus.BAD_REQUEST else UnavailableError
    return kind(f"{title} refuses a request ({failure})")


def has_etag_of(response: HttpResponse, data: bytes) -> bool:
    """Return whether the response's ETag is the MD5 of the data."""
    return response.headers.get("etag", "").strip('"').lower() == md5(data, usedforsecurity=False).hexdigest()


def parse_object(response: HttpResponse) -> bytes:
    """Return the object in a GetObject response. Raises BadResponseError."""
    if response.status != HTTPStatus.OK:
        raise BadResponseError(f"HTTP {response.status} instead of the object")
    is_page = _PAGE.match(response.body) or response.headers.get("content-type", "").startswith("text/html")
    has_length = "content-length" in response.headers or "transfer-encoding" in response.headers
    if (is_page or not has_length) and not has_etag_of(response, response.body):
        raise BadResponseError("a web page instead of the object" if is_page else "a response of unknown length")
    return response.body


def check_empty(response: HttpResponse) -> HttpResponse:
    """Return the response to a PutObject or DeleteObject request, which has no body. Raises BadResponseError."""
    if response.body.strip() or response.status not in {HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.NO_CONTENT}:
        raise BadResponseError(f"HTTP {response.status} with a page instead of a confirmation")
    return response


def parse_listing(response: HttpResponse) -> ListPage:
    """Parse a ListObjectsV2 response. Raises BadResponseError for anything that could hide an object."""
    root = _document(response.body)
    if root is None or root.tag != "ListBucketResult":
        raise BadResponseError("a listing that is cut short or invalid")
    is_encoded = root.findtext("EncodingType") == "url"
    entries = root.findall("Contents")
    objects = dict[str, int]()
    for entry in entries:
        key = entry.findtext("Key")
        size = entry.findtext("Size", "").strip()
        if not key or not size.isdecimal():
            raise BadResponseError("a listing with an incomplete entry")
        objects[unquote_plus(key) if is_encoded else key] = int(size)
    count = root.findtext("KeyCount", "").strip()
    if count.isdecimal() and int(count) > len(entries) + len(root.findall("CommonPrefixes")):
        raise BadResponseError("a listing with fewer entries than it announces")
    is_truncated = root.findtext("IsTruncated", "").strip().lower()
    token = root.findtext("NextContinuationToken")
    if is_truncated == "false":
        return ListPage(objects, None)
    if not token:
        raise BadResponseError("a listing that is incomplete and has no continuation token")
    return ListPage(objects, token)


def parse_versioning(response: HttpResponse) -> str | None:
    """Return "enabled" or "suspended", "" if a bucket never had versioning, or None if the server lacks the call."""
    root = _document(response.body)
    if root is None or root.tag != "VersioningConfiguration":
        return None
    status = root.findtext("Status", "").strip().lower()
    return status if status in {"enabled", "suspended"} else ""


def parse_versions(response: HttpResponse) -> VersionPage | None:
    """Parse a ListObjectVersions response. Raises BadResponseError for anything that could hide a version.

    Return None if the server lacks the call and lists the current objects instead.
    """
    root = _document(response.body)
    if root is not None and root.tag == "ListBucketResult":
        return None
    if root is None or root.tag != "ListVersionsResult":
        raise BadResponseError("a list of versions that is cut short or invalid")

    def decoded(key: str | None) -> str:
        if not key:
            raise BadResponseError("an incomplete list of versions")
        return unquote_plus(key) if root.findtext("EncodingType") == "url" else key

    old = (entry for entry in root.findall("Version") if entry.findtext("IsLatest", "").strip().lower() != "true")
    keys = {decoded(entry.findtext("Key")) for entry in old}
    if root.findtext("IsTruncated", "").strip().lower() == "false":
        return VersionPage(keys, None)
    following = {"key-marker": decoded(root.findtext("NextKeyMarker"))}
    if version := root.findtext("NextVersionIdMarker"):
        following["version-id-marker"] = version
    return VersionPage(keys, following)


class _Builder(ET.TreeBuilder):
    """Drops namespaces, which servers differ in, and refuses a DTD, whose entities could expand without bound."""

    def start(self, tag: str, attrs: dict[str, str], /) -> ET.Element:
        return super().start(tag.rpartition("}")[2], attrs)

    def doctype(self, *_: object) -> None:
        raise ET.ParseError("S3 sends no DTD")


def _document(body: bytes) -> ET.Element | None:
    parser = ET.XMLParser(target=_Builder())  # noqa: S314 - the builder refuses DTDs
    try:
        parser.feed(body.lstrip())  # S3 sends blanks to keep a slow request alive
        root: ET.Element = parser.close()
    except (ET.ParseError, LookupError, ValueError):  # the last two are for unknown encodings
        return None
    return root


def printable(text: str) -> str:
    """Make a server's text safe for a terminal and a log."""
    return "".join(filter(str.isprintable, " ".join(text.split())))[:_MESSAGE_LENGTH]


def _option(name: str) -> str:
    return f"--{name} (backup.{name} or store.chunks_{name} in config.toml)"


def _skew(response: HttpResponse) -> str:
    try:
        minutes = (datetime.now(UTC) - parsedate_to_datetime(response.headers.get("date", ""))).total_seconds() / 60
    except (TypeError, ValueError):
        minutes = 0
    if abs(minutes) < 1:
        return "this machine's clock differs from the server's"
    return f"this machine's clock is {abs(minutes):.0f} minutes {'ahead of' if minutes > 0 else 'behind'} the server's"
