"""Adapting workloads, choosing local ports, and reading a rollout."""

import re
import socket

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.kinds.workloads.rollout import find_problem, is_rolled_out
from sextant._systems.kubernetes.node.net.ownership import Ownership, ReservedPort
from sextant._tools.diagnosis.sockets import parse_listeners
from sextant._tools.project.deploying.applying import revision_of
from sextant._tools.project.deploying.ports import LocalPorts, expose, reachable_ports, read_ownership
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port


def generated(port=8000):
    objects = workloads.generate_workload("shop", port)
    for obj in objects:
        obj["metadata"]["namespace"] = "default"
    return objects


def test_containers_are_matched_by_image_and_then_by_workload():
    deployment, _ = generated()
    (container,) = workloads.containers_of(deployment)
    container["image"] = "localhost:5000/acme/Cart_API:1@sha256:00"
    assert workloads.users_of("cart-api", [deployment]) == workloads.users_of("shop", [deployment]) != []
    assert workloads.users_of("acme", [deployment]) == []


def test_the_built_container_gets_the_sdk_variables_although_a_sidecar_comes_first():
    deployment, _ = generated()
    template, built = deployment["spec"]["template"], workloads.users_of("shop", [deployment])
    workloads.choose_sdk_containers(built)
    assert template["metadata"]["annotations"] == {}
    template["spec"]["containers"].insert(0, {"name": "proxy", "image": "nginx"})
    workloads.choose_sdk_containers(built)
    assert template["metadata"]["annotations"] == {"instrumentation.opentelemetry.io/sdk-container-names": "shop"}


def test_a_changed_config_map_restarts_only_the_pods_that_name_it():
    def revision(name, value):
        deployment, _ = generated()
        workloads.containers_of(deployment)[0]["envFrom"] = [{"configMapRef": {"name": "used"}}]
        workloads.mark_objects(
            [deployment, {"kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": value}}], "p"
        )
        assert workloads.PROJECT_LABEL not in deployment["spec"]["selector"]["matchLabels"]
        return revision_of(deployment)

    assert revision("used", "1") != revision("used", "2")
    assert revision("other", "1") == revision("other", "2")


@pytest.mark.slow
def test_a_taken_port_is_avoided_unless_it_was_asked_for():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        objects = generated(port)
        (endpoint,) = expose(objects, {"shop": objects[0]}, LocalPorts([], "shop"), None)
        assert endpoint.port != port
        assert objects[-1]["spec"]["ports"] == [{"port": endpoint.port, "targetPort": port}]
        objects = generated(port)
        objects[1]["spec"]["type"] = "LoadBalancer"
        with pytest.raises(DevError, match=f"service/shop: port {port} on 127.0.0.1 cannot be used"):
            expose(objects, {"shop": objects[0]}, LocalPorts([], "shop"), None)
        expose(objects, {"shop": objects[0]}, ports := LocalPorts([], "shop"), free_port())
        (warning,) = ports.warnings
        assert warning.startswith(f"service/shop is not published at port {port}: ")


def test_a_project_keeps_its_port_and_leaves_other_projects_theirs():
    first = generated(port := free_port())
    assert expose(first, {"shop": first[0]}, LocalPorts([], "shop"), None)[0].port == port
    again = generated(free_port())
    assert expose(again, {"shop": again[0]}, LocalPorts([first[-1]], "shop"), None)[0].port == port
    other = generated(port)
    assert expose(other, {"other": other[0]}, LocalPorts([first[-1]], "other"), None)[0].port != port


def exposed(ownership, port, service_type="ClusterIP", main_port=None):
    """Return the localhost ports of a project, the number of its objects, and the warnings."""
    objects, ports = generated(port), LocalPorts([], "shop", ownership=ownership)
    objects[1]["spec"]["type"] = service_type
    endpoints = expose(objects, {"shop": objects[0]}, ports, main_port)
    return [endpoint.port for endpoint in endpoints], len(objects), ports.warnings


@pytest.mark.parametrize("service_type", ["ClusterIP", "LoadBalancer"])
def test_a_namespace_that_may_not_publish_is_deployed_without_a_port(service_type):
    port, limit = free_port(), {"namespaces": "other"}
    ownership = Ownership.configured((), {"sextant-ports": limit})
    ports, count, (warning,) = exposed(ownership, port, service_type)
    assert (ports, count) == ([], 2)
    assert "gets no port at localhost: the namespace default may not publish ports" in warning
    with pytest.raises(DevError, match="may not publish ports"):
        exposed(ownership, port, service_type, main_port=port)
    ownership = Ownership.configured((), {"sextant-ports": limit | {"allow": f"default 127.0.0.1:{port}"}})
    assert exposed(ownership, port, service_type)[::2] == ([port], [])


def test_a_reserved_port_is_used_if_it_is_allowed():
    table = [ReservedPort(port := free_port(), "the registry's")]
    with pytest.raises(DevError, match=f"the registry's .* with the line 'default 127.0.0.1:{port}'"):
        exposed(Ownership.configured(table, {}), port, "LoadBalancer")
    assert exposed(Ownership.configured(table, {}), port)[0] != [port]
    allowed = {"sextant-ports": {"allow": f"default 127.0.0.1:{port}"}}
    assert exposed(Ownership.configured(table, allowed), port, "LoadBalancer")[0] == [port]


def test_a_moved_port_comes_with_its_reason():
    def reason(objects, live=(), ownership=None):
        expose(objects, {"shop": objects[0]}, ports := LocalPorts(live, "shop", ownership=ownership), None)
        (warning,) = ports.warnings
        return warning.partition(": ")[2]

    ownership = Ownership.configured([ReservedPort(port := free_port(), "the registry's")], {})
    assert reason(moved := generated(port), ownership=ownership).startswith("the port is the registry's (")
    assert reason(generated(port), [moved[-1]]) == "it keeps the port of its earlier deployment"
    other = {
        "metadata": {"name": "blog", "namespace": "a"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": port}]},
    }
    assert reason(generated(port), [other]) == f"port {port} belongs to the Service a/blog"
    with socket.create_server(("127.0.0.1", port)):
        assert re.fullmatch(r"port \d+ on \S+ cannot be used: address already in use[^;]*", reason(generated(port)))


@pytest.mark.slow
async def test_the_port_policy_is_read_by_those_who_may(tmp_path):
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        policy = {"metadata": {"name": "sextant-ports"}, "data": {"namespaces": "shop"}}
        await cluster.client().create(CONFIGMAPS, policy, "kube-system")
        for client, namespaces in ((cluster.client(), {"shop"}), (cluster.client("tenant", ()), None)):
            ownership = await read_ownership(client, Layout(tmp_path))
            assert ownership.policy.namespaces == namespaces
            assert 5000 in {row.port for row in ownership.reserved}


def test_listening_sockets_of_both_families():
    rows = ["sl local remote st", "0: 0100007F:1388 0:0 0A", f"1: {'0' * 32}:1F40 0:0 0A", "2: 00000000:0050 0:0 01"]
    sockets = list(parse_listeners("\n".join(rows)))
    assert sockets == [("127.0.0.1", 5000), ("::", 8000)]
    assert reachable_ports(sockets) == [8000]


@pytest.mark.parametrize(
    ("status", "is_done"),
    [
        ({"observedGeneration": 2, "replicas": 1, "updatedReplicas": 1, "availableReplicas": 1}, True),
        ({"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1, "availableReplicas": 1}, False),
        ({"observedGeneration": 2, "replicas": 2, "updatedReplicas": 1, "availableReplicas": 1}, False),
    ],
)
def test_an_old_pod_does_not_count_as_a_rollout(status, is_done):
    assert is_rolled_out({"kind": "Deployment", "metadata": {"generation": 2}, "spec": {}, "status": status}) is is_done


@pytest.mark.parametrize(
    ("container", "text", "exits", "is_fatal"),
    [
        ({"state": {"waiting": {"reason": "ErrImagePull", "message": "no"}}}, "ErrImagePull: no", 0, True),
        ({"state": {"terminated": {"exitCode": 0}}}, "exited with code 0", 1, False),
        (
            {"restartCount": 1, "state": {"waiting": {}}, "lastState": {"terminated": {"reason": "OOMKilled"}}},
            "ran out of memory",
            2,
            False,
        ),
        ({"state": {"running": {}}}, "runs but is not ready", 0, False),
    ],
)
def test_what_holds_up_a_rollout(container, text, exits, is_fatal):
    pod = {"metadata": {}, "spec": {}, "status": {"containerStatuses": [{"name": "c", **container}]}}
    problem = find_problem({"kind": "Deployment"}, [pod])
    assert text in problem.text
    assert (problem.exits, problem.is_fatal) == (exits, is_fatal)
