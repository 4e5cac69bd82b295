"""Identity and policy between two real sidecars."""

import json

import pytest
import pytest_asyncio

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._systems.mesh.ca.authority import Authority
from tests.support.meshes import TokenIssuer, needs_envoy, obj, settings

pytestmark = [*needs_envoy, pytest.mark.asyncio(loop_scope="module"), pytest.mark.xdist_group("mesh-security")]
ISSUER = TokenIssuer()
TOKENS = obj("RequestAuthentication", f"jwtRules: [{{issuer: 'https://login.test', jwks: {json.dumps(ISSUER.jwks)}}}]")
STRICT = obj("PeerAuthentication", "mtls: {mode: STRICT}", "istio-system/default")


@pytest_asyncio.fixture(scope="module", loop_scope="module", autouse=True)
async def vault(mesh):
    await mesh.service("vault", sidecar=True)


async def takes_plain_text(mesh):
    client = HttpClient("http://{}:{}".format(*mesh.addresses["vault-v1"]))
    try:
        return (await client.request("GET", "/")).status == 200
    except TransportError:
        return False
    finally:
        await client.close()


@pytest.mark.parametrize(
    ("mode", "is_mutual", "is_open"), [("UNSET", True, False), ("PERMISSIVE", True, True), ("DISABLE", False, True)]
)
async def test_a_workloads_mode_goes_before_the_meshs(mesh, mode, is_mutual, is_open):
    await mesh.apply(
        STRICT, obj("PeerAuthentication", f"selector: {{matchLabels: {{app: vault}}}}, mtls: {{mode: {mode}}}")
    )
    answer = await mesh.get("http://vault/", {"x-forwarded-client-cert": "URI=forged"})
    seen = answer.received.get("x-forwarded-client-cert", "")
    assert (answer.status, "forged" in seen) == (200, False)
    assert seen.endswith("URI=spiffe://cluster.local/ns/default/sa/client") == is_mutual
    assert await takes_plain_text(mesh) == is_open


@pytest.mark.parametrize(
    ("spec", "meets", "misses"),
    [
        ("from: [{source: {principals: [cluster.local/ns/default/sa/client]}}]", {}, {"source": "stranger"}),
        (
            "from: [{source: {notServiceAccounts: [stranger]}}], when: [{key: source.namespace, values: ['def*']}]",
            {},
            {"source": "stranger"},
        ),
        ("to: [{operation: {methods: [GET], hosts: ['VAU*']}}]", {}, {"method": "DELETE"}),
        ("to: [{operation: {paths: ['/a/{*}/c']}}]", {"url": "http://vault/a/b/c?d"}, {"url": "http://vault/a/b/b/c"}),
        ("when: [{key: 'request.headers[X-Key]', values: ['*1']}]", {"headers": {"x-key": "01"}}, {}),
        ("from: [{source: {requestPrincipals: ['*']}}]", {"headers": ISSUER.bearer()}, {}),
        (
            "from: [{source: {requestPrincipals: ['https://login.test/a']}}]",
            {"headers": ISSUER.bearer(sub="a")},
            {"headers": ISSUER.bearer()},
        ),
        (
            "when: [{key: 'request.auth.claims[a][groups]', values: [x]}]",
            {"headers": ISSUER.bearer(a={"groups": ["y", "x"]})},
            {"headers": ISSUER.bearer(a="x")},
        ),
    ],
)
async def test_a_rule_allows_or_denies_and_explain_agrees(mesh, spec, meets, misses):
    for action, statuses in (("ALLOW", [200, 403]), ("DENY", [403, 200])):
        await mesh.apply(TOKENS, obj("AuthorizationPolicy", f"action: {action}, rules: [{{{spec}}}]"))
        requests = [{"url": "http://vault/", **one} for one in (meets, misses)]
        assert [(await mesh.get(**one)).status for one in requests] == statuses
        assert [mesh.explain(**one).status or 200 for one in requests] == statuses


async def test_no_other_issuer_can_claim_a_request_principal(mesh):
    issuers = ("https://id.test", "https://id.test/partners")
    rules = ", ".join(f"{{issuer: '{issuer}', jwks: {json.dumps(ISSUER.jwks)}}}" for issuer in issuers)
    tokens = [
        ISSUER.bearer(iss=issuers[0], sub="ann"),
        ISSUER.bearer(iss=issuers[1], sub="ann"),
        ISSUER.bearer(iss=issuers[0], sub="partners/ann"),
    ]
    for action, principal, statuses in (
        ("ALLOW", "https://id.test/*", [200, 403, 200]),
        ("ALLOW", "https://id.test/partners/*", [403, 200, 403]),
        ("DENY", "https://id.test/partners/ann", [200, 403, 403]),
    ):
        policy = f"action: {action}, rules: [{{from: [{{source: {{requestPrincipals: ['{principal}']}}}}]}}]"
        await mesh.apply(obj("RequestAuthentication", f"jwtRules: [{rules}]"), obj("AuthorizationPolicy", policy))
        assert [(await mesh.get("http://vault/", token)).status for token in tokens] == statuses


async def test_an_external_name_reaches_its_target_by_mutual_tls(mesh):
    await mesh.apply(
        STRICT,
        settings("meshMTLS: {minProtocolVersion: TLSV1_3}"),
        obj("Service", "type: ExternalName, externalName: vault.default.svc.cluster.local", "safe"),
        obj("Sidecar", "outboundTrafficPolicy: {mode: REGISTRY_ONLY}"),
    )
    assert (await mesh.get("http://safe/")).workload == "vault-v1"


async def test_an_empty_policy_allows_nothing_and_audit_and_dry_run_deny_nothing(mesh):
    await mesh.apply(obj("AuthorizationPolicy"))
    assert (await mesh.get("http://vault/")).status == 403
    await mesh.apply(
        obj("AuthorizationPolicy", annotations={"istio.io/dry-run": "true"}),
        obj("AuthorizationPolicy", "action: AUDIT, rules: [{}]", "audit"),
    )
    assert (await mesh.get("http://vault/")).status == 200


async def test_tokens_fail_until_their_keys_are_fetched(mesh):
    published = []

    async def keys(request):
        return Response(200, [], "".join(published).encode())

    await mesh.service("login", handler=keys)
    await mesh.apply(
        obj(
            "RequestAuthentication",
            f"jwtRules: [{{issuer: 'https://login.test', jwksUri: 'http://127.0.0.1:{mesh.addresses['login-v1'][1]}/keys'}}]",
        )
    )
    assert (await mesh.get("http://vault/", ISSUER.bearer())).status == 401
    published.append(ISSUER.jwks)
    while (await mesh.get("http://vault/", ISSUER.bearer())).status != 200:
        await SystemClock().sleep(0.05)
    await mesh.settle()
    tokens = ({}, TokenIssuer().bearer(), ISSUER.bearer(exp=1), ISSUER.bearer(iss="else"))
    assert [(await mesh.get("http://vault/", one)).status for one in tokens] == [200, 401, 401, 401]


async def test_an_external_authorizer_decides_and_a_missing_one_denies(mesh):
    policy = obj(
        "AuthorizationPolicy",
        "action: CUSTOM, provider: {name: judge}, rules: [{to: [{operation: {paths: [/admin]}}]}]",
    )
    await mesh.apply(
        policy,
        settings(
            "extensionProviders: [{name: judge, envoyExtAuthzHttp: {service: other.default.svc.cluster.local, port: "
            "80, includeRequestHeadersInCheck: [x-status]}}]"
        ),
    )
    for path, status in (("/", 200), ("/admin", 200), ("/admin", 402)):
        assert (await mesh.get(f"http://vault{path}", {"x-status": str(status)})).status == status
    assert mesh.arrivals == ["vault-v1", "other-v1", "vault-v1", "other-v1"]
    await mesh.apply(policy)
    assert (await mesh.get("http://vault/admin")).status == 403


async def test_certificates_and_the_root_are_replaced_without_a_failed_request(mesh):
    await mesh.apply(
        STRICT,
        obj("DestinationRule", "host: vault, trafficPolicy: {connectionPool: {http: {maxRequestsPerConnection: 1}}}"),
    )
    issuer, now, seen = mesh.control.issuer, SystemClock().now(), set()
    old, new = issuer.authority, Authority.create("next", now)
    both = {"root-cert.pem": (old.roots + new.roots).encode()}
    for files in (old.files | both, new.files | both, new.files):
        issuer.authority = Authority(files)
        issuer.expire(now)
        mesh.control.changed()
        while not mesh.control.is_settled:
            assert (await mesh.get("http://vault/")).status == 200
        seen.add((await mesh.get("http://vault/")).received["x-forwarded-client-cert"])
    assert len(seen) == 3
