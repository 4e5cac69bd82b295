"""Environments of containers: order, expansion, sources, downward fields, service variables."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._systems.kubernetes.node.pod.environment import (
    EnvironmentSourceError,
    environment,
    expand,
    field_value,
    resource_value,
    service_variables,
)

POD = {
    "metadata": {"name": "p", "namespace": "d", "uid": "u", "labels": {"a": "1"}, "annotations": {"k": 'x\n"y"'}},
    "spec": {
        "nodeName": "n",
        "serviceAccountName": "sa",
        "containers": [{"name": "c", "resources": {"limits": {"cpu": "1500m", "memory": "100M"}}}],
    },
    "status": {"podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}], "hostIP": "10.1.1.1"},
}
NODE = {"status": {"allocatable": {"cpu": "4", "memory": "8Gi"}}}
OBJECTS = {("ConfigMap", "c"): {"a": "1", "b": "2"}, ("Secret", "s"): {"a": "secret"}}


def env_of(container: dict[str, Any], services: dict[str, str] | None = None) -> dict[str, str]:
    return environment(container, POD, lambda kind, name: OBJECTS.get((kind, name)), services or {}, NODE)


@pytest.mark.parametrize(
    ("text", "expanded"),
    [
        ("$(A)", "1"),
        ("x$(A)y$(B)z", "x1y2z"),
        ("$$(A)", "$(A)"),
        ("$$$(A)", "$1"),
        ("$$$$(A)", "$$(A)"),
        ("$(UNKNOWN)", "$(UNKNOWN)"),
        ("$A", "$A"),
        ("$(A", "$(A"),
        ("$(echo $(A)) $(B)", "$(echo $(A)) 2"),
        ("$(A)$(B$$", "1$(B$"),
        ("$()", "$()"),
        ("$", "$"),
        ("", ""),
    ],
)
def test_references(text: str, expanded: str) -> None:
    assert expand(text, {"A": "1", "B": "2"}) == expanded


@given(st.text(alphabet="ab()", max_size=20))
def test_text_without_dollars_is_left_alone(text: str) -> None:
    assert expand(text, {"a": "x"}) == text


def test_later_entries_win_and_see_earlier_ones() -> None:
    env = env_of(
        {
            "envFrom": [{"configMapRef": {"name": "c"}}, {"prefix": "P_", "secretRef": {"name": "s"}}],
            "env": [
                {"name": "a", "value": "own"},
                {"name": "x", "value": "$(a)-$(P_a)-$(later)-$(SVC)"},
                {"name": "later", "value": "9"},
                {"name": "empty"},
            ],
        },
        {"SVC": "s", "b": "from service"},
    )
    assert env == {
        "SVC": "s",
        "b": "2",
        "a": "own",
        "P_a": "secret",
        "x": "own-secret-$(later)-s",
        "later": "9",
        "empty": "",
    }


@pytest.mark.parametrize(
    ("entry", "text"),
    [
        ({"valueFrom": {"configMapKeyRef": {"name": "no", "key": "a"}}}, 'configmap "no" not found'),
        ({"valueFrom": {"configMapKeyRef": {"name": "c", "key": "z"}}}, "couldn't find key z in ConfigMap d/c"),
        ({"valueFrom": {"secretKeyRef": {"name": "no", "key": "a"}}}, 'secret "no" not found'),
        ({"valueFrom": {"fieldRef": {"fieldPath": "spec.containers"}}}, "unsupported fieldPath: spec.containers"),
    ],
)
def test_what_is_missing_is_named(entry: dict[str, Any], text: str) -> None:
    with pytest.raises(EnvironmentSourceError) as caught:
        env_of({"env": [{"name": "x", **entry}]})
    assert str(caught.value) == text


def test_optional_sources_may_be_missing() -> None:
    optional = {"name": "no", "key": "a", "optional": True}
    env = env_of(
        {
            "envFrom": [{"configMapRef": {"name": "no", "optional": True}}],
            "env": [
                {"name": "x", "valueFrom": {"secretKeyRef": optional}},
                {"name": "y", "valueFrom": {"configMapKeyRef": {**optional, "name": "c", "key": "z"}}},
            ],
        }
    )
    assert env == {}
    with pytest.raises(EnvironmentSourceError, match='configmap "no" not found'):
        env_of({"envFrom": [{"configMapRef": {"name": "no"}}]})


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("metadata.name", "p"),
        ("metadata.uid", "u"),
        ("metadata.labels", 'a="1"'),
        ("metadata.labels['a']", "1"),
        ("metadata.labels['none']", ""),
        ("metadata.annotations", 'k="x\\n\\"y\\""'),
        ("spec.nodeName", "n"),
        ("spec.serviceAccountName", "sa"),
        ("status.podIP", "10.0.0.1"),
        ("status.podIPs", "10.0.0.1"),
        ("status.hostIP", "10.1.1.1"),
    ],
)
def test_fields(path: str, value: str) -> None:
    assert field_value(POD, path) == value


@pytest.mark.parametrize(
    ("resource", "divisor", "value"),
    [
        ("limits.cpu", "0", "2"),
        ("limits.cpu", "1m", "1500"),
        ("limits.memory", "1Mi", "96"),
        ("limits.memory", "1M", "100"),
        ("requests.cpu", "1", "0"),
    ],
)
def test_resources_are_rounded_up(resource: str, divisor: str, value: str) -> None:
    reference = {"containerName": "c", "resource": resource, "divisor": divisor}
    assert resource_value(reference, {}, POD, NODE) == value


def test_a_missing_limit_is_what_the_node_has() -> None:
    assert resource_value({"resource": "limits.cpu"}, {"name": "x"}, POD, NODE) == "4"
    assert resource_value({"resource": "limits.memory", "divisor": "1Gi"}, {"name": "x"}, POD, NODE) == "8"


def test_the_resources_of_a_missing_container_are_refused() -> None:
    with pytest.raises(EnvironmentSourceError, match="container typo not found"):
        resource_value({"containerName": "typo", "resource": "limits.cpu"}, {"name": "x"}, POD, NODE)


def test_service_variables() -> None:
    ports = [{"name": "http", "port": 80, "protocol": "TCP"}, {"name": "dns-udp", "port": 53, "protocol": "UDP"}]
    service = {"metadata": {"name": "my-svc"}, "spec": {"clusterIP": "10.96.0.9", "ports": ports}}
    headless = {"metadata": {"name": "h"}, "spec": {"clusterIP": "None", "ports": ports}}
    assert service_variables([service, headless]) == {
        "MY_SVC_SERVICE_HOST": "10.96.0.9",
        "MY_SVC_SERVICE_PORT": "80",
        "MY_SVC_SERVICE_PORT_HTTP": "80",
        "MY_SVC_SERVICE_PORT_DNS_UDP": "53",
        "MY_SVC_PORT": "tcp://10.96.0.9:80",
        "MY_SVC_PORT_80_TCP": "tcp://10.96.0.9:80",
        "MY_SVC_PORT_80_TCP_PROTO": "tcp",
        "MY_SVC_PORT_80_TCP_PORT": "80",
        "MY_SVC_PORT_80_TCP_ADDR": "10.96.0.9",
        "MY_SVC_PORT_53_UDP": "udp://10.96.0.9:53",
        "MY_SVC_PORT_53_UDP_PROTO": "udp",
        "MY_SVC_PORT_53_UDP_PORT": "53",
        "MY_SVC_PORT_53_UDP_ADDR": "10.96.0.9",
    }
