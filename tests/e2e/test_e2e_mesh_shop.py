"""The example shop with injected sidecars on a real node."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import contextmanager
from urllib.parse import quote

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.mesh.ca.authority import Authority
from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until
from tests.support.effort import long_test
from tests.support.meshes import TokenIssuer, needs_envoy, obj, settings
from tests.support.tiers import tier_of

pytestmark = [
    *needs_node,
    *needs_kubectl,
    needs_envoy[0],
    pytest.mark.timeout(600),
    pytest.mark.xdist_group("mesh-shop"),
]
EXAMPLE = CHECKOUT / "examples" / "mesh-shop"
PATIENCE = 90
FETCH = (
    "import ssl, sys, urllib.request as r; print(r.urlopen(sys.argv[1], "
    "context=ssl.create_default_context(cadata=sys.argv[2]) if sys.argv[2] else None).read().decode())"
)
LOAD = """
import concurrent.futures, http.client, json, select, sys, time
RATE, CLIENTS, start = 200, 10, time.monotonic()
def client(number):
    connection, seen = http.client.HTTPConnection(sys.argv[1]), []
    while not select.select([sys.stdin], [], [], max(0, start + (number + CLIENTS * len(seen)) / RATE - time.monotonic()))[0]:
        connection.request("GET", "/healthz")
        response = connection.getresponse()
        response.read()
        seen.append(response.status)
    return seen
statuses = sum(concurrent.futures.ThreadPoolExecutor(CLIENTS).map(client, range(CLIENTS)), [])
print(json.dumps([statuses, time.monotonic() - start]))
"""  # noqa: E501


@pytest.fixture(scope="module")
def shop(request, tmp_path_factory):
    is_long = any(item.path == request.path and tier_of(item) == "long" for item in request.session.items)
    root = tmp_path_factory.mktemp("shop")
    with network_namespace() as prefix:
        cluster = Cluster(root, prefix)
        try:
            cluster.start("--only", "node,mesh,metrics,telemetry" if is_long else "node,mesh", "--node-name", "node-1")
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", root / "hello.tar"], check=True)
            assert cluster.sextant("image load", str(root / "hello.tar")).code == 0
            kubectl = Kubectl(cluster, "shop")
            until(lambda: fetch(kubectl, "http://127.0.0.1:15014/readyz").code == 0, PATIENCE)
            kubectl.ok(f"apply -f {EXAMPLE / 'shop.yaml'}")
            kubectl.ok("wait --for=condition=Programmed gtw/door")
            kubectl.ok("wait --for=condition=Available deployments --all --timeout=300s", timeout=310)
            yield kubectl
        finally:
            cluster.stop()


def fetch(shop, url, roots=""):
    """From outside the mesh."""
    return shop.cluster.run([sys.executable, "-S", "-c", FETCH, url, roots], env={"no_proxy": "*"})


def call(shop, target, header="x: y", times=1, then=";"):
    """From the frontend's container; counts first lines and error codes."""
    script = (
        f"for i in $(seq {times}); do wget -qO- --header '{header}' http://{target} 2>&1 | head -1 {then} done; wait"
    )
    return Counter(
        re.sub(r".*HTTP/1.1 (\d+).*", r"\1", line)
        for line in shop.ok("exec deploy/frontend -c app -- sh -c", script, timeout=PATIENCE).splitlines()
    )


def door(shop):
    return shop.path("gtw/door", "{.status.addresses[0].value}")


@contextmanager
def applied(shop, *objects):
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    shop.apply(text)
    try:
        yield
    finally:
        shop.ok("delete -f -", stdin=text)


@pytest.mark.ci
def test_canary_strict_mtls_and_authorization(shop):
    shop.ok(f"apply -f {EXAMPLE / 'canary.yaml'} -f {EXAMPLE / 'security.yaml'}")
    until(lambda: "403" in call(shop, "payments"), PATIENCE)
    until(lambda: call(shop, "catalog", "x-tester: yes", 8) == {"catalog-v2": 8}, PATIENCE)
    found = call(shop, "catalog", times=60)
    assert 0 < found["catalog-v2"] == 60 - found["catalog-v1"] < 30
    url = f"http://{door(shop)}/"
    until(
        lambda: re.fullmatch(r"frontend catalog-v[12] cart payments", " ".join(fetch(shop, url).out.split())), PATIENCE
    )
    cart = shop.path("pods -l app=cart", "{.items[0].status.podIP}")
    assert re.search("ConnectionReset|RemoteDisconnected", fetch(shop, f"http://{cart}:8080/").err)
    assert "\nistio_requests_total{" in fetch(shop, f"http://{cart}:15090/stats/prometheus").out
    labels = 'destination_service="cart.shop.svc.cluster.local".*destination_workload="cart".*reporter="destination"'
    assert re.search(labels, fetch(shop, f"http://{cart}:15020/stats/prometheus").out)
    # Envoy leaves a new cluster's first seconds out of its reports, so the calls go on
    until(
        lambda: (
            "payments" in fetch(shop, url).out
            and '"source":"cart.shop","destination":"payments.shop"'
            in fetch(shop, "http://127.0.0.1:15014/debug/traffic").out
        ),
        PATIENCE,
    )


@long_test
def test_faults_retries_mirrors_and_circuit_breaking(shop):
    to = "route: [{destination: {host: cart}}]"
    rules = (
        f"{{match: [{{uri: {{exact: /abort}}}}], fault: {{abort: {{httpStatus: 418, percentage: {{value: 100}}}}}}, "
        f"{to}}}, {{retries: {{attempts: 2, retryOn: '500'}}, mirror: {{host: catalog}}, {to}}}"
    )
    with applied(shop, obj("VirtualService", f"hosts: [cart], http: [{rules}]")):
        until(lambda: "418" in call(shop, "cart/abort"), PATIENCE)
        assert call(shop, "cart/?marked", "x-status: 500") == {"500": 1}
        until(
            lambda: [shop.ok(f"logs -c app -l app={app}").count("marked") for app in ("cart", "catalog")] == [3, 1],
            PATIENCE,
        )
    with applied(
        shop,
        obj(
            "DestinationRule",
            (
                "host: cart, trafficPolicy: {connectionPool: {tcp: {maxConnections: 1}, http: "
                "{http1MaxPendingRequests: 1}}}"
            ),
        ),
    ):
        until(lambda: call(shop, "cart", "x-delay: 1", 6, "&").keys() == {"cart", "503"}, PATIENCE)


@long_test
def test_the_tools_reach_envoys_admin_port(shop):
    def tool(words):
        return shop.cluster.run([sys.executable, "-m", "sextant", "mesh", *words.split()])

    assert {"  rbac: debug", "  http: error"} <= set(tool("pc log deploy/cart.shop --level rbac:debug,error").lines)
    assert "unknown logger" in tool("pc log deploy/cart.shop --level nobody:debug").err
    assert "server.live: 1" in tool("envoy-stats deploy/cart -n shop").lines


@long_test
def test_metrics_and_traces_arrive_with_no_set_up(shop):
    query = quote(
        'istio_requests_total{reporter="source",source_workload="cart",destination_workload="payments",'
        'destination_service="payments.shop.svc.cluster.local",destination_version="v1"}'
    )

    def has_arrived(url):
        fetch(shop, f"http://{door(shop)}/")
        return "payments.shop" in fetch(shop, url).out

    until(lambda: has_arrived(f"http://127.0.0.1:9090/api/v1/query?query={query}"), PATIENCE)
    with applied(shop, obj("Telemetry", "tracing: [{randomSamplingPercentage: 100}]")):
        until(lambda: has_arrived("http://127.0.0.1:16686/api/v1/traces?service=payments.shop"), PATIENCE)


@long_test
def test_a_rollout_with_a_bad_envoy_filter_keeps_the_old_pod(shop):
    lua = "{'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua, inlineCode: 'function f(h) edn'}"
    bad = (
        "workloadSelector: {labels: {app: cart}}, configPatches: [{applyTo: HTTP_FILTER, match: {context: "
        f"SIDECAR_INBOUND}}, patch: {{operation: INSERT_FIRST, value: {{name: lua, typed_config: {lua}}}}}}}]"
    )

    def verdicts():
        addresses = shop.path("pods -l app=cart", "{.items[*].status.podIP}").split()
        return sorted("503" in fetch(shop, f"http://{address}:15021/healthz/ready").err for address in addresses)

    with applied(shop, obj("EnvoyFilter", bad)):
        shop.ok("rollout restart deploy/cart")
        until(lambda: verdicts() == [False, True], PATIENCE)
        assert call(shop, "cart", times=5) == {"cart": 5}
        assert verdicts() == [False, True]
    shop.ok("rollout status deploy/cart --timeout=120s", timeout=130)


@long_test
def test_the_dns_proxy_and_merged_metrics_in_a_pod(shop):
    annotations = {
        "proxy.istio.io/config": "proxyMetadata: {ISTIO_META_DNS_CAPTURE: 'true'}",
        "prometheus.io/port": "8080",
        "prometheus.io/path": "/healthz",
    }
    container = "{name: app, image: 'sextant.local/hello:1', command: [httpd, -f, -p, '8080', -h, /www]}"
    pod = obj("Pod", f"terminationGracePeriodSeconds: 1, containers: [{container}]", "asks", annotations=annotations)
    backends = {"a.db.test": "cart", "b.in.a.very.long.db.test": "frontend"}
    entries = [
        obj(
            "ServiceEntry",
            f"hosts: [{host}], ports: [{{number: 5432, targetPort: 8080, name: tcp, protocol: TCP}}], "
            f"location: MESH_INTERNAL, resolution: STATIC, workloadSelector: {{labels: {{app: {app}}}}}",
            app,
        )
        for host, app in backends.items()
    ]
    with applied(shop, pod, *entries):
        shop.ok("wait --for=condition=Ready pod/asks --timeout=120s", timeout=130)
        for target, app in (*((f"{host}:5432", app) for host, app in backends.items()), ("cart", "cart")):
            assert shop.ok(f"exec asks -- wget -qO- http://{target}/").split()[0] == app
        address = shop.path("pod/asks", "{.status.podIP}")
        own = shop.ok("exec asks -- wget -qO- http://127.0.0.1:8080/healthz").strip()
        merged = fetch(shop, f"http://{address}:15020/stats/prometheus").out
        assert own
        assert merged.strip().endswith(own)
        assert "istio_tcp_connections_opened_total{" in merged


@long_test
def test_a_sidecar_drains_while_its_application_still_runs(shop):
    container = "{name: app, image: 'sextant.local/hello:1', command: [sleep, '600'], lifecycle: {preStop: {sleep: {seconds: 100}}}}"  # noqa: E501
    shop.apply(
        json.dumps(
            obj(
                "Pod",
                f"terminationGracePeriodSeconds: 100, containers: [{container}]",
                "leaves",
                labels={"app": "leaves"},
            )
        )
    )
    shop.ok("wait --for=condition=Ready pod/leaves --timeout=120s", timeout=130)
    address = f"{shop.path('pod/leaves', '{.status.podIP}')}:8080"
    script = "import sys, http.client as h; c = h.HTTPConnection(sys.argv[1]); c.request('GET', '/'); print(c.getresponse().headers)"  # noqa: E501
    with applied(shop, obj("PeerAuthentication", "selector: {matchLabels: {app: leaves}}, mtls: {mode: PERMISSIVE}")):
        ask = [sys.executable, "-S", "-c", script, address]
        until(lambda: "istio-envoy" in shop.cluster.run(ask).out, PATIENCE)
        assert "connection: close" not in shop.cluster.run(ask).out
        shop.ok("delete pod leaves --wait=false")
        until(lambda: "connection: close" in shop.cluster.run(ask).out, 60)
    shop.ok("delete pod leaves --grace-period=1")


@long_test
def test_a_wasm_plugin_that_cannot_be_fetched_denies_and_says_why(shop):
    plugin = obj("WasmPlugin", "selector: {matchLabels: {app: cart}}, url: 'oci://127.0.0.1:15014/none:1'")
    with applied(shop, plugin):
        until(lambda: "403" in call(shop, "cart"), PATIENCE)
        until(lambda: "egress policy" in shop.path("wasmplugin/it", "{.status.conditions}"), PATIENCE)
    until(lambda: "cart" in call(shop, "cart"), PATIENCE)


@long_test
def test_tokens(shop):
    issuer, cart = TokenIssuer(), "selector: {matchLabels: {app: cart}}"
    keys = obj(
        "RequestAuthentication",
        f"{cart}, jwtRules: [{{issuer: 'https://login.test', jwks: {json.dumps(issuer.jwks)}}}]",
    )
    with applied(
        shop, keys, obj("AuthorizationPolicy", f"{cart}, rules: [{{from: [{{source: {{requestPrincipals: ['*']}}}}]}}]")
    ):
        valid, forged = (f"authorization: {signer.bearer()['authorization']}" for signer in (issuer, TokenIssuer()))
        # Many calls, since a pooled connection to the sidecar keeps its earlier filters until it has drained.
        until(lambda: call(shop, "cart", times=16) == {"403": 16}, PATIENCE)
        until(lambda: call(shop, "cart", forged, times=16) == {"401": 16}, PATIENCE)
        assert call(shop, "cart", valid) == {"cart": 1}


@long_test
def test_ingress_with_tls(shop):
    authority, address = Authority.create("tests", SystemClock().now()), door(shop)
    pair = authority.issue([address], SystemClock().now())
    shop.apply(json.dumps(obj("Secret") | {"stringData": {"tls.crt": pair.chain, "tls.key": pair.key}}))
    listeners = (
        "{name: http, port: 80, protocol: HTTP}, {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: "
        "[{name: it}]}}"
    )
    shop.apply(json.dumps(obj("KubernetesGateway", f"gatewayClassName: istio, listeners: [{listeners}]", "door")))
    until(lambda: "frontend" in fetch(shop, f"https://{address}/", authority.roots).out, PATIENCE)


@long_test
def test_egress_is_open_then_closed_then_led_through_a_gateway(shop, tmp_path):
    (tmp_path / "index.html").write_text("outside\n")
    entry = obj(
        "ServiceEntry",
        (
            "hosts: [bank.test], ports: [{number: 80, targetPort: 8099, name: http, protocol: HTTP}], resolution: "
            "STATIC, endpoints: [{address: 10.88.0.1}]"
        ),
    )
    inward = obj(
        "VirtualService", "hosts: [bank.test], http: [{route: [{destination: {host: door-istio, port: {number: 80}}}]}]"
    )
    outward = obj(
        "HTTPRoute",
        (
            "parentRefs: [{name: door}], hostnames: [bank.test], rules: [{backendRefs: [{group: networking.istio.io, "
            "kind: Hostname, name: bank.test, port: 80}]}]"
        ),
    )
    with shop.cluster.running(["/bin/busybox", "httpd", "-f", "-p", "10.88.0.1:8099", "-h", str(tmp_path)]):
        until(lambda: "outside" in call(shop, "10.88.0.1:8099"), PATIENCE)
        with applied(shop, inward, outward, entry, obj("Sidecar", "outboundTrafficPolicy: {mode: REGISTRY_ONLY}")):
            until(lambda: "outside" not in call(shop, "10.88.0.1:8099"), PATIENCE)
            until(
                lambda: (
                    "outside" in call(shop, "10.88.0.1", "Host: bank.test")
                    and '"door-istio.shop","destination":"bank.test"'
                    in fetch(shop, "http://127.0.0.1:15014/debug/traffic").out
                ),
                PATIENCE,
            )


@long_test
def test_no_request_fails_while_the_control_plane_is_killed_and_certificates_rotate(shop):
    certificates = set()

    def has_seen(count):
        held = json.loads(shop.ok("exec deploy/frontend -c app -- wget -qO- http://127.0.0.1:15000/certs"))
        certificates.update(leaf["serial_number"] for one in held["certificates"] for leaf in one["cert_chain"])
        time.sleep(3)
        return len(certificates) >= count

    # handshakes go on all the time, so each certificate is put to use
    brief = obj(
        "DestinationRule", "host: frontend, trafficPolicy: {connectionPool: {http: {maxRequestsPerConnection: 20}}}"
    )
    no_retries = settings("defaultHttpRetryPolicy: {attempts: 0}")
    shop.apply(json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "istio-system"}}))
    Kubectl(shop.cluster, "istio-system").apply(json.dumps(no_retries))
    with applied(shop, brief), shop.cluster.running([sys.executable, "-c", LOAD, door(shop)]) as load:
        until(lambda: has_seen(1), PATIENCE)
        parts = json.loads((shop.cluster.data_dir / "run" / "parts.json").read_text())
        os.kill(next(one["pid"] for one in parts if one["name"] == "mesh"), signal.SIGKILL)
        until(lambda: has_seen(2), PATIENCE)
        files, next_root = shop.cluster.data_dir / "mesh", Authority.create("next", SystemClock().now()).roots
        (files / "root-cert.pem").write_text((files / "ca-cert.pem").read_text() + next_root)
        until(lambda: has_seen(3), PATIENCE)
        print(file=load.stdin, flush=True)
        statuses, seconds = json.loads(load.stdout.readline())
    print(f"{len(statuses)} requests, {len(statuses) / seconds:.1f} a second")  # noqa: T201 - a figure, not a gate
    assert set(statuses) == {200}
