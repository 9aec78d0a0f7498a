"""RFC 3161 timestamp tokens: creating requests, and checking responses offline.

`read_token` checks a token against the certificate that it carries, which shows only that it is undamaged.
`trusted_root` decides whether that certificate is believed. It needs the consent of rfc3161-client and of the rules
here, which the auditor's page implements too (page/rfc3161.mjs). The rules are stricter than the library's, because the
pinned roots also certify web servers. Sources: RFC 3161, RFC 5280, RFC 5652.
"""

import calendar
import hashlib
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID
from rfc3161_client import (
    HashAlgorithm,
    TimestampRequestBuilder,
    VerificationError,
    VerifierBuilder,
    decode_timestamp_response,
)

from consensus.encoding import MalformedError

Certificate = x509.Certificate

CERTIFICATES_MAX: Final = 8
_INTEGER, _OCTETS, _OID, _TIME, _SEQUENCE, _SET, _FIRST = 0x02, 0x04, 0x06, 0x18, 0x30, 0x31, 0xA0
_SHA256: Final = "608648016503040201"
_HASHES: Final = {
    _SHA256: hashes.SHA256(),
    "608648016503040202": hashes.SHA384(),
    "608648016503040203": hashes.SHA512(),
}
_TST_INFO: Final = "2a864886f70d0109100104"
_CONTENT_TYPE: Final = "2a864886f70d010903"
_MESSAGE_DIGEST: Final = "2a864886f70d010904"
_COMMON_NAME: Final = "550403"
_UNDERSTOOD: Final = {"2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.32", "2.5.29.37"}
"""The extensions that may be critical: key usage, alternative names, basic constraints, policies and key purposes."""
_BAD_CERTIFICATE: Final = (
    ValueError,
    TypeError,
    KeyError,
    InvalidSignature,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.ExtensionNotFound,
    x509.UnsupportedGeneralNameType,
)
_UNREADABLE: Final = "it is not an RFC 3161 token"


@dataclass(frozen=True, slots=True)
class Token:
    """An undamaged token. Its statements mean nothing until `trusted_root` has accepted it."""

    response: bytes
    issued_s: int
    latest_s: int
    """The latest time that the token allows: its time plus its stated accuracy, rounded up."""
    authority: str
    """The common name in the signer's certificate, in printable ASCII."""
    signer: bytes
    certificates: tuple[bytes, ...]


class _Element(NamedTuple):
    """A DER element. `raw` includes the tag and the length."""

    tag: int
    content: bytes
    raw: bytes

    def of(self, tag: int) -> bytes:
        if self.tag != tag:
            raise ValueError("unexpected tag")
        return self.content

    def parts(self, tag: int = _SEQUENCE) -> list["_Element"]:
        return _elements(self.of(tag))


def _elements(data: bytes) -> list[_Element]:
    elements = list[_Element]()
    at = 0
    while at < len(data):
        size, start = data[at + 1], at + 2
        if size > 127:
            start += size - 128
            size = int.from_bytes(data[at + 2 : start])
        if start + size > len(data):
            raise ValueError("truncated element")
        elements.append(_Element(data[at], data[start : start + size], data[at : start + size]))
        at = start + size
    return elements


def _only(elements: Sequence[_Element]) -> _Element:
    (element,) = elements
    return element


def build_request(record: bytes) -> tuple[bytes, int | None]:
    """Return a request for the SHA-256 of a record, and its random nonce."""
    request = TimestampRequestBuilder().data(record).hash_algorithm(HashAlgorithm.SHA256).build()
    return request.as_bytes(), request.nonce


def read_token(response: bytes, record: bytes) -> Token:
    """Read an authority's response, and check that it is undamaged and covers `record`. Raises MalformedError."""
    try:
        return _read_token(response, record)
    except MalformedError:
        raise
    except (ValueError, IndexError):
        raise MalformedError(_UNREADABLE) from None


def _read_token(response: bytes, record: bytes) -> Token:
    status, *rest = _only(_elements(response)).parts()
    if status.parts()[0].of(_INTEGER) != b"\0":
        raise MalformedError("the authority refused the request")
    signed_data = _only(_only(rest).parts()[1].parts(_FIRST)).parts()
    content = _only(signed_data[2].parts()[1].parts(_FIRST)).of(_OCTETS)
    certificates = signed_data[3].parts(_FIRST)
    if len(certificates) > CERTIFICATES_MAX:
        raise ValueError("too many certificates")
    signer_info = _only(signed_data[-1].parts(_SET)).parts()
    # A second certificate with the signer's number could make two checks look at different certificates.
    serial = signer_info[1].parts()[1].raw
    signer = _only([one for one in certificates if _certificate_fields(one)[1].raw == serial])
    info = _only(_elements(content)).parts()
    algorithm, imprint = info[2].parts()[0], info[2].parts()[1]
    issued_s, latest_s = _times(info)
    name = _common_name(_certificate_fields(signer)[5])
    if not _is_signed(signer_info, content, signer.raw):
        raise MalformedError("its signature does not match, or uses an unsupported algorithm")
    if algorithm.parts()[0].of(_OID).hex() != _SHA256 or imprint.of(_OCTETS) != hashlib.sha256(record).digest():
        raise MalformedError("it was issued for other data")
    return Token(response, issued_s, latest_s, name, signer.raw, tuple(one.raw for one in certificates))


def _certificate_fields(certificate: _Element) -> list[_Element]:
    return certificate.parts()[0].parts()


def _common_name(name: _Element) -> str:
    pairs = [pair.parts() for group in name.parts() for pair in group.parts(_SET)]
    names = [pair[1].content for pair in pairs if pair[0].of(_OID).hex() == _COMMON_NAME]
    return re.sub(rb"[^ -~]", b"?", names[0]).decode() if names else "an unnamed authority"


def _times(info: Sequence[_Element]) -> tuple[int, int]:
    """Return the time of a TSTInfo in whole seconds, and the latest time that its accuracy allows."""
    stated = re.fullmatch(rb"(2\d{3})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)(?:\.(\d{1,9}))?Z", info[4].of(_TIME))
    if stated is None:
        raise ValueError("invalid time")
    year, month, day, hour, minute, second = map(int, stated.groups()[:6])
    issued_s = calendar.timegm(datetime(year, month, day, hour, minute, second, tzinfo=UTC).timetuple())
    nanoseconds = int((stated[7] or b"").ljust(9, b"0"))
    units = {_INTEGER: 10**9, 0x80: 10**6, 0x81: 10**3}
    for part in info[5].parts() if len(info) > 5 and info[5].tag == _SEQUENCE else ():
        if part.tag not in units or len(part.content) > 2:
            raise ValueError("invalid accuracy")
        nanoseconds += units[part.tag] * int.from_bytes(part.content)
    return issued_s, issued_s - (-nanoseconds // 10**9)


def _is_signed(signer_info: Sequence[_Element], content: bytes, certificate: bytes) -> bool:
    """Return whether the key in a certificate signed `content` as a TSTInfo."""
    algorithm = _HASHES.get(signer_info[2].parts()[0].of(_OID).hex())
    pairs = [attribute.parts() for attribute in signer_info[3].parts(_FIRST)]
    attributes = {pair[0].of(_OID).hex(): pair[1].parts(_SET)[0].content for pair in pairs}
    signed = bytes([_SET]) + signer_info[3].raw[1:]
    signature = signer_info[5].of(_OCTETS)
    if algorithm is None or attributes.get(_CONTENT_TYPE) != bytes.fromhex(_TST_INFO):
        return False
    if attributes.get(_MESSAGE_DIGEST) != hashlib.new(algorithm.name, content).digest():
        return False
    with suppress(*_BAD_CERTIFICATE):
        key = x509.load_der_x509_certificate(certificate).public_key()
        if isinstance(key, rsa.RSAPublicKey) and 2048 <= key.key_size <= 8192:
            key.verify(signature, signed, padding.PKCS1v15(), algorithm)
            return True
        if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in {"secp256r1", "secp384r1", "secp521r1"}:
            key.verify(signature, signed, ec.ECDSA(algorithm))
            return True
    return False


def trusted_root(
    token: Token, record: bytes, roots: Sequence[Certificate], nonce: int | None = None
) -> Certificate | None:
    """Return the first of `roots` that certified the token's signer for timestamping at the token's time, or None."""
    at = datetime.fromtimestamp(token.issued_s, UTC)
    for root in roots:
        with suppress(VerificationError, *_BAD_CERTIFICATE):
            if _leads_to(root, token, at):
                verifier = VerifierBuilder(roots=[root], nonce=nonce).build()
                verifier.verify_message(decode_timestamp_response(_in_der_order(token)), record)
                return root
    return None


def _in_der_order(token: Token) -> bytes:
    """Return the response with its unsigned list of certificates sorted.

    The library insists on DER's order, but authorities such as `openssl ts` send the order of the chain.
    """
    return token.response.replace(b"".join(token.certificates), b"".join(sorted(token.certificates)), 1)


def _leads_to(root: Certificate, token: Token, at: datetime) -> bool:
    """Return whether a path leads from the token's signer to `root`. Raises one of `_BAD_CERTIFICATE`."""
    signer = x509.load_der_x509_certificate(token.signer)
    purposes = signer.extensions.get_extension_for_class(x509.ExtendedKeyUsage)
    if not purposes.critical or [*purposes.value] != [ExtendedKeyUsageOID.TIME_STAMPING]:
        return False
    others = [x509.load_der_x509_certificate(one) for one in token.certificates]
    level = [signer] if _is_usable(signer, at) else []
    for depth in range(len(others)):
        if any(_has_issued(root, one, depth, at) for one in level):
            return True
        level = [issuer for issuer in others if any(_has_issued(issuer, one, depth, at) for one in level)]
    return False


def _is_usable(certificate: Certificate, at: datetime) -> bool:
    """Return whether a certificate is valid at a time, and has no restriction that excludes timestamping."""
    for extension in certificate.extensions:
        if extension.critical and extension.oid.dotted_string not in _UNDERSTOOD:
            return False
        value = extension.value
        if isinstance(value, x509.ExtendedKeyUsage) and ExtendedKeyUsageOID.TIME_STAMPING not in value:
            return False
    return certificate.not_valid_before_utc <= at <= certificate.not_valid_after_utc


def _has_issued(issuer: Certificate, certificate: Certificate, depth: int, at: datetime) -> bool:
    """Return whether `issuer` validly signed a certificate that is `depth` steps above the token's signer."""
    with suppress(*_BAD_CERTIFICATE):
        certificate.verify_directly_issued_by(issuer)
        limits = issuer.extensions.get_extension_for_class(x509.BasicConstraints).value
        usages = [one.value for one in issuer.extensions if isinstance(one.value, x509.KeyUsage)]
        return (
            isinstance(certificate.signature_hash_algorithm, hashes.SHA256 | hashes.SHA384 | hashes.SHA512)
            and limits.ca
            and (limits.path_length is None or depth <= limits.path_length)
            and all(usage.key_cert_sign for usage in usages)
            and _is_usable(issuer, at)
        )
    return False


def read_roots(pem: bytes) -> tuple[Certificate, ...]:
    """Return the certificates in a PEM file. Raises MalformedError."""
    try:
        return tuple(x509.load_pem_x509_certificates(pem))
    except _BAD_CERTIFICATE:
        raise MalformedError("it contains no valid certificate in PEM format") from None


@cache
def pinned_roots() -> tuple[Certificate, ...]:
    """Return the root certificates that ship with Lucid."""
    return read_roots(Path(__file__).with_name("timestamp_roots.pem").read_bytes())


def fingerprint(certificate: Certificate) -> str:
    """Return the SHA-256 of a certificate in hex."""
    return certificate.fingerprint(hashes.SHA256()).hex()
