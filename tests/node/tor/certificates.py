"""Certificates for test servers."""

import ssl
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

Certified = tuple[ec.EllipticCurvePrivateKey, x509.Certificate]


def issue(name: str, issuer: Certified | None, extension: x509.ExtensionType) -> Certified:
    """Create a key and its certificate, which is self-signed if there is no issuer."""
    key, subject = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"CN={name}")
    signer, signer_name = (issuer[0], issuer[1].subject) if issuer else (key, subject)
    validity = datetime(2000, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC)
    builder = x509.CertificateBuilder(signer_name, subject, key.public_key(), x509.random_serial_number(), *validity)
    return key, builder.add_extension(extension, critical=False).sign(signer, hashes.SHA256())


def server_context(file: Path, *hosts: str) -> ssl.SSLContext:
    """Return a server's TLS context for these hosts. A client trusts it when SSL_CERT_FILE names `file`."""
    key, certificate = issue("test", None, x509.SubjectAlternativeName([*map(x509.DNSName, hosts)]))
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    file.write_bytes(certificate.public_bytes(pem) + private)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file)
    return context
