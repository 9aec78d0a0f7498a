"""RFC 3161 timestamp tokens: creating requests, and checking responses offline.

`read_token` checks a token against the certificate that it carries, which shows only that it is undamaged.
`trusted_root` decides whether that certificate is believed. The auditor's page implements the same rules
(page/rfc3161.mjs). They are strict about key purposes, because the pinned roots also certify web servers. The verifier
of rfc3161-client is not used, because it refuses valid responses. Sources: RFC 3161, RFC 5280, RFC 5652.
"""

import calendar
import hashlib
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import IntEnum
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID
from rfc3161_client import HashAlgorithm, TimestampRequestBuilder

from consensus.encoding import MalformedError

Certificate = x509.Certificate

CERTIFICATES_MAX: Final = 8
_INTEGER, _OCTETS, _OID, _TIME, _SEQUENCE, _SET, _FIRST = 0x02, 0x04, 0x06, 0x18, 0x30, 0x31, 0xA0
_SUBJECT_KEY_IDENTIFIER: Final = 0x80
"""The tag of that choice in a SignerIdentifier."""
_MILLIS, _MICROS = 0x80, 0x81
"""The tags of these fields in an Accuracy."""
_SHA256: Final = "608648016503040201"
_HASHES: Final = {
    _SHA256: hashes.SHA256(),
    "608648016503040202": hashes.SHA384(),
    "608648016503040203": hashes.SHA512(),
}
_SIGNED_WITH: Final = {
    "2a864886f70d01010b": hashes.SHA256(),
    "2a864886f70d01010c": hashes.SHA384(),
    "2a864886f70d01010d": hashes.SHA512(),
    "2a8648ce3d040302": hashes.SHA256(),
    "2a8648ce3d040303": hashes.SHA384(),
    "2a8648ce3d040304": hashes.SHA512(),
}
"""The hash function of each algorithm with which a certificate may be signed, besides RSA-PSS: RSA, then ECDSA."""
_RSA_PSS: Final = "2a864886f70d01010a"
_MGF1: Final = "2a864886f70d010108"
_GRANTED: Final = {b"\0", b"\1"}
"""The statuses `granted` and `grantedWithMods`."""
_PURPOSES: Final = {ExtendedKeyUsageOID.TIME_STAMPING, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE}
_TST_INFO: Final = "2a864886f70d0109100104"
_CONTENT_TYPE: Final = "2a864886f70d010903"
_MESSAGE_DIGEST: Final = "2a864886f70d010904"
_COMMON_NAME: Final = "550403"
_UNDERSTOOD: Final = {"2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.32", "2.5.29.37"}
"""The extensions that may be critical: key usage, alternative names, basic constraints, policies and key purposes."""
_BAD_CERTIFICATE: Final = (
    ValueError,
    TypeError,
    LookupError,
    InvalidSignature,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.ExtensionNotFound,
    x509.UnsupportedGeneralNameType,
)
_UNREADABLE: Final = "it is not an RFC 3161 token"


class _SignedData(IntEnum):
    """Positions in a SignedData (RFC 5652, 5.1). The optional `crls` precede the last field."""

    ENCAP_CONTENT_INFO = 2
    CERTIFICATES = 3
    SIGNER_INFOS = -1


class _SignerInfo(IntEnum):
    """Positions in a SignerInfo (RFC 5652, 5.3). A token always has the optional `signedAttrs`."""

    SID = 1
    DIGEST_ALGORITHM = 2
    SIGNED_ATTRS = 3
    SIGNATURE_ALGORITHM = 4
    SIGNATURE = 5


class _TstInfo(IntEnum):
    """Positions in a TSTInfo (RFC 3161, 2.4.2). The fields from `accuracy` on are optional, and told apart by tag."""

    MESSAGE_IMPRINT = 2
    GEN_TIME = 4
    ACCURACY = 5


class _TbsCertificate(IntEnum):
    """Positions in a TBSCertificate that states its version (RFC 5280, 4.1)."""

    SERIAL_NUMBER = 1
    SIGNATURE = 2
    ISSUER = 3
    SUBJECT = 5
    SUBJECT_PUBLIC_KEY_INFO = 6


class _PssParameters(IntEnum):
    """Tag numbers in RSASSA-PSS-params (RFC 4055, 3.1)."""

    HASH_ALGORITHM = 0
    MASK_GEN_ALGORITHM = 1
    SALT_LENGTH = 2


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
    nonce: int | None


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
    return read_token_for(response, hashlib.sha256(record).digest())


def read_token_for(response: bytes, digest: bytes) -> Token:
    """Read a response like `read_token`, given the SHA-256 of the record."""
    try:
        return _read_token(response, digest)
    except MalformedError:
        raise
    except (ValueError, IndexError):
        raise MalformedError(_UNREADABLE) from None


def _read_token(response: bytes, digest: bytes) -> Token:
    status_info, *rest = _only(_elements(response)).parts()
    status, *_ = status_info.parts()
    if status.of(_INTEGER) not in _GRANTED:
        raise MalformedError("the authority refused the request")
    signed_data = _content_of(_only(rest)).parts()
    content = _content_of(signed_data[_SignedData.ENCAP_CONTENT_INFO]).of(_OCTETS)
    # An authority may repeat a certificate, or add attribute certificates, which have another tag.
    carried = signed_data[_SignedData.CERTIFICATES].parts(_FIRST)
    certificates = [one for one in dict.fromkeys(carried) if one.tag == _SEQUENCE]
    if len(certificates) > CERTIFICATES_MAX:
        raise ValueError("too many certificates")
    signer_info = _only(signed_data[_SignedData.SIGNER_INFOS].parts(_SET)).parts()
    signer = _only([one for one in certificates if _is_named(one, signer_info[_SignerInfo.SID])])
    info = _only(_elements(content)).parts()
    hash_algorithm, hashed_message, *_ = info[_TstInfo.MESSAGE_IMPRINT].parts()
    issued_s, latest_s = _times(info)
    name = _common_name(_certificate_fields(signer)[_TbsCertificate.SUBJECT])
    if not _is_signed(signer_info, content, signer):
        raise MalformedError("its signature does not match, or uses an unsupported algorithm")
    if _algorithm_name(hash_algorithm) != _SHA256 or hashed_message.of(_OCTETS) != digest:
        raise MalformedError("it was issued for other data")
    nonce = next((int.from_bytes(part.content) for part in info[_TstInfo.ACCURACY :] if part.tag == _INTEGER), None)
    return Token(response, issued_s, latest_s, name, signer.raw, tuple(one.raw for one in certificates), nonce)


def _content_of(content_info: _Element) -> _Element:
    """Return the content of a ContentInfo or an EncapsulatedContentInfo (RFC 5652, 3 and 5.2)."""
    _content_type, content, *_ = content_info.parts()
    return _only(content.parts(_FIRST))


def _is_named(certificate: _Element, signer_id: _Element) -> bool:
    """Return whether a certificate has this issuer and serial number, or this key identifier."""
    with suppress(*_BAD_CERTIFICATE):
        if signer_id.tag == _SEQUENCE:
            fields = _certificate_fields(certificate)
            return signer_id.content == fields[_TbsCertificate.ISSUER].raw + fields[_TbsCertificate.SERIAL_NUMBER].raw
        extensions = x509.load_der_x509_certificate(certificate.raw).extensions
        key_identifier = signer_id.of(_SUBJECT_KEY_IDENTIFIER)
        return key_identifier == extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest
    return False


def _certificate_fields(certificate: _Element) -> list[_Element]:
    tbs_certificate, *_ = certificate.parts()
    return tbs_certificate.parts()


def _common_name(name: _Element) -> str:
    pairs = [pair.parts() for group in name.parts() for pair in group.parts(_SET)]
    names = [values[0].content for kind, *values in pairs if kind.of(_OID).hex() == _COMMON_NAME]
    return re.sub(rb"[^ -~]", b"?", names[0]).decode() if names else "an unnamed authority"


def _times(info: Sequence[_Element]) -> tuple[int, int]:
    """Return the time of a TSTInfo in whole seconds, and the latest time that its accuracy allows."""
    gen_time = info[_TstInfo.GEN_TIME].of(_TIME)
    stated = re.fullmatch(rb"(2\d{3})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)(?:\.(\d{1,9}))?Z", gen_time)
    if stated is None:
        raise ValueError("invalid time")
    *whole, fraction = stated.groups()
    year, month, day, hour, minute, second = map(int, whole)
    issued_s = calendar.timegm(datetime(year, month, day, hour, minute, second, tzinfo=UTC).timetuple())
    nanoseconds = int((fraction or b"").ljust(9, b"0"))
    units = {_INTEGER: 10**9, _MILLIS: 10**6, _MICROS: 10**3}
    has_accuracy = len(info) > _TstInfo.ACCURACY and info[_TstInfo.ACCURACY].tag == _SEQUENCE
    for part in info[_TstInfo.ACCURACY].parts() if has_accuracy else ():
        if part.tag not in units or len(part.content) > 2:
            raise ValueError("invalid accuracy")
        nanoseconds += units[part.tag] * int.from_bytes(part.content)
    return issued_s, issued_s - (-nanoseconds // 10**9)


def _is_signed(signer_info: Sequence[_Element], content: bytes, certificate: _Element) -> bool:
    """Return whether the key in a certificate signed `content` as a TSTInfo."""
    algorithm = _HASHES.get(_algorithm_name(signer_info[_SignerInfo.DIGEST_ALGORITHM]))
    pairs = [attribute.parts() for attribute in signer_info[_SignerInfo.SIGNED_ATTRS].parts(_FIRST)]
    attributes = {kind.of(_OID).hex(): values.parts(_SET)[0].content for kind, values, *_ in pairs}
    signed = bytes([_SET]) + signer_info[_SignerInfo.SIGNED_ATTRS].raw[1:]
    signature = signer_info[_SignerInfo.SIGNATURE].of(_OCTETS)
    if algorithm is None or attributes.get(_CONTENT_TYPE) != bytes.fromhex(_TST_INFO):
        return False
    if attributes.get(_MESSAGE_DIGEST) != hashlib.new(algorithm.name, content).digest():
        return False
    with suppress(*_BAD_CERTIFICATE):
        _check_signature(certificate, signer_info[_SignerInfo.SIGNATURE_ALGORITHM], algorithm, signed, signature)
        return True
    return False


def _check_signature(
    certificate: _Element, scheme: _Element, algorithm: hashes.HashAlgorithm | None, message: bytes, signature: bytes
) -> None:
    """Raise one of `_BAD_CERTIFICATE` unless a certificate's key signed a message. `algorithm` is its hash."""
    key = serialization.load_der_public_key(
        _certificate_fields(certificate)[_TbsCertificate.SUBJECT_PUBLIC_KEY_INFO].raw
    )
    name = _algorithm_name(scheme)
    pss = None
    if name == _RSA_PSS:
        pss, algorithm = _pss_parameters(_algorithm_parameters(scheme))
    algorithm = algorithm or _SIGNED_WITH[name]
    if isinstance(key, rsa.RSAPublicKey) and 2048 <= key.key_size <= 8192 and not key.public_numbers().e >> 64:
        key.verify(signature, message, pss or padding.PKCS1v15(), algorithm)
    elif isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in {"secp256r1", "secp384r1", "secp521r1"}:
        key.verify(signature, message, ec.ECDSA(algorithm))
    else:
        raise ValueError("unsupported key")


def _algorithm_name(identifier: _Element) -> str:
    algorithm, *_ = identifier.parts()
    return algorithm.of(_OID).hex()


def _algorithm_parameters(identifier: _Element) -> _Element:
    _algorithm, parameters, *_ = identifier.parts()
    return parameters


def _pss_parameters(parameters: _Element) -> tuple[padding.PSS, hashes.HashAlgorithm]:
    fields = {part.tag - _FIRST: _only(_elements(part.content)) for part in parameters.parts()}
    salt = (
        int.from_bytes(fields[_PssParameters.SALT_LENGTH].of(_INTEGER)) if _PssParameters.SALT_LENGTH in fields else 20
    )
    mask_algorithm = fields[_PssParameters.MASK_GEN_ALGORITHM]
    if _algorithm_name(mask_algorithm) != _MGF1 or salt > 1024:
        raise ValueError("unsupported parameters")
    mask = padding.MGF1(_HASHES[_algorithm_name(_algorithm_parameters(mask_algorithm))])
    return padding.PSS(mask, salt), _HASHES[_algorithm_name(fields[_PssParameters.HASH_ALGORITHM])]


def trusted_root(token: Token, roots: Sequence[Certificate]) -> Certificate | None:
    """Return the first of `roots` that certified the token's signer for timestamping at the token's time, or None.

    Each of `roots` is trusted by itself, even if it is an intermediate certificate or the signer's own.
    """
    at = datetime.fromtimestamp(token.issued_s, UTC)
    for root in roots:
        with suppress(*_BAD_CERTIFICATE):
            if _leads_to(root, token, at):
                return root
    return None


def _leads_to(root: Certificate, token: Token, at: datetime) -> bool:
    """Return whether a path leads from the token's signer to `root`. Raises one of `_BAD_CERTIFICATE`."""
    signer = x509.load_der_x509_certificate(token.signer)
    if not _may_timestamp(signer) or not _is_usable(signer, at):
        return False
    if signer == root:
        return True
    others = list[Certificate]()
    for encoded in token.certificates:
        with suppress(*_BAD_CERTIFICATE):  # the path may not need it
            others.append(x509.load_der_x509_certificate(encoded))
    level = [signer]
    for depth in range(len(others)):
        if any(_has_issued(root, one, depth, at) for one in level):
            return True
        others = [one for one in others if one not in level]
        level = [issuer for issuer in others if any(_has_issued(issuer, one, depth, at) for one in level)]
    return False


def _may_timestamp(signer: Certificate) -> bool:
    purposes = signer.extensions.get_extension_for_class(x509.ExtendedKeyUsage)
    usages = [one.value for one in signer.extensions if isinstance(one.value, x509.KeyUsage)]
    may_sign = all(usage.digital_signature or usage.content_commitment for usage in usages)
    return may_sign and purposes.critical and [*purposes.value] == [ExtendedKeyUsageOID.TIME_STAMPING]


def _element_of(certificate: Certificate) -> _Element:
    return _only(_elements(certificate.public_bytes(serialization.Encoding.DER)))


def _is_usable(certificate: Certificate, at: datetime) -> bool:
    """Return whether a certificate is valid at a time, and has no restriction that excludes timestamping."""
    for extension in certificate.extensions:
        if extension.critical and extension.oid.dotted_string not in _UNDERSTOOD:
            return False
        value = extension.value
        if isinstance(value, x509.ExtendedKeyUsage) and _PURPOSES.isdisjoint(value):
            return False
    return certificate.not_valid_before_utc <= at <= certificate.not_valid_after_utc


def _has_issued(issuer: Certificate, certificate: Certificate, depth: int, at: datetime) -> bool:
    """Return whether `issuer` validly signed a certificate that is `depth` steps above the token's signer."""
    with suppress(*_BAD_CERTIFICATE):
        body, scheme, signature = _element_of(certificate).parts()
        fields, above = body.parts(), _element_of(issuer)
        if fields[_TbsCertificate.ISSUER] != _certificate_fields(above)[_TbsCertificate.SUBJECT]:
            return False
        unused_bits, signature_bytes = signature.content[0], signature.content[1:]
        if fields[_TbsCertificate.SIGNATURE] != scheme or unused_bits:
            return False
        _check_signature(above, scheme, None, body.raw, signature_bytes)
        limits = issuer.extensions.get_extension_for_class(x509.BasicConstraints).value
        usages = [one.value for one in issuer.extensions if isinstance(one.value, x509.KeyUsage)]
        return (
            limits.ca
            and (limits.path_length is None or depth <= limits.path_length)
            and all(usage.key_cert_sign for usage in usages)
            and _is_usable(issuer, at)
        )
    return False


def read_roots(data: bytes) -> tuple[Certificate, ...]:
    """Return the certificates in a PEM or DER file. Raises MalformedError."""
    with suppress(*_BAD_CERTIFICATE):
        return (x509.load_der_x509_certificate(data),)
    try:
        return tuple(x509.load_pem_x509_certificates(data))
    except _BAD_CERTIFICATE:
        raise MalformedError("it contains no valid certificate in PEM or DER format") from None


@cache
def pinned_roots() -> tuple[Certificate, ...]:
    """Return the root certificates that ship with Lucid."""
    return read_roots(Path(__file__).with_name("timestamp_roots.pem").read_bytes())


def fingerprint(certificate: Certificate) -> str:
    """Return the SHA-256 of a certificate in hex."""
    return certificate.fingerprint(hashes.SHA256()).hex()
