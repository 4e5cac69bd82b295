"""JSON Web Signatures in compact form (RFC 7515), with RSA or elliptic-curve keys.

The family of algorithms is chosen by the key, never by the token's header alone: "none" and symmetric algorithms do not
exist here.
"""

import base64
import binascii
import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

import orjson
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature, encode_dss_signature

PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey
PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
_HASHES: dict[str, hashes.HashAlgorithm] = {"256": hashes.SHA256(), "384": hashes.SHA384(), "512": hashes.SHA512()}
_CURVES: dict[str, ec.EllipticCurve] = {"P-256": ec.SECP256R1(), "P-384": ec.SECP384R1(), "P-521": ec.SECP521R1()}
ALGORITHMS = tuple(family + bits for family in ("RS", "PS", "ES") for bits in _HASHES)
MAX_TOKEN_BYTES = 16 * 1024


class TokenError(Exception):
    """A token is malformed or its signature is invalid."""


def encode_segment(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode("ascii")


def decode_segment(text: str) -> bytes:
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True)
    except (binascii.Error, ValueError) as error:
        raise TokenError("token segment is not base64url") from error


def key_id(key: PublicKey) -> str:
    """Return the key ID (``kid``): the SHA-256 of the key's DER form, as upstream computes it."""
    der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return encode_segment(hashlib.sha256(der).digest())


def sign(claims: Mapping[str, Any], key: PrivateKey) -> str:
    header = {"alg": _algorithm(key.public_key()), "kid": key_id(key.public_key())}
    signed = f"{encode_segment(orjson.dumps(header))}.{encode_segment(orjson.dumps(dict(claims)))}"
    digest = _HASHES[header["alg"][2:]]
    if isinstance(key, rsa.RSAPrivateKey):
        signature = key.sign(signed.encode("ascii"), padding.PKCS1v15(), digest)
    else:
        numbers = decode_dss_signature(key.sign(signed.encode("ascii"), ec.ECDSA(digest)))
        signature = b"".join(number.to_bytes(_width(key.public_key()), "big") for number in numbers)
    return f"{signed}.{encode_segment(signature)}"


def unverified_claims(token: str) -> dict[str, Any]:
    """Return the claims without verifying the signature. Use them only to choose the verifier.

    Raises:
        TokenError: it is not a compact JWS with a JSON object inside.

    """
    return _object(_segments(token)[1])


def verify(token: str, keys: Mapping[str, PublicKey], algorithms: Sequence[str] = ALGORITHMS) -> dict[str, Any]:
    """Verify a JWT's signature and return its claims.

    ``keys`` are the trusted public keys by key ID; ``algorithms`` are the accepted values of the ``alg`` header.

    Raises:
        TokenError: malformed, an unknown key, another algorithm than the key's, or a wrong signature.

    """
    head, body, signature = _segments(token)
    header = _object(head)
    if header.get("alg") not in algorithms or "crit" in header:
        raise TokenError("token signature does not hold: its algorithm is not accepted")
    name = str(header.get("kid"))
    candidates = [keys[name]] if name in keys else list(keys.values())
    if not any(_holds(header, f"{head}.{body}".encode("ascii"), decode_segment(signature), key) for key in candidates):
        raise TokenError("token signature does not hold")
    return _object(body)


def key_set(keys: Mapping[str, PublicKey]) -> dict[str, Any]:
    """The keys as a JSON Web Key Set (RFC 7517)."""
    return {"keys": [_web_key(name, key) for name, key in keys.items()]}


def read_key_set(document: Mapping[str, Any]) -> dict[str, PublicKey]:
    """Parse a JSON Web Key Set and return its signing keys by key ID. Other keys are ignored.

    Raises:
        TokenError: it is malformed.

    """
    keys: dict[str, PublicKey] = {}
    try:
        for position, key in enumerate(key for key in document["keys"] if key.get("use", "sig") == "sig"):
            name = str(key.get("kid", position))
            if key["kty"] == "RSA":
                keys[name] = rsa.RSAPublicNumbers(_number(key["e"]), _number(key["n"])).public_key()
            elif key["kty"] == "EC" and key["crv"] in _CURVES:
                point = ec.EllipticCurvePublicNumbers(_number(key["x"]), _number(key["y"]), _CURVES[key["crv"]])
                keys[name] = point.public_key()
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise TokenError(f"malformed key set: {error!r}") from error
    return keys


def _number(segment: str) -> int:
    return int.from_bytes(decode_segment(segment), "big")


def _algorithm(key: PublicKey) -> str:
    return "RS256" if isinstance(key, rsa.RSAPublicKey) else f"ES{min(key.curve.key_size, 512)}"


def _width(key: ec.EllipticCurvePublicKey) -> int:
    return (key.curve.key_size + 7) // 8


def _segments(token: str) -> tuple[str, str, str]:
    parts = token.split(".")
    if len(parts) != 3 or len(token) > MAX_TOKEN_BYTES or not token.isascii():
        raise TokenError("token is not a compact JWS")
    return parts[0], parts[1], parts[2]


def _object(segment: str) -> dict[str, Any]:
    try:
        value = orjson.loads(decode_segment(segment))
    except orjson.JSONDecodeError as error:
        raise TokenError("token segment is not JSON") from error
    if not isinstance(value, dict):
        raise TokenError("token segment is not a JSON object")
    return value


def _holds(header: Mapping[str, Any], signed: bytes, signature: bytes, key: PublicKey) -> bool:
    family, digest = header["alg"][:2], _HASHES[header["alg"][2:]]
    try:
        if isinstance(key, rsa.RSAPublicKey):
            if family == "ES":
                return False
            scheme = padding.PKCS1v15() if family == "RS" else padding.PSS(padding.MGF1(digest), padding.PSS.AUTO)
            key.verify(signature, signed, scheme, digest)
        else:
            if header["alg"] != _algorithm(key) or len(signature) != 2 * _width(key):
                return False
            r, s = signature[: _width(key)], signature[_width(key) :]
            der = encode_dss_signature(int.from_bytes(r, "big"), int.from_bytes(s, "big"))
            key.verify(der, signed, ec.ECDSA(digest))
    except InvalidSignature:
        return False
    return True


def _web_key(name: str, key: PublicKey) -> dict[str, Any]:
    if isinstance(key, rsa.RSAPublicKey):
        numbers = key.public_numbers()
        modulus = numbers.n.to_bytes((numbers.n.bit_length() + 7) // 8, "big")
        exponent = numbers.e.to_bytes((numbers.e.bit_length() + 7) // 8, "big")
        return {
            "use": "sig",
            "kty": "RSA",
            "kid": name,
            "alg": "RS256",
            "n": encode_segment(modulus),
            "e": encode_segment(exponent),
        }
    point = key.public_numbers()
    return {
        "use": "sig",
        "kty": "EC",
        "kid": name,
        "crv": f"P-{key.curve.key_size}",
        "alg": _algorithm(key),
        "x": encode_segment(point.x.to_bytes(_width(key), "big")),
        "y": encode_segment(point.y.to_bytes(_width(key), "big")),
    }
