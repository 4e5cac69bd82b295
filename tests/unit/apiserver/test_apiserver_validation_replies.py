"""Defaults, warnings, ratcheting and the validation of definitions, on a whole API server."""

import base64

import orjson
import pytest

from sextant._shared.kube.apimachinery.schema import check_structural
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import (
    CUSTOMRESOURCEDEFINITIONS,
    NETWORKPOLICIES,
    PODS,
    SERVICEACCOUNTS,
    ResourceType,
)
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._shared.kube.kinds import strategies
from sextant._systems.mesh.model.kinds import definitions as mesh_definitions
from tests.support.apiservers import bare_cluster, eventually
from tests.support.validation import changed, resource_of, valid
from tests.support.validation_cases import BALANCER, DEPLOYMENT, GATED, JOB, OWNER, POD, STATEFUL_SET

pytestmark = pytest.mark.slow

WIDGETS = ResourceType("example.com", "v1", "widgets", "Widget")
TEXT = {"type": "string"}
JUNK = base64.b64encode(b"junk").decode()


@pytest.fixture
async def client():
    async with bare_cluster() as cluster:
        await eventually(cluster.client().create, SERVICEACCOUNTS, {"metadata": {"name": "tested"}}, "default")
        yield cluster.client()


async def create(client, obj, name="x", resource=None):
    """Return the created object and the warnings."""
    body = orjson.dumps(changed(obj, {"metadata.name": name}))
    reply = await client.request("POST", (resource or resource_of(obj)).path("default"), body=body)
    return orjson.loads(reply.body), " ".join(reply.headers.get_all("warning")).replace("\\", "")


async def test_defaults(client):
    job, _ = await create(client, JOB)
    assert job["metadata"]["labels"]["job-name"] == "x"
    (condition,) = (await create(client, GATED))[0]["status"]["conditions"]
    assert (condition["type"], condition["status"], condition["reason"]) == ("PodScheduled", "False", "SchedulingGated")
    pod, _ = await create(client, changed(POD, {"spec.terminationGracePeriodSeconds": -1}), "hasty")
    assert pod["spec"]["terminationGracePeriodSeconds"] == 1
    await create(client, changed(POD, {"spec.nodeName": "n"}), "bound")
    await client.delete(PODS, "bound", "default", options=DeleteOptions(grace_seconds=-1))
    assert (await client.get(PODS, "bound", "default"))["metadata"]["deletionGracePeriodSeconds"] == 1


async def test_warnings(client):
    memory, variables = "spec.containers.0.resources.limits.memory", "spec.containers.0.env"
    rows = [
        (changed(POD, {memory: "100m"}), 'resources.limits[memory]: fractional byte value "100m" is invalid'),
        (changed(POD, {memory: "1.5Gi"}), ""),
        (changed(POD, {variables: [{"name": "A"}, {"name": "A", "value": "b"}]}), "hides previous definition"),
        (changed(POD, {variables: [{"name": "A"}, {"name": "A", "value": "$(A):b"}]}), ""),
        (changed(JOB, {"spec.template.spec.imagePullSecrets": [{"name": "s"}] * 2}), 'duplicate name "s"'),
        (changed(DEPLOYMENT, {"spec.template.spec.terminationGracePeriodSeconds": -1}), "will be treated as 1"),
        (valid("v1", "Secret", type="kubernetes.io/tls", data={"tls.crt": JUNK, "tls.key": JUNK}), "any PEM data"),
        (valid("v1", "Endpoints"), "v1 Endpoints is deprecated"),
        (changed(valid("v1", "ConfigMap"), {"metadata.ownerReferences": [OWNER] * 2}), "duplicate UID(s) observed: u"),
    ]
    for number, (obj, expected) in enumerate(rows):
        _, warnings = await create(client, obj, f"x{number}")
        assert expected in warnings if expected else not warnings


async def test_a_service_that_stops_being_a_load_balancer_loses_its_ingress(client):
    await create(client, BALANCER)
    services, status = resource_of(BALANCER), {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
    await client.patch(services, "x", {"status": status}, "default", subresource="status")
    service = await client.patch(services, "x", {"spec": {"type": "NodePort"}}, "default")
    assert service["status"] == {"loadBalancer": {}}
    assert not {"healthCheckNodePort", "allocateLoadBalancerNodePorts"} & set(service["spec"])


async def test_an_object_stored_under_laxer_rules_is_updated_and_deleted(client, monkeypatch):
    resource = resource_of(STATEFUL_SET)
    mistakes = {
        "spec.volumeClaimTemplates.0.spec.accessModes": None,
        "spec.template.spec.securityContext.fsGroupChangePolicy": "always",
    }
    with monkeypatch.context() as laxer:
        for method in ("validate", "validate_status_update"):
            laxer.setattr(strategies.for_kind("apps", "StatefulSet"), method, lambda *_objects: [])
        await create(client, changed(STATEFUL_SET, mistakes), "db.main")
        stored = await client.patch(
            resource, "db.main", {"status": {"readyReplicas": 3}}, "default", subresource="status"
        )
    scaled = await client.patch(resource, "db.main", {"spec": {"replicas": 2}}, "default")
    assert scaled["spec"]["template"] == stored["spec"]["template"]
    await client.patch(resource, "db.main", {"status": {"observedGeneration": 2}}, "default", subresource="status")
    with pytest.raises(StatusError, match=r"spec\.ordinals\.start"):
        await client.patch(resource, "db.main", {"spec": {"ordinals": {"start": -1}}}, "default")
    await client.delete(resource, "db.main", "default")


async def test_a_stored_mistake_may_move_in_its_list_but_not_multiply(client, monkeypatch):
    def blocks(*cidrs):
        return {"spec": {"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": cidr}} for cidr in cidrs]}]}}

    with monkeypatch.context() as laxer:
        laxer.setattr(strategies.for_kind("networking.k8s.io", "NetworkPolicy"), "validate", lambda _obj: [])
        await client.create(NETWORKPOLICIES, {"metadata": {"name": "x"}, **blocks("10.0.0.1/8")}, "default")
    await client.patch(NETWORKPOLICIES, "x", blocks("192.168.0.0/16", "10.0.0.1/8"), "default")
    for cidrs in (("10.0.0.1/8", "10.0.0.1/8"), ("10.0.0.2/8",)):
        with pytest.raises(StatusError, match="bits set beyond the prefix"):
            await client.patch(NETWORKPOLICIES, "x", blocks(*cidrs), "default")


async def test_odd_percentages_are_refused(client):
    for percent in ("²%", "9" * 5000 + "%", "00%"):
        rolling = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": percent, "maxSurge": 0}}
        with pytest.raises(StatusError, match=r"rollingUpdate\.maxUnavailable: Invalid value"):
            await create(client, changed(DEPLOYMENT, {"spec.strategy": rolling}))


def keyed_list(key):
    item = {"type": "object", "required": ["k"], "properties": {"k": key}}
    return {"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]}


@pytest.mark.parametrize(
    ("node", "refused_at"),
    [
        ({"type": "strng"}, "type"),
        ({"type": "int"}, "type"),
        (keyed_list({**TEXT, "nullable": True}), "items.properties[k].nullable"),
        (keyed_list(TEXT), None),
        ({"type": "array", "items": {**TEXT, "nullable": True}, "x-kubernetes-list-type": "set"}, "items.nullable"),
        ({"type": "array", "items": TEXT, "uniqueItems": True}, "uniqueItems"),
        ({"type": "object", "properties": {"a": TEXT}, "additionalProperties": TEXT}, "additionalProperties"),
        ({"type": "object", "properties": {"a": TEXT}, "additionalProperties": True}, None),
    ],
)
def test_schemas_of_definitions(node, refused_at):
    errors = check_structural({"type": "object", "properties": {"a": node}})
    assert [error.field for error in errors] == ([f"openAPIV3Schema.properties[a].{refused_at}"] if refused_at else [])


async def test_custom_resources(client):
    embedded = {"type": "object", "x-kubernetes-embedded-resource": True, "x-kubernetes-preserve-unknown-fields": True}
    spec = {"type": "object", "properties": {"copies": {"type": "integer"}, "inner": embedded}}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}},
        "subresources": {"scale": {"specReplicasPath": ".spec.copies", "statusReplicasPath": ".status.copies"}},
    }
    names = {"plural": "widgets", "kind": "Widget"}
    definition = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]}
    await client.create(CUSTOMRESOURCEDEFINITIONS, {"metadata": {"name": "widgets.example.com"}, "spec": definition})
    await eventually(client.list, WIDGETS)
    widget = valid("example.com/v1", "Widget", spec={"copies": 1, "inner": valid("v1", "Pod")})
    for changes, text in (
        ({"spec.copies": -1}, r"\.spec\.copies: Invalid value: -1: should be a non-negative integer"),
        ({"spec.inner.metadata.labels": {"a b": "c"}}, r'spec\.inner\.metadata\.labels: Invalid value: "a b"'),
    ):
        with pytest.raises(StatusError, match=text):
            await create(client, changed(widget, changes), resource=WIDGETS)
    _, warnings = await create(client, changed(widget, {"metadata.finalizers": ["plain", "a.io/b"]}), resource=WIDGETS)
    assert warnings.count("prefer a domain-qualified finalizer name") == 1


async def test_the_definitions_of_the_mesh_are_valid(client):
    # The mesh only logs a definition that is refused.
    for definition in mesh_definitions().values():
        await client.create(CUSTOMRESOURCEDEFINITIONS, definition)
