"""AWS Signature Version 4 for S3 requests.

botocore would add its import time and memory to every backup and to the daemon, so the tests compare this signer with
botocore's instead (tests/node/backup/test_s3_botocore.py).
Source: Amazon S3 API Reference, "Authenticating Requests (AWS Signature Version 4)".
"""

import hmac
from collections.abc import Mapping
from datetime import datetime
from hashlib import sha256
from urllib.parse import quote, urlsplit

from node.objectstore.s3_keys import BucketKeys


def query_string(parameters: Mapping[str, str]) -> str:
    """Encode parameters in canonical form, so that the query that is sent is the one that is signed."""
    return "&".join(f"{quote(name, safe='')}={quote(value, safe='')}" for name, value in sorted(parameters.items()))


def sign(
    method: str, url: str, headers: Mapping[str, str], body: bytes, keys: BucketKeys, region: str, now: datetime
) -> dict[str, str]:
    """Return a request's headers and signature. The URL is in canonical form, names in lower case, `now` in UTC."""
    parts = urlsplit(url)
    timestamp = now.strftime("%Y%m%dT%H%M%SZ")
    payload_hash = sha256(body).hexdigest()
    signed = {**headers, "host": parts.netloc, "x-amz-content-sha256": payload_hash, "x-amz-date": timestamp}
    if keys.token:
        signed["x-amz-security-token"] = keys.token
    names = ";".join(sorted(signed))
    scope = f"{timestamp[:8]}/{region}/s3/aws4_request"
    lines = "".join(f"{name}:{value}\n" for name, value in sorted(signed.items()))
    canonical = f"{method}\n{parts.path}\n{parts.query}\n{lines}\n{names}\n{payload_hash}"
    key = f"AWS4{keys.secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    string_to_sign = "\n".join(["AWS4-HMAC-SHA256", timestamp, scope, sha256(canonical.encode()).hexdigest()])
    signature = hmac.digest(key, string_to_sign.encode(), "sha256").hex()
    credential = f"Credential={keys.access}/{scope}, SignedHeaders={names}, Signature={signature}"
    return {**signed, "authorization": f"AWS4-HMAC-SHA256 {credential}"}
