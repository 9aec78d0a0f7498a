"""A timestamp authority for tests: `openssl ts`, with certificates that a test can vary, on loopback."""

import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from pipeline.proofs.rfc3161 import build_request

TIME_STAMPING = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.TIME_STAMPING])
WEB_SERVER = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
CA = x509.BasicConstraints(ca=True, path_length=None)
CONFIG = """[tsa]
default_tsa = test
[test]
serial = serial
signer_digest = sha384
default_policy = 1.2.3.4.1
digests = sha256
accuracy = secs:1, millisecs:500
ess_cert_id_alg = sha256
"""


@dataclass(frozen=True)
class Holder:
    """A key, its certificate and the holder that issued it."""

    key: Any
    certificate: x509.Certificate
    issuer: "Holder | None"

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(Encoding.PEM)

    @property
    def chain(self) -> bytes:
        """The certificates above this one, including the root."""
        return self.issuer.pem + self.issuer.chain if self.issuer else b""


def certify(
    name: str,
    issuer: Holder | None,
    *extensions: Any,
    is_rsa: bool = False,
    days: int = 2,
    serial: int = 0,
    rsa_padding: Any = None,
) -> Holder:
    """Create a key with a certificate that expires in `days`. The given extensions are critical."""
    key = rsa.generate_private_key(65537, 2048) if is_rsa else ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject,
        subject,
        key.public_key(),
        serial or x509.random_serial_number(),
        now - timedelta(days=9),
        now + timedelta(days=days),
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    return Holder(key, builder.sign(issuer.key if issuer else key, hashes.SHA256(), rsa_padding=rsa_padding), issuer)


def openssl(words: str, signer: Holder, data: bytes) -> bytes:
    """Run openssl with `data` as the file `in`, beside the signer's files, and return its output."""
    with tempfile.TemporaryDirectory() as folder:
        key = signer.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        files = {"in": data, "key": key, "signer": signer.pem, "chain": signer.chain, "config": CONFIG.encode()}
        for name, content in files.items():
            Path(folder, name).write_bytes(content)
        return subprocess.run(["openssl", *words.split()], cwd=folder, check=True, capture_output=True).stdout


def reply(signer: Holder, request: bytes) -> bytes:
    return openssl("ts -reply -config config -queryfile in -inkey key -signer signer -chain chain", signer, request)


def stamp(signer: Holder, record: bytes) -> bytes:
    return reply(signer, build_request(record)[0])


def signed_again(response: bytes, original: Holder, signer: Holder, more: str = "") -> bytes:
    """Return the same statement signed with a certificate, or with `more` options, that `openssl ts` would refuse."""
    token = openssl("ts -reply -config config -in in -token_out", original, response)
    info = openssl("cms -verify -noverify -binary -inform DER -in in", original, token)
    options = "-nodetach -binary -cades -econtent_type id-smime-ct-TSTInfo -outform DER"
    body = bytes.fromhex("3003020100") + openssl(
        f"cms -sign {options} -in in -inkey key -signer signer -certfile chain {more}", signer, info
    )
    return b"\x30\x82" + len(body).to_bytes(2) + body


@dataclass
class Authority:
    """A running authority. If `response` is set, it sends that instead of a token."""

    signer: Holder
    port: int = 0
    response: bytes | None = None
    requests: list[bytes] = field(default_factory=list)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/tsr"


@contextmanager
def serving(signer: Holder) -> Iterator[Authority]:
    authority = Authority(signer)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            request = self.rfile.read(int(self.headers["content-length"]))
            authority.requests.append(request)
            body = reply(authority.signer, request) if authority.response is None else authority.response
            self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-type: application/timestamp-reply\r\n\r\n" + body)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        authority.port = server.server_port
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield authority
        finally:
            server.shutdown()
