"""One request to a timestamp authority, through tor unless the authority is on this machine."""

import os
from contextlib import closing
from typing import Final

from consensus.encoding import MalformedError
from node.exits import UnavailableError
from node.net.endpoints import Endpoint
from node.sessions.timestamps.roots import load_roots
from node.tor.http import BLOCKS_TOR, HttpClient, HttpError, UntrustedCertificateError
from pipeline.proofs.rfc3161 import build_request, pinned_roots, read_token, trusted_root
from pipeline.proofs.timestamps import RESPONSE_BYTES_MAX

_HEADERS: Final = {"content-type": "application/timestamp-query"}


def request_token(url: str, record: bytes, socks: Endpoint | None, roots_file: str, timeout_s: float) -> bytes:
    """Return an authority's verified response for a record. Blocks; raises CommandError.

    A response must lead to a trusted root, because a Tor exit could otherwise answer in the authority's place.
    """
    roots = [*pinned_roots(), *load_roots([roots_file] if roots_file else [])]
    request, nonce = build_request(record)
    # Each request gets its own circuit: requests cannot be linked by their exit, and a retry avoids a blocked one.
    isolation = f"lucid-timestamp-{os.urandom(8).hex()}"
    try:
        with closing(HttpClient(socks, isolation, timeout_s)) as client:
            response = client.request("POST", url, _HEADERS, request, max_bytes=RESPONSE_BYTES_MAX, is_repeatable=True)
        if response.is_blocked:
            raise UnavailableError(f"it {BLOCKS_TOR}: choose another authority")
        if response.status != 200:
            raise UnavailableError(f"it responded with HTTP status {response.status}")
        token = read_token(response.body, record)
    except UntrustedCertificateError as error:
        raise UnavailableError(f"its TLS certificate is not trusted ({error}): check its URL, and the clock") from error
    except HttpError as error:
        raise UnavailableError(str(error)) from error
    except MalformedError as error:
        raise UnavailableError(f"its response is invalid ({error})") from error
    if token.nonce != nonce:
        raise UnavailableError("its response does not answer this request")
    if trusted_root(token, roots) is None:
        raise UnavailableError(
            "its certificate does not lead to a trusted root for timestamping: if you chose this authority, put its "
            "root and intermediate certificates in the file that record.timestamp_roots names"
        )
    return response.body
