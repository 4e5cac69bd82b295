"""A Compose service as ``svc/NAME``, with the real kubectl."""

import sys

import pytest

from tests.e2e.test_e2e_compose_convergence import objects
from tests.e2e.test_e2e_compose_verbs import after, cluster, compose, service  # noqa: F401
from tests.support.clusters import IMAGE, Kubectl, Lines, needs_kubectl, needs_node, until

# ruff: noqa: F811 - imported fixtures
pytestmark = [
    *needs_node,
    *needs_kubectl,
    pytest.mark.long,
    pytest.mark.xdist_group("compose-kubectl"),
    pytest.mark.timeout(900),
]

SERVER = "mkdir -p /www; echo $VERSION >/www/index.html; echo serving $VERSION; exec httpd -f -h /www"


def define(compose, version):
    environment = {"VERSION": version}
    migrate = service("echo migrated $$VERSION", environment=environment)
    needs = after("migrate", "completed_successfully")
    keys = {"environment": environment, "ports": ["5094:80"], "depends_on": needs, "user": "0"}
    compose.define(migrate=migrate, web=service(SERVER.replace("$", "$$"), **keys))


def kubectl_of(compose):
    return Kubectl(compose.cluster, objects(compose, "services")[0]["metadata"]["namespace"])


def test_kubectl_reaches_the_containers_through_the_headless_service(compose):
    def sextant(verb, *words):
        command = [sys.executable, "-m", "sextant", verb, "-n", kubectl.namespace, *words]
        return compose.cluster.run(command).out

    for version in ("v1", "v2"):
        define(compose, version)
        compose("up -d")
        until(lambda wanted=version: compose.ask(5094) == wanted, 60)
        kubectl = kubectl_of(compose)
        kubectl.ok("wait --for=condition=ready pod -l app.kubernetes.io/name=web --timeout=80s")
        assert kubectl.ok("logs svc/migrate") == sextant("logs", "svc/migrate") == f"migrated {version}\n"
        assert kubectl.ok("logs svc/web") == sextant("logs", "svc/web") == f"serving {version}\n"
        assert kubectl.ok("exec svc/web -- cat /www/index.html") == f"{version}\n"
    assert kubectl.get("deployments,jobs")["items"] == []
    services = {one["metadata"]["name"]: one["spec"]["clusterIP"] for one in kubectl.get("services")["items"]}
    assert services == {"migrate": "None", "web": "None"}
    with kubectl.running("port-forward svc/web 5095:80") as forwarding:
        Lines(forwarding)
        until(lambda: compose.ask(5095) == "v2", 60)
    kubectl.ok(f"run client --image={IMAGE} --command -- sleep inf")
    kubectl.ok("wait --for=condition=ready pod/client --timeout=80s")
    until(lambda: kubectl("exec client -- timeout 3 wget -qO- web:80").out == "v2\n", 60)
    kubectl.ok("delete pod/client --now")


def test_why_speaks_of_the_compose_service(compose):
    compose.define(web=service("echo no settings; exit 3"))
    compose("up -d")
    command = [sys.executable, "-m", "sextant", "why", "-n", kubectl_of(compose).namespace, "svc/web"]
    until(lambda: "no settings" in compose.cluster.run(command).out, 60)
    assert "service web" in compose.cluster.run(command).out.lower()
