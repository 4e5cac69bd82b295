"""Compact JWS: what is signed verifies, everything else does not."""

import orjson
import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.wire import jws

KEY = ec.generate_private_key(ec.SECP256R1())
KEYS: dict[str, jws.PublicKey] = {jws.key_id(KEY.public_key()): KEY.public_key()}
CLAIMS = {"iss": "https://issuer.test", "sub": "system:serviceaccount:a:b", "n": 1}


def rs256(claims: dict[str, object], key: rsa.RSAPrivateKey) -> str:
    head = jws.encode_segment(orjson.dumps({"alg": "RS256", "kid": jws.key_id(key.public_key())}))
    signed = f"{head}.{jws.encode_segment(orjson.dumps(claims))}"
    return f"{signed}.{jws.encode_segment(key.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"


def test_round_trip():
    assert jws.verify(jws.sign(CLAIMS, KEY), KEYS) == CLAIMS


def test_rs256_is_verified():
    key = rsa.generate_private_key(65537, 2048)
    assert jws.verify(rs256(CLAIMS, key), {"k": key.public_key()}) == CLAIMS


@pytest.mark.slow
@pytest.mark.parametrize("salt_length", [padding.PSS.DIGEST_LENGTH, padding.PSS.MAX_LENGTH], ids=["digest", "longest"])
def test_a_pss_salt_may_have_any_length(salt_length):
    key, digest = rsa.generate_private_key(65537, 2048), hashes.SHA384()
    head, body, other = (jws.encode_segment(orjson.dumps(part)) for part in ({"alg": "PS384"}, CLAIMS, {}))
    scheme = padding.PSS(padding.MGF1(digest), salt_length)
    signature = jws.encode_segment(key.sign(f"{head}.{body}".encode(), scheme, digest))
    assert jws.verify(f"{head}.{body}.{signature}", {"k": key.public_key()}, jws.ALGORITHMS) == CLAIMS
    with pytest.raises(jws.TokenError):
        jws.verify(f"{head}.{other}.{signature}", {"k": key.public_key()}, jws.ALGORITHMS)


@pytest.mark.slow
@given(st.integers(min_value=0), st.integers(min_value=1, max_value=255))
def test_no_changed_byte_verifies(position: int, flip: int):
    token = jws.sign(CLAIMS, KEY)
    index = position % len(token)
    changed = token[:index] + chr((ord(token[index]) ^ flip) & 0x7F) + token[index + 1 :]
    try:
        claims = jws.verify(changed, KEYS)
    except jws.TokenError:
        return
    # Only bits that base64 ignores may change without notice.
    assert claims == CLAIMS


@pytest.mark.parametrize("token", ["", "a.b", "a.b.c.d", "....", "\N{SNOWMAN}.a.b", "x" * 20000])
def test_garbage_is_a_token_error(token: str):
    with pytest.raises(jws.TokenError):
        jws.verify(token, KEYS)


def test_algorithm_none_and_foreign_keys_are_refused():
    head = jws.encode_segment(orjson.dumps({"alg": "none"}))
    with pytest.raises(jws.TokenError, match="does not hold"):
        jws.verify(f"{head}.{jws.encode_segment(orjson.dumps(CLAIMS))}.", KEYS)
    other = ec.generate_private_key(ec.SECP256R1())
    with pytest.raises(jws.TokenError, match="does not hold"):
        jws.verify(jws.sign(CLAIMS, other), KEYS)


def test_key_set_names_curve_and_coordinates():
    (entry,) = jws.key_set(KEYS)["keys"]
    assert (entry["kty"], entry["crv"], entry["alg"], entry["use"]) == ("EC", "P-256", "ES256", "sig")
    assert len(jws.decode_segment(entry["x"])) == len(jws.decode_segment(entry["y"])) == 32


@pytest.mark.parametrize("curve", [ec.SECP256R1(), ec.SECP384R1(), ec.SECP521R1()])
def test_a_key_set_reads_back_and_verifies(curve):
    key = ec.generate_private_key(curve)
    token = jws.sign(CLAIMS, key)
    assert orjson.loads(jws.decode_segment(token.partition(".")[0])).keys() == {"alg", "kid"}
    assert (
        jws.verify(token, jws.read_key_set(jws.key_set({"other": KEY.public_key(), "k": key.public_key()}))) == CLAIMS
    )


@pytest.mark.parametrize(("algorithm", "allowed"), [("HS256", ["HS256"]), ("none", ["none"]), ("ES256", ["RS256"])])
def test_only_allowed_asymmetric_algorithms_are_accepted(algorithm, allowed):
    head = jws.encode_segment(orjson.dumps({"alg": algorithm}))
    with pytest.raises(jws.TokenError, match="algorithm is not accepted"):
        jws.verify(f"{head}.{jws.sign(CLAIMS, KEY).partition('.')[2]}", KEYS, allowed)
