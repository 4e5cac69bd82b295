"""The extensions oidc and headers_setter, between a real receiver and a real exporter."""

import json

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire import jws
from sextant._shared.wire.http.messages import Headers
from sextant._systems.collector.component import PermanentError
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.interfaces import UnauthenticatedError
from sextant._systems.collector.pdata.payload import Client
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.http_stub import answering
from sextant._tools.testkit.telemetry import settings_for, spans
from sextant._tools.testkit.telemetry_data import configured
from tests.support.collectors import PROTOBUF, eventually, post
from tests.support.telemetry import started

KEY, OTHER_KEY = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
ISSUER = "https://login.example.com"


def key_set(key) -> str:
    return json.dumps(jws.key_set({jws.key_id(key.public_key()): key.public_key()}))


def token(key=KEY, **changes) -> str:
    claims = {"iss": ISSUER, "aud": "collector", "sub": "1", "exp": SystemClock().now() + 3600, "team": "a"} | changes
    return jws.sign({name: value for name, value in claims.items() if value is not None}, key)


def extension(type_: str, config: str):
    factory, values = configured("telemetry.extension", type_, config)
    return factory.create(values, {"settings": settings_for(type_)})


def bearer(text: str) -> Headers:
    return Headers([("authorization", f"Bearer {text}")])


async def test_the_caller_of_a_discovered_issuer_becomes_the_tenant_of_a_queued_export():
    async with answering({"/keys": key_set(KEY), "/v1/traces": ""}) as server:
        discovery = {"issuer": server.url, "jwks_uri": f"{server.url}/keys"}
        server.texts["/.well-known/openid-configuration"] = json.dumps(discovery)
        config = f"""
        extensions:
          oidc: {{issuer_url: "{server.url}", audience: collector, username_claim: team, groups_claim: groups}}
          bearertokenauth: {{token: secret}}
          headers_setter:
            additional_auth: bearertokenauth
            headers:
              - {{key: X-Scope-OrgID, from_attribute: subject}}
              - {{key: X-Groups, from_attribute: membership}}
              - {{key: X-Region, from_context: Region}}
              - {{key: X-Zone, from_context: zone, default_value: none}}
              - {{key: X-Kept, value: new, action: insert}}
              - {{key: X-Changed, value: new, action: update}}
              - {{key: X-Absent, value: new, action: update}}
              - {{key: X-Gone, action: delete}}
        receivers:
          otlp:
            protocols: {{http: {{endpoint: "127.0.0.1:0", include_metadata: true, auth: {{authenticator: oidc}}}}}}
        exporters:
          otlphttp:
            endpoint: {server.url}
            headers: {{X-Kept: old, X-Changed: old, X-Gone: old}}
            auth: {{authenticator: headers_setter}}
        service:
          extensions: [headers_setter, oidc, bearertokenauth]
          pipelines: {{traces: {{receivers: [otlp], exporters: [otlphttp]}}}}
        """
        async with collector(config) as running:
            port, body = running.address("otlp", "http")[1], spans("a").data
            assert await post(port, "traces", body) == 401
            for key, status in ((OTHER_KEY, 401), (KEY, 200)):
                header = ("authorization", f"Bearer {token(key, iss=server.url, groups=['x', 'y'])}")
                assert await post(port, "traces", body, PROTOBUF, header, ("region", "eu")) == status
            await eventually(lambda: server.requests[-1].path == "/v1/traces")
    assert {name: value for name, value in server.requests[-1].headers if name.startswith(("x-", "auth"))} == {
        "authorization": "Bearer secret",
        "x-scope-orgid": "a",
        "x-groups": '["x","y"]',
        "x-region": "eu",
        "x-zone": "none",
        "x-kept": "old",
        "x-changed": "new",
    }


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"key": OTHER_KEY}, "signature does not hold"),
        ({"iss": "https://other.example.com"}, "issued by"),
        ({"aud": ["a", "b"]}, "meant for"),
        ({"aud": None}, "meant for"),
        ({"exp": 1}, "expired"),
        ({"exp": None}, "must be numbers"),
        ({"nbf": 2**40}, "not yet valid"),
        ({"team": 7}, "not a string"),
    ],
)
async def test_a_token_is_refused_with_the_cause(changes, message, tmp_path):
    (tmp_path / "keys").write_text(key_set(KEY))
    config = f"{{issuer_url: {ISSUER}, audience: collector, username_claim: team, public_keys_file: {tmp_path}/keys}}"
    async with started(extension("oidc", config)) as oidc:
        assert (await oidc.authenticate(bearer(token(aud=["b", "collector"]))))["claims.team"] == "a"
        with pytest.raises(UnauthenticatedError, match=message):
            await oidc.authenticate(bearer(token(**changes)))


async def test_each_provider_trusts_only_its_own_keys_and_follows_its_file(tmp_path):
    for name, key in (("a", KEY), ("b", OTHER_KEY)):
        (tmp_path / name).write_text(key_set(key))
    providers = [{"issuer_url": one, "audience": "collector", "public_keys_file": f"{tmp_path}/{one}"} for one in "ab"]
    async with started(extension("oidc", json.dumps({"providers": providers}))) as oidc:
        assert (await oidc.authenticate(bearer(token(OTHER_KEY, iss="b"))))["subject"] == "1"
        for wrong in (token(iss="b"), token(iss="c"), "a.b", "a b"):
            with pytest.raises(UnauthenticatedError):
                await oidc.authenticate(bearer(wrong))
        (tmp_path / "a").rename(tmp_path / "b")
        assert await oidc.authenticate(bearer(token(iss="b")))
        with pytest.raises(UnauthenticatedError, match="cannot be read"):
            await oidc.authenticate(bearer(token(iss="a")))


@pytest.mark.parametrize(
    ("type_", "config", "message"),
    [
        ("oidc", "{issuer_url: a}", "no Audience"),
        ("oidc", "{audience: a}", "no IssuerURL"),
        ("headers_setter", "{}", "missing headers"),
        ("headers_setter", "headers: [{key: a}]", "missing header source"),
        ("headers_setter", "headers: [{key: a, value: b, from_context: c}]", "invalid header source"),
        ("headers_setter", "headers: [{key: 'a: b', value: b}]", "invalid header name"),
    ],
)
def test_mistakes_in_the_configuration(type_, config, message):
    with pytest.raises(InvalidError, match=message):
        extension(type_, config)


@pytest.mark.parametrize("values", [("a", "b"), ("a\r\nx-admin: 1",)])
async def test_an_ambiguous_or_unsafe_value_is_not_sent(values):
    setter = extension("headers_setter", "headers: [{key: a, from_context: b}]")
    with pytest.raises(PermanentError):
        await setter.edited([], Client(metadata={"b": values}))


def test_a_missing_additional_authenticator_is_reported_when_an_exporter_starts():
    with pytest.raises(SextantError, match="oauth2client"):
        extension("headers_setter", "{additional_auth: oauth2client, headers: [{key: a, value: b}]}").check()
