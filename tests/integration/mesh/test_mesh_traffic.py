"""Istio's traffic rules, each seen by requests through a real Envoy."""

import asyncio
import json
import random
from collections import Counter

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.http.messages import Response
from sextant._systems.mesh.model.patches import Patch
from sextant._tools.testkit.mesh import LocalMesh, MeshError
from tests.support.meshes import needs_envoy, obj, settings

pytestmark = [*needs_envoy, pytest.mark.asyncio(loop_scope="module"), pytest.mark.xdist_group("mesh-traffic")]
SUBSETS = obj(
    "DestinationRule", "host: web, subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]"
)
V1, V2 = (f"route: [{{destination: {{host: web, subset: {name}}}}}]" for name in ("v1", "v2"))


async def route(mesh, *rules):
    await mesh.apply(
        SUBSETS, obj("VirtualService", f"hosts: [web], http: [{', '.join(f'{{{one}}}' for one in rules)}]")
    )


async def spread(mesh, count, url="http://web/", headers=None):
    return Counter([(await mesh.get(url, headers)).workload for _ in range(count)])


async def test_a_service_answers_to_all_its_names(mesh):
    await mesh.apply()
    for host in ("other", "other:80", "other.default", "OTHER.default.svc", "other.default.svc.cluster.local."):
        assert (await mesh.get(f"http://{host}/")).workload == "other-v1"


@pytest.mark.quick
async def test_weights(mesh):
    await route(
        mesh,
        (
            "route: [{destination: {host: web, subset: v1}, weight: 80}, {destination: {host: web, subset: v2}, "
            "weight: 20}, {destination: {host: other}, weight: 0}]"
        ),
    )
    found = await spread(mesh, 150)
    assert found.keys() == {"web-v1", "web-v2"}
    assert 5 < found["web-v2"] < 60


MATCHES = {
    "uri: {exact: /a}": (("/a?x=1", {}), ("/ab", {})),
    "uri: {prefix: /A}, ignoreUriCase: true": (("/ab", {}), ("/b", {})),
    "uri: {regex: '/[0-9]+'}": (("/12", {}), ("/12a", {})),
    "headers: {user: {exact: jason}}": (("/", {"User": "jason"}), ("/", {"user": "Jason"})),
    "headers: {user: {}}": (("/", {"user": "x"}), ("/", {})),
    "withoutHeaders: {user: {prefix: j}}": (("/", {}), ("/", {"user": "jason"})),
    "withoutHeaders: {user: {}}": (("/", {}), ("/", {"user": "x"})),
    "queryParams: {x: {regex: '[12]'}}": (("/?y&x=2", {}), ("/?x=3&x=1", {})),
    "method: {exact: GET}, port: 80, sourceLabels: {app: client}, uri: {prefix: /b}": (("/b", {}), ("/", {})),
}


@pytest.mark.parametrize("match", MATCHES)
async def test_matches(mesh, match):
    await route(mesh, f"match: [{{sourceLabels: {{app: nobody}}}}, {{port: 81}}, {{{match}}}], {V2}", V1)
    assert [(await mesh.get(f"http://web{path}", headers)).workload for path, headers in MATCHES[match]] == [
        "web-v2",
        "web-v1",
    ]


async def test_explain_agrees_with_envoy_on_random_rules(mesh):
    rng, requests = random.Random(1), [one for pair in MATCHES.values() for one in pair]
    actions = (V1, V2, "directResponse: {status: 418}", "redirect: {uri: /x}", V1.replace("v1", "v9"))
    for _ in range(12):
        await route(mesh, *(f"match: [{{{one}}}], {rng.choice(actions)}" for one in rng.sample(list(MATCHES), 3)))
        for _ in range(15):
            request = f"http://web{rng.choice(requests)[0]}", rng.choice(requests)[1]
            answer, told = await mesh.get(*request), mesh.explain(*request)
            assert (told.status or 200) == answer.status, told
            assert told.status or told.clusters == {
                f"outbound|80|{answer.workload[4:]}|web.default.svc.cluster.local": 100
            }


async def test_rewrites_redirects_and_headers(mesh):
    await route(
        mesh,
        f"match: [{{uri: {{prefix: /old}}}}], rewrite: {{uri: /new, authority: inner}}, {V1}",
        (
            rf"match: [{{uri: {{prefix: /re}}}}], rewrite: {{uriRegexRewrite: {{match: '/re/(.*)', rewrite: "
            rf"'/\1/x'}}}}, {V1}"
        ),
        (
            "match: [{uri: {exact: /go}}], redirect: {uri: /there, authority: else, scheme: https, port: 443, "
            "redirectCode: 308}"
        ),
        "match: [{uri: {exact: /tea}}], directResponse: {status: 418, body: {string: pot}}",
        (
            "headers: {request: {set: {a: '1', host: set}, add: {b: '2'}, remove: [c]}}, route: [{destination: "
            "{host: web}, headers: {response: {add: {d: '4'}}}}]"
        ),
    )
    answer = await mesh.get("http://web/old/x?q")
    assert (answer.path, answer.received["host"]) == ("/new/x?q", "inner")
    assert (await mesh.get("http://web/re/y")).path == "/y/x"
    assert ":path=/y/x" in [one.decision for one in mesh.explain("http://web/re/y").steps]
    answer = await mesh.get("http://web/go")
    assert (answer.status, answer.headers.get("location")) == (308, "https://else/there")
    assert (await mesh.get("http://web/tea")).body == b"pot"
    answer = await mesh.get("http://web/", dict.fromkeys("abc", "0"))
    assert [*map(answer.received.get, ("a", "b", "c", "host")), answer.headers.get("d")] == [
        "1",
        "0,2",
        None,
        "set",
        "4",
    ]


async def test_faults_timeouts_retries_and_mirrors(mesh):
    await route(
        mesh,
        (
            f"match: [{{uri: {{exact: /abort}}}}], fault: {{abort: {{httpStatus: 555, percentage: {{value: 100}}}}, "
            f"delay: {{fixedDelay: 100ms, percent: 100}}}}, {V1}"
        ),
        f"match: [{{uri: {{exact: /slow}}}}], timeout: 50ms, {V1}",
        f"retries: {{attempts: 3, retryOn: '502', backoff: 1ms}}, mirror: {{host: other}}, {V1}",
    )
    began = SystemClock().monotonic()
    assert (await mesh.get("http://web/abort")).status == 555
    assert SystemClock().monotonic() - began > 0.09
    assert (await mesh.get("http://web/", {"x-status": "502"})).status == 502
    while "other-v1" not in mesh.arrivals:
        await SystemClock().sleep(0.01)
    assert mesh.arrivals.count("web-v1") == 4
    assert (await mesh.get("http://web/slow", {"x-delay": "10"})).status == 504


async def test_cors(mesh):
    await route(mesh, f"corsPolicy: {{allowOrigins: [{{exact: 'https://a'}}], allowMethods: [PUT], maxAge: 1m}}, {V1}")
    answer = await mesh.get(
        "http://web/", {"origin": "https://a", "access-control-request-method": "PUT"}, method="OPTIONS"
    )
    assert (answer.headers.get("access-control-max-age"), answer.workload) == ("60", "")
    assert not (await mesh.get("http://web/", {"origin": "https://b"})).headers.get("access-control-allow-origin")


async def test_a_delegate_stays_within_its_prefix(mesh):
    root = obj("VirtualService", "hosts: [web], http: [{match: [{uri: {prefix: /a}}], delegate: {name: part}}]")
    part = obj(
        "VirtualService",
        f"http: [{{match: [{{uri: {{prefix: /a/b}}}}, {{uri: {{prefix: /z}}}}], {V2}}}, {{{V1}}}]",
        "part",
    )
    await mesh.apply(SUBSETS, root, part)
    assert [(await mesh.get(f"http://web{path}")).workload for path in ("/a/b", "/a", "/z")] == ["web-v2", "web-v1", ""]


async def test_consistent_hash(mesh):
    await mesh.apply(
        obj("DestinationRule", "host: web, trafficPolicy: {loadBalancer: {consistentHash: {httpHeaderName: user}}}")
    )
    assert len(await spread(mesh, 20, headers={"user": "a"})) == 1


async def test_a_full_pool_refuses(mesh):
    async def hold(_request):
        await has_refused.wait()
        return Response(200)

    async def ask():
        answer = await mesh.get("http://held/")
        has_refused.set()
        return answer

    has_refused = asyncio.Event()
    await mesh.service("held", handler=hold)
    await mesh.apply(
        obj(
            "DestinationRule",
            (
                "host: held, trafficPolicy: {connectionPool: {tcp: {maxConnections: 1}, http: "
                "{http1MaxPendingRequests: 1}}}"
            ),
        )
    )
    answers = await asyncio.gather(*(ask() for _ in range(8)))
    assert {one.status for one in answers} == {200, 503}


async def test_an_outlier_is_ejected_and_the_next_region_takes_over(mesh):
    places = {"web-v1": "a", "web-v2": "b", "other-v1": "c"}
    endpoints = [
        {"address": "127.0.0.1", "ports": {"http": mesh.addresses[name][1]}, "locality": region}
        for name, region in places.items()
    ]
    await mesh.get("http://web/", source="located")
    await mesh.apply(
        obj("Pod", "serviceAccountName: located", "located", labels={"istio-locality": "a"}),
        obj(
            "ServiceEntry",
            (
                f"hosts: [far.test], ports: [{{number: 80, name: http, protocol: HTTP}}], resolution: STATIC, "
                f"endpoints: {json.dumps(endpoints)}"
            ),
        ),
        obj(
            "DestinationRule",
            (
                "host: far.test, trafficPolicy: {outlierDetection: {consecutive5xxErrors: 1, maxEjectionPercent: "
                "100}, loadBalancer: {localityLbSetting: {failover: [{from: a, to: c}]}}}"
            ),
        ),
    )
    assert {(await mesh.get("http://far.test/", source="located")).workload for _ in range(10)} == {"web-v1"}
    await mesh.get("http://far.test/", {"x-status": "500"}, source="located")
    while (answer := await mesh.get("http://far.test/", source="located")).workload == "web-v1":
        pass
    assert answer.workload == "other-v1"


async def test_a_sidecar_sees_only_what_it_imports(mesh):
    await mesh.apply(
        settings("outboundTrafficPolicy: {mode: REGISTRY_ONLY}"),
        obj("Sidecar", "egress: [{hosts: [./other.default.svc.cluster.local]}]"),
    )
    assert [(await mesh.get(f"http://{host}/")).status for host in ("other", "web")] == [200, 502]


def lua(code):
    config = {
        "@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua",
        "defaultSourceCode": {"inlineString": code},
    }
    match = (
        "{context: SIDECAR_OUTBOUND, listener: {filterChain: {filter: {subFilter: {name: envoy.filters.http.router}}}}}"
    )
    return obj(
        "EnvoyFilter",
        (
            f"configPatches: [{{applyTo: HTTP_FILTER, match: {match}, patch: {{operation: INSERT_BEFORE, value: "
            f"{{name: lua, typed_config: {json.dumps(config)}}}}}}}]"
        ),
    )


async def test_what_envoy_refuses_is_blamed_on_its_object_and_the_last_good_version_serves(mesh):
    await mesh.apply(lua("function envoy_on_request(h) h:headers():add('lua', 'yes') end"))
    assert (await mesh.get("http://web/")).received["lua"] == "yes"
    harmless = "configPatches: [{applyTo: CLUSTER, patch: {operation: MERGE, value: {connect_timeout: 7s}}}]"
    with pytest.raises(MeshError, match="script load error"):
        await mesh.apply(lua("this is no Lua"), obj("EnvoyFilter", harmless, "bystander"))
    assert dict(mesh.control.refusals()).keys() == {"EnvoyFilter default/it"}
    assert (await mesh.get("http://web/")).received["lua"] == "yes"


async def test_a_refused_patch_is_blamed_also_where_a_destination_rule_applies(mesh):
    await mesh.apply(SUBSETS)
    match, patch = "{cluster: {subset: v1}}", "{operation: MERGE, value: {connect_timeout: 0s}}"
    with pytest.raises(MeshError, match="ConnectTimeout"):
        await mesh.apply(
            SUBSETS, obj("EnvoyFilter", f"configPatches: [{{applyTo: CLUSTER, match: {match}, patch: {patch}}}]")
        )
    assert "EnvoyFilter default/it" in dict(mesh.control.refusals())


async def test_a_python_patch():
    class Stamp(Patch):
        def route(self, proxy, route):
            route["request_headers_to_add"] = [{"header": {"key": "caller", "value": proxy.name}}]

    async with LocalMesh(patches=[Stamp()]) as mesh:
        await mesh.service("web")
        assert (await mesh.get("http://web/", source="shop")).received["caller"] == "shop"


async def test_grpcs_own_client_follows_a_virtual_service(mesh):
    import sys

    import grpc

    servers, endpoints = [], []
    for name in ("v1", "v2"):

        async def who(request, context, name=name):
            return name.encode()

        servers.append(
            grpc.aio.server(
                handlers=[
                    grpc.method_handlers_generic_handler("t.Echo", {"Who": grpc.unary_unary_rpc_method_handler(who)})
                ]
            )
        )
        endpoints.append(
            {
                "address": "127.0.0.1",
                "ports": {"grpc": servers[-1].add_insecure_port("127.0.0.1:0")},
                "labels": {"version": name},
            }
        )
        await servers[-1].start()
    await mesh.apply(
        obj(
            "ServiceEntry",
            (
                f"hosts: [rpc.test], ports: [{{number: 70, name: grpc, protocol: GRPC}}], resolution: STATIC, "
                f"endpoints: {json.dumps(endpoints)}"
            ),
        ),
        SUBSETS | {"spec": SUBSETS["spec"] | {"host": "rpc.test"}},
        obj(
            "VirtualService",
            f"hosts: [web], http: [{{match: [{{headers: {{user: {{exact: b}}}}}}], {V2}}}, {{{V1}}}]".replace(
                "web", "rpc.test"
            ),
        ),
    )
    bootstrap = {
        "xds_servers": [
            {"server_uri": f"127.0.0.1:{mesh.addresses['xds'][1]}", "channel_creds": [{"type": "insecure"}]}
        ],
        "node": {"id": "sidecar~127.0.0.1~app.default~default.svc.cluster.local", "metadata": {"GENERATOR": "grpc"}},
    }
    script = (
        "import grpc; who = grpc.insecure_channel('xds:///rpc.test:70').unary_unary('/t.Echo/Who'); print(*(who(b'', "
        "40, [('user', one)]).decode() for one in 'abab'))"
    )
    client = await asyncio.create_subprocess_exec(
        sys.executable,
        "-c",
        script,
        env={"GRPC_XDS_BOOTSTRAP_CONFIG": json.dumps(bootstrap)},
        stdout=asyncio.subprocess.PIPE,
    )
    out, _ = await client.communicate()
    for server in servers:
        await server.stop(None)
    assert out == b"v1 v2 v1 v2\n"
