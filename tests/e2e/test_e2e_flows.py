"""Clients that log nothing, on two nodes in a network namespace of their own, and on Docker's networks."""

import json
import subprocess
import sys

import pytest
from playwright.async_api import expect

from sextant._systems.kubernetes.node.flows.netlink import MAX_ELEMENTS
from tests.support.browsers import page_in_network, require_sound
from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    Cluster,
    Kubectl,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)
from tests.support.plans import deployment, manifest, service

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.long, pytest.mark.timeout(900)]
SERVE = "trap exit TERM; httpd -f -p 8080 & nc -ll -p 7000 -e cat & wait"
REPEATED = 3  # `why` passes over fewer failed calls of a ready pod
CLIENTS = {  # by name: what it calls, the outcome, and the words by which `why` names the cause
    "web": ("db.default 80", "connected", []),
    "wrong-port": ("direct 8081", "refused", ["8081", "8080"]),
    "wrong-name": ("dbb 80", "unresolved", ["dbb"]),
    "local": ("localhost 8080", "refused", ["localhost", "8080"]),
    "blocked": ("db 80", "dropped", ["NetworkPolicy", "no-egress"]),
    "far-port": ("far 81", "refused", ["8081", "8080"]),
    "far-blocked": ("far 80", "dropped", ["NetworkPolicy", "far-ingress"]),
}


def calling(target):
    """The address is spelled backwards, so that only flows can tell it."""
    call = f"nc -w 2 $(echo {target[::-1]} | rev) </dev/null >/dev/null 2>&1"
    return f"trap exit TERM; while :; do {call}; sleep 2; done"


def workload(name, script, node="box"):
    container = {"image": IMAGE, "imagePullPolicy": "Never", "command": ["sh", "-c", script]}
    return deployment(name, 1, container, nodeName=node, terminationGracePeriodSeconds=1)


def policy(name, app, **spec):
    spec["podSelector"] = {"matchLabels": {"app": app}}
    return manifest("networking.k8s.io/v1", "NetworkPolicy", name, spec=spec)


def deploy(kubectl, *objects):
    kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    kubectl.ok("wait deploy --all --for=condition=Available --timeout=240s", timeout=250)


def sextant(cluster, *arguments):
    done = cluster.run([sys.executable, "-m", "sextant", *arguments], timeout=200)
    return done.out + done.err


def report_of(cluster):
    return Kubectl(cluster, "default").ok_json("get --raw /apis/flows.sextant.dev/v1/flows")


def failures(cluster, at_least=1):
    report = report_of(cluster)
    current = [entry for entry in report["flows"] + report["lookups"] if entry["isCurrent"]]
    current = [entry for entry in current if entry["count"] >= at_least]
    return {(entry["source"]["workload"], entry.get("outcome", "unresolved")) for entry in current}


def flows_from(cluster, name):
    return [flow for flow in report_of(cluster)["flows"] if flow["source"]["workload"] == name and flow["port"] != 53]


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path_factory.mktemp("flows"), prefix)
        try:
            cluster.start("--only", "node", "--node-name", "box", "--nodes", "2")
            archive = cluster.root / "hello.tar"
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
            assert cluster.sextant("image load", str(archive)).code == 0
            kubectl = Kubectl(cluster, "default")
            ports = [{"name": f"p{port}", "port": port, "targetPort": 8000 + port} for port in (80, 81)]
            deploy(
                kubectl,
                workload("db", SERVE),
                workload("far", SERVE, "box-2"),
                service("db", ports=[ports[0], {"name": "echo", "port": 7000}]),
                service("direct", selector={"app": "db"}, clusterIP="None", ports=[{"port": 8080}]),
                service("far", ports=ports),
                policy(
                    "no-egress",
                    "blocked",
                    policyTypes=["Egress"],
                    egress=[{"ports": [{"port": 53, "protocol": "UDP"}]}],
                ),
                policy("far-ingress", "far", ingress=[{"ports": [{"port": 8081}]}]),
            )
            pool = workload("pool", "until nc db 7000 -e sleep 9999; do sleep 1; done 2>/dev/null")
            deploy(kubectl, pool, *(workload(name, calling(target)) for name, (target, *_) in CLIENTS.items()))
            expected = {(name, outcome) for name, (_, outcome, words) in CLIENTS.items() if words}
            until(lambda: failures(cluster, REPEATED) == expected)
            yield cluster
        finally:
            cluster.stop()


def test_the_table_names_callers_peers_and_outcomes(shop):
    rows = [line.split()[:4] for line in sextant(shop, "flows").splitlines()[1:] if "earlier" not in line]
    assert rows == [
        ["blocked", "db:80", "db", "dropped"],
        ["far-blocked", "far:80", "far", "dropped"],
        ["far-port", "far:81", "far", "refused"],
        ["local", "127.0.0.1:8080", "-", "refused"],
        ["pool", "db:7000", "db", "connected"],
        ["web", "db.default:80", "db", "connected"],
        ["wrong-name", "dbb", "-", "unresolved"],
        ["wrong-port", "direct:8081", "db", "refused"],
    ]
    listed = json.loads(sextant(shop, "flows", "far", "--failing", "-o", "json"))["flows"]
    assert [flow["droppedAt"] for flow in listed] == ["Ingress", ""]
    assert sum(flow["open"] for flow in flows_from(shop, "pool")) == 1


@pytest.mark.parametrize("name", list(CLIENTS)[1:])
def test_why_diagnoses_a_silent_client(shop, name):
    diagnosis = sextant(shop, "why", f"deploy/{name}")
    assert all(word in diagnosis for word in CLIENTS[name][2]), diagnosis
    assert not {"db", "far"} & dict(failures(shop)).keys()  # its probes of the servers' ports are not their calls


def test_plan_names_the_caller_of_a_long_lived_connection(shop, tmp_path):
    change = tmp_path / "policy.json"
    change.write_text(json.dumps(policy("only-http", "db", ingress=[{"ports": [{"port": 8080}]}])))
    plan = sextant(shop, "plan", "-f", str(change))
    assert "pool" in plan, plan
    assert "its connection to db:7000 is in use, and is cut" in plan
    assert plan.count("is in use") == 1


async def test_the_service_graph_marks_failing_edges(shop, tmp_path):
    with shop.running([sys.executable, "-m", "sextant", "console", "--print-url"]) as console:
        async with page_in_network(shop, tmp_path) as page:
            await page.goto(console.stdout.readline().strip().replace("/#", "/graph#"))
            await expect(page.locator(".edge")).to_have_count(8, timeout=60_000)
            await expect(page.locator(".edge.bad")).to_have_count(6)
            await expect(page.get_by_role("row", name="far-blocked.default far.default")).to_contain_text("dropped")
            await page.screenshot(path=tmp_path / "graph.png", full_page=True)
            await require_sound(page)


def test_a_pod_over_the_bound_pushes_out_nothing_and_its_records_outlive_it(shop):
    kubectl = Kubectl(shop, "default")
    before = failures(shop)
    script = f"for port in $(seq 1000 {1050 + MAX_ELEMENTS}); do nc direct $port; done 2>/dev/null; true"
    kubectl.ok(f"run many --image={IMAGE} --restart=Never --command -- sh -c", script)
    until(lambda: kubectl.path("pod/many", "{.status.phase}") == "Succeeded", 200)
    kubectl.delete("pod/many")
    assert [pod["pod"] for pod in report_of(shop)["overflowed"]] == ["many"]
    assert len(flows_from(shop, "many")) == MAX_ELEMENTS - 1  # and one to the name server
    assert failures(shop) == before | {("many", "refused")}
    assert "pod default/many has more destinations" in sextant(shop, "flows", "web")


def test_a_success_ends_a_failure(shop):
    kubectl = Kubectl(shop, "default")
    kubectl.delete("networkpolicy/far-ingress")
    deploy(kubectl, service("dbb", selector={"app": "db"}, ports=[{"port": 80, "targetPort": 8080}]))
    until(lambda: not {"far-blocked", "wrong-name"} & dict(failures(shop)).keys())
    assert "unresolved earlier" in sextant(shop, "flows", "wrong-name")


@pytest.mark.parametrize("fixture", ["docker", "rootless_docker"])
def test_a_container_on_another_network(fixture, request):
    engine = request.getfixturevalue(fixture)
    for name in ("front", "back"):
        engine.ok("POST", "/networks/create", {"Name": name})
    engine.start(SERVE, "store", HostConfig={"NetworkMode": "back"})
    engine.start(calling("store 8080"), "proxy", HostConfig={"NetworkMode": "front", "DnsSearch": ["corp.test"]})
    until(lambda: failures(engine.cluster, REPEATED) == {("proxy", "unresolved")})
    lookups = report_of(engine.cluster)["lookups"]
    diagnosis = sextant(engine.cluster, "why", "-n", "sextant-docker", f"pod/{lookups[0]['source']['pod']}")

    engine.ok("POST", "/networks/back/connect", {"Container": "proxy"})
    # A call that is made while the network is being joined may stay unanswered.
    (flow,) = until(lambda: [one for one in flows_from(engine.cluster, "proxy") if one["outcome"] == "connected"])
    assert (flow["name"], flow["destination"]["workload"]) == ("store", "store")
    assert [lookup["name"] for lookup in lookups] == ["store"]
    assert not failures(engine.cluster)
    assert all(word in diagnosis for word in ("store", "network", "back")), diagnosis
