"""Scripts that name a Compose service as ``deploy/NAME`` or ``job/NAME``, with the real kubectl."""

import json
import sys

import pytest

from tests.e2e.test_e2e_compose_convergence import dev, objects
from tests.e2e.test_e2e_compose_verbs import after, cluster, compose, service  # noqa: F401
from tests.support.clusters import IMAGE, Kubectl, Lines, needs_kubectl, needs_node, until

# ruff: noqa: F811 - imported fixtures
pytestmark = [
    *needs_node,
    *needs_kubectl,
    pytest.mark.long,
    pytest.mark.xdist_group("compose-facades"),
    pytest.mark.timeout(900),
]

SERVER = "mkdir -p /www; echo $VERSION >/www/index.html; echo serving $VERSION; exec httpd -f -h /www"
CHECK = {"test": ["CMD", "test", "-e", "/go"], "interval": "1s", "timeout": "60s", "retries": 900}


def define(compose, version):
    environment = {"VERSION": version}
    migrate = service("echo migrated $$VERSION", environment=environment)
    needs = after("migrate", "completed_successfully")
    keys = {"environment": environment, "ports": ["5094:80"], "healthcheck": CHECK, "depends_on": needs, "user": "0"}
    compose.define(migrate=migrate, web=service(SERVER.replace("$", "$$"), **keys))


def kubectl_of(compose):
    return Kubectl(compose.cluster, objects(compose, "services")[0]["metadata"]["namespace"])


def test_scripts_find_a_service_as_a_deployment_or_a_job(compose):
    def sextant(verb, *words):
        command = [sys.executable, "-m", "sextant", verb, "-n", kubectl.namespace, *words]
        return compose.cluster.run(command).out

    for version in ("v1", "v2"):
        define(compose, version)
        compose("up -d")
        kubectl = kubectl_of(compose)
        assert "timed out" in kubectl.fails("wait --for=condition=available deploy/web --timeout=2s")
        kubectl.fails("rollout status deploy/web --timeout=2s")
        compose("exec web touch /go")
        assert "successfully rolled out" in kubectl.ok("rollout status deploy/web --timeout=80s")
        kubectl.ok("wait --for=condition=available deploy/web --timeout=80s")
        kubectl.ok("wait --for=condition=complete job/migrate --timeout=80s")
        assert kubectl.ok("logs job/migrate") == sextant("logs", "job/migrate") == f"migrated {version}\n"
        assert kubectl.ok("logs deploy/web") == sextant("logs", "deploy/web") == f"serving {version}\n"
        assert kubectl.ok("exec deploy/web -- cat /www/index.html") == f"{version}\n"
    assert "1/1" in kubectl.ok("get deploy/web")
    assert "1/1" in sextant("get", "deploy/web")
    with kubectl.running("port-forward deploy/web 5095:80") as forwarding:
        Lines(forwarding)
        until(lambda: compose.ask(5095) == "v2", 60)
    assert compose.ask(5094) == "v2"
    kubectl.ok(f"run client --image={IMAGE} --command -- sleep inf")
    kubectl.ok("wait --for=condition=ready pod/client --timeout=80s")
    until(lambda: kubectl("exec client -- timeout 3 wget -qO- web-port-5094:5094").out == "v2\n", 60)
    kubectl.ok("delete pod/client --now")


def test_a_facade_leaves_the_containers_alone_and_makes_room_for_workloads(compose):
    compose.define(web=service("exec httpd -f", ports=["5096:80"], user="0"))
    compose("up -d")
    kubectl, before = kubectl_of(compose), compose("ps -q").lines
    for edit in ("scale deploy/web --replicas=2", "rollout resume deploy/web", "set env deploy/web A=b"):
        assert "sextant compose up --scale" in kubectl.fails(edit)
    for kind in ("deploy", "service"):
        kubectl.ok(f"delete {kind}/web")
        compose("up -d")
        until(lambda: kubectl("rollout status deploy/web --timeout=5s").code == 0, 60)
    assert kubectl.path("service/web", "{.spec.clusterIP}") == "None"
    assert compose("ps -q").lines == before
    dev(compose, "--once")
    workload = kubectl.get("deploy/web")
    assert "sextant.dev/facade" not in json.dumps(workload)
    assert workload["status"]["readyReplicas"] == 1
    assert kubectl.path("service/web-port-5096", "{.spec.type}") == "LoadBalancer"
    compose("down -t0")
    compose("up -d")
    kubectl.ok("rollout status deploy/web --timeout=80s")
    compose("down -t0")
    assert not kubectl.get("deployments,services -l sextant.dev/facade-of")["items"]


def test_kubectl_replaces_a_facade_with_the_users_own_deployment(compose):
    verbs = {"created": "create", "applied": "apply", "merged": "apply --server-side"}
    compose.define(**{name: service("exec httpd -f", user="0") for name in verbs})
    compose("up -d")
    kubectl, before = kubectl_of(compose), compose("ps -q").lines
    kubectl.ok("rollout status deploy --timeout=80s")
    kubectl.ok("create role patcher --verb=get,patch --resource=deployments")
    kubectl.ok("create rolebinding patcher --role=patcher --user=patcher")
    for name, verb in verbs.items():
        file = compose.cluster.root / f"{name}.yaml"
        file.write_text(kubectl.ok(f"get deploy/{name} -o yaml"))
        kubectl.ok(f"apply -f {file}")
        file.write_text(kubectl.ok(f"create deploy {name} --image={IMAGE} --dry-run=client -o yaml -- sleep inf"))
        assert 'cannot create resource "deployments"' in kubectl.fails(f"{verb} -f {file} --as=patcher")
        kubectl.ok(f"{verb} -f {file} --dry-run=server")
        assert kubectl.path(f"deploy/{name}", "{.spec.paused}") == "true"
        kubectl.ok(f"{verb} -f {file}")
        kubectl.ok(f"rollout status deploy/{name} --timeout=80s")
        assert "sextant.dev/facade" not in json.dumps(kubectl.get(f"deploy/{name}"))
        kubectl.ok(f"apply -f {file}")
        kubectl.ok(f"delete -f {file}")
    assert compose("ps -q").lines == before


def test_a_project_of_0_4_0_gets_facades_without_new_containers(compose, sixth_release):
    define(compose, "v1")
    compose("up -d", f"PYTHONPATH={sixth_release / 'src'}")
    kubectl, before = kubectl_of(compose), compose("ps -aq").lines
    compose("exec web touch /go")
    kubectl.ok("rollout status deploy/web --timeout=80s")
    kubectl.ok("wait --for=condition=complete job/migrate --timeout=80s")
    assert kubectl.path("service/web-port-5094", "{.spec.ports[0].targetPort}") == "80"
    assert compose("ps -aq").lines == before
