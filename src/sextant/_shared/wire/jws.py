"""JSON Web Signatures in compact form (RFC 7515), with RSA or elliptic-curve keys, on PyJWT.

The family of algorithms is chosen by the key, never by the token's header alone: "none" and symmetric algorithms do not
exist here. PyJWT is imported at the first use, as it brings an HTTP client that would slow every start.
"""

import base64
import binascii
import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from importlib import import_module
from typing import Any

import orjson
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa

PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey
PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
ALGORITHMS = tuple(family + bits for family in ("RS", "PS", "ES") for bits in ("256", "384", "512"))
MAX_TOKEN_BYTES = 16 * 1024
_CURVES = ("P-256", "P-384", "P-521")
_PUBLIC_MEMBERS = {"RSA": ("kty", "n", "e"), "EC": ("kty", "crv", "x", "y")}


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
    header = {"kid": key_id(key.public_key()), "typ": None}
    signer = _jwt().Key.load(key, _algorithm(key.public_key()))
    return str(_jwt().api_jws.encode(orjson.dumps(dict(claims)), signer, headers=header))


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
    header = _object(_segments(token)[0])
    algorithm = header.get("alg")
    if algorithm not in algorithms or algorithm not in ALGORITHMS or "crit" in header:
        raise TokenError("token signature does not hold: its algorithm is not accepted")
    name = str(header.get("kid"))
    jwt = _jwt()
    for key in [keys[name]] if name in keys else keys.values():
        if algorithm == _algorithm(key) or (isinstance(key, rsa.RSAPublicKey) and not algorithm.startswith("ES")):
            with suppress(jwt.PyJWTError):
                _verifier().decode(token, jwt.Key.load(key, algorithm, jws=_verifier()), [algorithm])
                return unverified_claims(token)
    raise TokenError("token signature does not hold")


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
            if key["kty"] == "RSA" or (key["kty"] == "EC" and key["crv"] in _CURVES):
                keys[str(key.get("kid", position))] = _jwt().PyJWK(_public_members(key)).key
    except (KeyError, TypeError, ValueError, AttributeError, _jwt().PyJWTError) as error:
        raise TokenError(f"malformed key set: {error!r}") from error
    return keys


def _algorithm(key: PublicKey) -> str:
    return "RS256" if isinstance(key, rsa.RSAPublicKey) else f"ES{min(key.curve.key_size, 512)}"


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


def _jwt() -> Any:
    return import_module("jwt")


@cache
def _verifier() -> Any:
    """Return a ``PyJWS`` that accepts an RSASSA-PSS salt of any length, as go-jose does. PyJWT's wants the hash's."""

    def verify_pss(digest: hashes.HashAlgorithm, message: bytes, key: rsa.RSAPublicKey, signature: bytes) -> bool:
        try:
            key.verify(signature, message, padding.PSS(padding.MGF1(digest), padding.PSS.AUTO), digest)
        except InvalidSignature:
            return False
        return True

    verifier = _jwt().PyJWS()  # it has algorithm objects of its own
    for name in ("PS256", "PS384", "PS512"):
        algorithm = verifier.get_algorithm_by_name(name)
        algorithm.verify = partial(verify_pss, algorithm.hash_alg())
    return verifier


def _public_members(web_key: Mapping[str, Any]) -> dict[str, Any]:
    return {member: web_key[member] for member in _PUBLIC_MEMBERS[web_key["kty"]]}


def _web_key(name: str, key: PublicKey) -> dict[str, Any]:
    web_key = _jwt().get_algorithm_by_name(_algorithm(key)).to_jwk(key, as_dict=True)
    return {"use": "sig", "kid": name, "alg": _algorithm(key), **_public_members(web_key)}
