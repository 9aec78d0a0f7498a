"""The address of a bucket: endpoint, addressing style and signing region, and the redirects that may change them.

A redirect is followed only to the same bucket at the same provider, and never from https to http. Any other server
would receive the access key, the session token and a valid signature.

Source: Amazon S3 User Guide, "Virtual hosting of buckets" and "Request redirection and the REST API".
"""

import ipaddress
import re
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import SplitResult, quote, unquote, urljoin, urlsplit

from node.exits import UsageError
from node.tor.http import host_header, is_loopback

DEFAULT_REGION: Final = "us-east-1"
REGION_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,63}")
_AWS_STYLE: Final = r"[a-z]{2,4}(?:-[a-z]+)+-\d+"
_AWS: Final = re.compile(
    rf"s3(?P<variant>(?:-fips)?(?:\.dualstack)?)(?:[.-](?P<region>{_AWS_STYLE})|-external-1)?"
    r"\.(?P<domain>amazonaws\.com(?:\.cn)?)"
)
_PROVIDERS: Final = (
    _AWS,
    re.compile(rf"s3\.(?:(?P<region>{_AWS_STYLE})\.)?(?P<domain>backblazeb2\.com|wasabisys\.com)"),
    re.compile(r"s3\.(?P<region>[a-z0-9-]+)\.(?P<domain>(?:io\.|perf\.)?cloud\.ovh\.(?:net|us)|scw\.cloud)"),
    re.compile(r"(?P<region>[a-z]+\d+)\.(?P<domain>your-objectstorage\.com)"),
)
"""Endpoints whose form is known: a label before one of them is a bucket, and all with one domain have one operator."""
_REGION_IN_HOST: Final = re.compile(r"\bs3[.-]([a-z]{2}-[a-z0-9-]+)\.")
_HOST_NAME: Final = re.compile(r"[a-z0-9_](?:[a-z0-9_.-]{0,251}[a-z0-9.])?")
_URL_HINT: Final = "write http://ADDRESS.onion/BUCKET or https://HOST/BUCKET"


@dataclass(frozen=True, slots=True)
class BucketAddress:
    """A bucket at an endpoint. `host` is the endpoint's name, without the bucket even where `is_virtual` adds it."""

    scheme: str
    host: str
    port: int | None
    bucket: str
    region: str
    is_virtual: bool = False

    def url(self, key: str) -> str:
        """Return the URL of an object, or of the bucket for an empty key."""
        host = f"{self.bucket}.{self.host}" if self.is_virtual else self.host
        path = key if self.is_virtual else f"{self.bucket}/{key}" if key else self.bucket
        return f"{self.scheme}://{host_header(self.scheme, host, self.port)}/{quote(path)}"

    def in_region(self, region: str) -> "BucketAddress":
        """Return the address for another region. At AWS the endpoint differs, elsewhere only the signature changes."""
        if aws := _AWS.fullmatch(self.host):
            if not re.fullmatch(_AWS_STYLE, region):
                return self
            return replace(self, host=f"s3{aws['variant']}.{region}.{aws['domain']}", region=region)
        return replace(self, region=region)

    def at_endpoint(self, endpoint: str) -> "BucketAddress | None":
        """Return the address at the <Endpoint> of an error document, or None if following it is not safe."""
        path = "" if endpoint.startswith(f"{self.bucket}.") else quote(self.bucket)
        return self.redirected(f"{self.scheme}://{endpoint}/{path}", "")

    def redirected(self, location: str, key: str) -> "BucketAddress | None":
        """Return the address in a redirect for `key`, or None if following it is not safe."""
        try:
            parts = urlsplit(urljoin(self.url(key), location))
            host = parts.hostname or ""
            port = parts.port
        except ValueError:
            return None
        if parts.scheme not in {self.scheme, "https"} or parts.username is not None:
            return None
        for is_virtual, endpoint in ((False, host), (True, host.removeprefix(f"{self.bucket}."))):
            if (is_virtual and endpoint == host) or not _same_operator(self.host, endpoint):
                continue
            region = self.region if endpoint == self.host else _region_of(endpoint) or self.region
            target = BucketAddress(parts.scheme, endpoint, port, self.bucket, region, is_virtual)
            if unquote(parts.path).rstrip("/") == unquote(urlsplit(target.url(key)).path).rstrip("/"):
                return target
        return None


def parse_bucket_url(url: str, region: str = "", addressing: str = "auto") -> tuple[BucketAddress, str]:
    """Split a URL into the bucket's address and the key prefix as it is written. Raises UsageError."""
    parts, host, port = _split_url(url)
    path = unquote(parts.path).strip("/")
    is_virtual = addressing == "virtual"
    if addressing != "path" and (hosted := _bucket_in_host(host)):
        (bucket, host) = hosted
        prefix = path
        is_virtual = True
    else:
        bucket, _, prefix = path.partition("/")
    if not bucket or parts.query or not (_HOST_NAME.fullmatch(host) or _is_ip_address(host)):
        raise UsageError(f"{url} names no bucket: {_URL_HINT}")
    if ".." in path.split("/"):
        raise UsageError(f"{url} contains '..', which servers interpret differently: write the path without it")
    if is_virtual and (is_loopback(host) or _is_ip_address(host) or not _HOST_NAME.fullmatch(bucket)):
        raise UsageError(f"{bucket}.{host} is not a host name that can be reached: use path addressing for {url}")
    if region and not REGION_NAME.fullmatch(region):
        raise UsageError(f"{region!r} is not a region: write its code, such as eu-central-1")
    address = BucketAddress(parts.scheme, host, port, bucket, region or _region_of(host) or DEFAULT_REGION, is_virtual)
    return address.in_region(region) if region and not _region_of(host) else address, prefix


def _split_url(url: str) -> tuple[SplitResult, str, int | None]:
    """Return a URL's parts, its host in ASCII and its port. Raises UsageError."""
    try:
        parts = urlsplit(url)
        host = (parts.hostname or "").encode("idna").decode()
        port = parts.port
    except ValueError:
        raise UsageError(f"{url} has an invalid host or port: {_URL_HINT}") from None
    if parts.username is not None:
        raise UsageError(f"a URL with a user name or password names no bucket: put the keys in a file, and {_URL_HINT}")
    return parts, host, port


def _provider(host: str) -> re.Match[str] | None:
    return next(filter(None, (form.fullmatch(host) for form in _PROVIDERS)), None)


def _region_of(host: str) -> str | None:
    if known := _provider(host):
        return known["region"]
    return match[1] if (match := _REGION_IN_HOST.search(host)) else None


def _bucket_in_host(host: str) -> tuple[str, str] | None:
    """Split a virtual-hosted name of a known provider into the bucket and the endpoint."""
    splits = ((host[:at], host[at + 1 :]) for at, letter in enumerate(host) if letter == ".")
    return next(((bucket, endpoint) for bucket, endpoint in splits if _provider(endpoint)), None)


def _same_operator(host: str, other: str) -> bool:
    ours = _provider(host)
    theirs = _provider(other)
    return host == other or (ours is not None and theirs is not None and ours["domain"] == theirs["domain"])


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
