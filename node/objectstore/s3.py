"""An S3 bucket as a destination, reached through tor or on this machine; each object takes one request.

A call returns only when the server has confirmed it the way S3 does. Transient failures are retried, and redirects are
followed where that is safe (node/objectstore/s3_address). Callers still authenticate what they read.
"""

import time
from base64 import b64encode
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import cached_property, partial
from hashlib import md5
from http import HTTPStatus
from typing import Final, TypeVar

from node.exits import CommandError, UnavailableError, UsageError
from node.net.endpoints import Endpoint
from node.objectstore.errors import ObjectNotFoundError
from node.objectstore.s3_address import BucketAddress, parse_bucket_url
from node.objectstore.s3_keys import BucketKeys, read_keys
from node.objectstore.s3_responses import (
    EXPIRED_TOKEN,
    BadResponseError,
    InvalidRequestError,
    ListPage,
    S3Failure,
    check_empty,
    failure_of,
    final_error,
    parse_listing,
    parse_object,
    parse_versioning,
    parse_versions,
    printable,
)
from node.objectstore.s3_signing import query_string, sign
from node.tor.http import HttpClient, HttpError, HttpResponse, UntrustedCertificateError, is_loopback

__all__ = ["Bucket", "BucketKeys", "open_bucket", "read_keys"]

TIMEOUT_S: Final = 60.0
PAUSES_S: Final = (0.5, 1.0, 2.0, 4.0, 8.0)
"""The delays between attempts."""
RETRY_AFTER_MAX_S: Final = 30
"""The longest pause that a server can ask for."""
REDIRECTS_MAX: Final = 5
RESPONSE_BYTES_MAX: Final = 64 << 20
"""The response size limit, above the size of any object of a backup."""
_ABSENT: Final = "lucid-versioning-test"
"""The name of an object that is never stored."""
_TEMPORARY_REDIRECTS: Final = {HTTPStatus.FOUND, HTTPStatus.TEMPORARY_REDIRECT}
_REDIRECTS: Final = {HTTPStatus.MOVED_PERMANENTLY, HTTPStatus.PERMANENT_REDIRECT, *_TEMPORARY_REDIRECTS}

_Result = TypeVar("_Result")


class Bucket:
    """Objects in a bucket, optionally below a prefix. `reload_keys` is called when a session token has expired."""

    def __init__(
        self,
        url: str,
        keys: BucketKeys,
        socks: Endpoint | None,
        pauses_s: tuple[float, ...] = PAUSES_S,
        *,
        region: str = "",
        addressing: str = "auto",
        reload_keys: Callable[[], BucketKeys] | None = None,
    ) -> None:
        self._address, self._written_prefix = parse_bucket_url(url, region, addressing)
        self._keys = keys
        self._reload_keys = reload_keys
        self._pauses_s = pauses_s
        self._client = HttpClient(socks, "lucid-backup", TIMEOUT_S)
        self._leaves_delete_markers = False
        """Whether a removal was answered with a delete marker. Version IDs prove nothing: R2 has them too."""
        self.title = url
        self.response_bytes_max = RESPONSE_BYTES_MAX

    def close(self) -> None:
        """Close the connections."""
        self._client.close()

    def names(self, prefix: str) -> dict[str, int]:
        """List the objects below a prefix. The result is complete, or the call raises."""
        start = self._prefix + prefix
        sizes = dict[str, int]()
        tokens = set[str]()
        folder = f"{start.removesuffix('/')}/" if start else ""
        page = self._list(start)
        while True:
            for key, size in page.objects.items():
                # Consoles create keys that end in a slash to show empty directories.
                if (key == start or key.startswith(folder)) and not key.endswith("/"):
                    sizes[key.removeprefix(self._prefix)] = size
            if page.token is None:
                return sizes
            if page.token in tokens:
                raise UnavailableError(f"{self.title} repeats a page of its listing, so the listing is incomplete")
            tokens.add(page.token)
            page = self._list(start, page.token)

    def get(self, name: str) -> bytes:
        """Fetch an object. Raises ObjectNotFoundError only when S3 itself reports NoSuchKey."""
        return self._request("GET", name, parse_object)

    def put(self, name: str, data: bytes) -> None:
        """Store an object. It is read back unless the server's ETag confirms it."""
        checksum = md5(data, usedforsecurity=False)

        def confirm(response: HttpResponse) -> None:
            headers = check_empty(response).headers
            etag = headers.get("etag", "").strip('"').lower()
            # With KMS the ETag is no MD5, but only S3 sends that header, and S3 has checked Content-MD5.
            is_kms = headers.get("x-amz-server-side-encryption", "").startswith("aws:kms")
            if etag == checksum.hexdigest() or (etag and is_kms):
                return
            with suppress(ObjectNotFoundError):
                if self.get(name) == data:
                    return
            raise BadResponseError("the server confirmed an upload that it has not stored")

        # Object Lock requires a checksum, and Content-MD5 is the one that every server knows.
        headers = {"content-md5": b64encode(checksum.digest()).decode(), "content-type": "application/octet-stream"}
        self._request("PUT", name, confirm, headers=headers, body=data)

    def remove(self, name: str) -> None:
        """Remove an object if it exists. Raises DeleteRefusedError."""
        with suppress(ObjectNotFoundError):
            if self._request("DELETE", name, check_empty).headers.get("x-amz-delete-marker", "").lower() == "true":
                self._leaves_delete_markers = True

    def has_versioning(self) -> bool:
        """Return True if the server's answers show that versioning is enabled or suspended."""
        return self._leaves_delete_markers or bool(self._versioning)

    def may_keep_versions(self) -> bool:
        """Return False if the server says that the bucket never had versioning."""
        return self._leaves_delete_markers or self._versioning != ""

    def old_versions(self, prefix: str) -> set[str] | None:
        """Return the objects with a name prefix that have noncurrent versions, or None if any of them may have.

        The caller must be allowed to delete. Raises the errors of `remove`.
        """
        if not self.may_keep_versions():
            return set()
        with suppress(CommandError):  # many servers lack this call, and many credentials the permission
            if (names := self._list_old_versions(prefix)) is not None:
                return names
        if not self.has_versioning():
            self.remove(_ABSENT)  # the answer to a removal needs no further permission
        return None if self.has_versioning() else set()

    def _list_old_versions(self, prefix: str) -> set[str] | None:
        query = {"versions": "", "prefix": self._prefix + prefix, "encoding-type": "url"}
        names = set[str]()
        positions = [dict[str, str]()]
        while page := self._request("GET", "", parse_versions, query=query | positions[-1]):
            names.update(key.removeprefix(self._prefix) for key in page.keys)
            if page.following is None:
                return names
            if page.following in positions:
                break
            positions.append(page.following)
        return None

    def warnings(self) -> list[str]:
        """Return warnings about this bucket's configuration."""
        if not self.has_versioning():
            return []
        stored = " from before the suspension" if self._versioning == "suspended" else ""
        return [
            (
                f"{self.title} has versioning {self._versioning or 'enabled or suspended'}, so deleted recordings and "
                f"old backups{stored} stay there as noncurrent versions and keep using space: add a lifecycle rule "
                "that expires noncurrent versions"
            )
        ]

    @cached_property
    def _versioning(self) -> str | None:
        """The result of `parse_versioning`, or None if the server does not answer."""
        with suppress(CommandError):  # many servers lack this call, and many credentials the permission
            return self._request("GET", "", parse_versioning, query={"versioning": ""}, retry=False)
        return None

    @cached_property
    def _prefix(self) -> str:
        """The prefix of our keys, without empty segments: some servers drop those from keys but not from listings."""
        clean = "".join(f"{part}/" for part in self._written_prefix.split("/") if part not in {"", "."})
        literal = f"{self._written_prefix}/" if self._written_prefix else ""
        if literal == clean:
            return clean
        with suppress(InvalidRequestError):  # MinIO rejects such a prefix
            # Other servers store such keys as written, and objects that are already there must stay reachable.
            if any(key.startswith(literal) for key in self._list(literal).objects):
                return literal
        return clean

    def _list(self, prefix: str, token: str | None = None) -> ListPage:
        # Without URL encoding, a foreign key with a control character makes the whole page invalid XML.
        query = {"list-type": "2", "prefix": prefix, "encoding-type": "url"}
        return self._request("GET", "", parse_listing, query=query | ({"continuation-token": token} if token else {}))

    def _request(
        self,
        method: str,
        name: str,
        parse: Callable[[HttpResponse], _Result],
        *,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: bytes = b"",
        retry: bool = True,
    ) -> _Result:
        """Send a request for an object, or for the bucket if `name` is empty, until `parse` accepts the response."""
        key = self._prefix + name if name else ""
        pauses_s = self._pauses_s if retry else ()
        cause = ""
        for pause_s in (*pauses_s, None):
            wanted_s = 0
            keys = self._keys
            try:
                response, failure = self._follow(method, key, query or {}, headers or {}, body)
                if failure is None:
                    return parse(response)
            except UntrustedCertificateError as error:
                raise UsageError(f"{self.title} has no certificate that is trusted here ({error})") from error
            except HttpError as error:
                if not error.retry:
                    raise UnavailableError(f"{self.title}: {error}") from error
                cause = str(error)
            except BadResponseError as error:
                cause = f"its response is not valid S3: {error}"
            else:
                if not failure.is_transient and not self._renew_keys(failure, keys):
                    raise final_error(failure, response, self.title, method, name)
                cause = str(failure)
                asked = response.headers.get("retry-after", "")
                wanted_s = min(int(asked[:9]), RETRY_AFTER_MAX_S) if asked.isdecimal() else 0
            if pause_s is not None:
                time.sleep(max(pause_s, wanted_s))
        raise UnavailableError(
            f"{self.title} failed {len(pauses_s) + 1} times ({cause}): check the URL, or try again later"
        )

    def _follow(
        self, method: str, key: str, query: Mapping[str, str], headers: Mapping[str, str], body: bytes
    ) -> tuple[HttpResponse, S3Failure | None]:
        """Try once, following redirects and region corrections. Raises HttpError, UsageError, UnavailableError."""
        address = self._address
        is_permanent = True
        for _ in range(REDIRECTS_MAX + 1):
            url = address.url(key) + (f"?{query_string(query)}" if query else "")
            signed = sign(method, url, headers, body, self._keys, address.region, datetime.now(UTC))
            response = self._client.request(method, url, signed, body, max_bytes=self.response_bytes_max)
            failure = failure_of(response, is_object=method == "GET" and bool(key))
            if failure is None or (target := self._next_address(address, key, response, failure)) == address:
                if is_permanent and (failure is None or failure.code == "NoSuchKey"):
                    self._address = address
                return response, failure
            address = target
            is_permanent = is_permanent and failure.status not in _TEMPORARY_REDIRECTS
        raise UnavailableError(f"{self.title} redirects more than {REDIRECTS_MAX} times: check the URL and the region")

    def _next_address(
        self, address: BucketAddress, key: str, response: HttpResponse, failure: S3Failure
    ) -> BucketAddress:
        """Return the address that a failure points to, which is `address` if it points nowhere else."""
        target = address
        location = response.headers.get("location", "")
        is_redirect = failure.status in _REDIRECTS
        if failure.region and failure.region != address.region:
            target = address.in_region(failure.region)
        if is_redirect and (location or (failure.endpoint and not failure.region)):
            named = address.redirected(location, key) if location else address.at_endpoint(failure.endpoint)
            if named is not None:
                return replace(named, region=failure.region or named.region)
            if target == address:
                raise UnavailableError(
                    f"{self.title} redirects to {printable(location.partition('?')[0] or failure.endpoint)}, "
                    "which is not "
                    "the same bucket at the same provider, or is not encrypted: if the bucket has moved, change the URL"
                )
        return target

    def _renew_keys(self, failure: S3Failure, used: BucketKeys) -> bool:
        """Read the keys file again after a session token has expired; return whether it has other credentials."""
        if failure.code not in EXPIRED_TOKEN or self._reload_keys is None:
            return False
        self._keys = self._reload_keys()
        return self._keys != used


def open_bucket(
    url: str,
    keys_file: str,
    socks: Callable[[], Endpoint],
    *,
    region: str = "",
    addressing: str = "auto",
    pauses_s: tuple[float, ...] = PAUSES_S,
) -> Bucket:
    """Open the bucket at a URL; raises UsageError, UnavailableError."""
    address, _ = parse_bucket_url(url, region, addressing)
    if not keys_file:
        raise UsageError(
            "a bucket requires credentials: put them in a file, and name it with --keys-file, "
            "backup.keys_file or store.chunks_keys_file"
        )
    is_here = is_loopback(address.host)
    if not is_here and address.scheme == "http" and not address.host.endswith(".onion"):
        raise UsageError(
            f"{url} is not encrypted: use https:// unless the bucket is an onion service or on this machine"
        )
    load = partial(read_keys, keys_file)
    keys, port = load(), None if is_here else socks()
    return Bucket(url, keys, port, pauses_s, region=region, addressing=addressing, reload_keys=load)
