"""What happens between a write's request and its reply. In the long tier, kube-apiserver passes the same checks."""

import base64

import orjson
import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.rest import APPLY_PATCH, DeleteOptions
from sextant._shared.wire.http.messages import Response
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from tests.support.apiservers import bare_cluster, eventually, https_server
from tests.support.peers import find_peer, needs_peer

WIDGETS = r.ResourceType("example.com", "v1", "widgets", "Widget", namespaced=True)
OLD_WIDGETS = r.ResourceType("example.com", "v1beta1", "widgets", "Widget", namespaced=True)
WEBHOOKS = r.ResourceType(
    "admissionregistration.k8s.io",
    "v1",
    "mutatingwebhookconfigurations",
    "MutatingWebhookConfiguration",
    namespaced=False,
)
INTEGER = {"type": "integer"}
POD_SPEC = {"containers": [{"name": "c", "image": "x"}]}


def struct(**properties):
    return {"type": "object", "properties": properties}


def version(name, **more):
    spec = struct(
        replicas=INTEGER,
        sizes={"type": "array", "items": INTEGER},
        optional=INTEGER | {"nullable": True},
        defaulted=INTEGER | {"default": 3},
        inner=struct() | {"x-kubernetes-embedded-resource": True, "x-kubernetes-preserve-unknown-fields": True},
        **more,
    )
    status = struct(seen=INTEGER, ip={"type": "string", "format": "ipv4"}) | {"default": {"seen": -1}}
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    return {
        "name": name,
        "served": True,
        "storage": name == "v1",
        "subresources": {"status": {}, "scale": scale},
        "schema": {"openAPIV3Schema": struct(spec=spec, status=status)},
    }


def named(name, **fields):
    return {"metadata": {"name": name, "namespace": "default"}, **fields}


async def define_widgets(client):
    versions = [version("v1", added=INTEGER), version("v1beta1", dropped=INTEGER | {"default": 1})]
    names = {"plural": "widgets", "kind": "Widget"}
    spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions}
    await client.create(r.CUSTOMRESOURCEDEFINITIONS, {"metadata": {"name": "widgets.example.com"}, "spec": spec})
    await eventually(client.list, WIDGETS)


async def refusal(request):
    with pytest.raises(StatusError) as caught:
        await request
    return f"{caught.value.code} {caught.value}"


async def jobs_and_replication_controllers_orphan_by_default(client):
    spec = {"template": {"spec": POD_SPEC | {"restartPolicy": "Never"}}}
    for name, path in (("one", r.JOBS.path("default", "one")), ("all", r.JOBS.path("default"))):
        await client.create(r.JOBS, named(name, spec=spec))
        reply = await client.request("DELETE", path)
        assert "child pods are preserved by default" in reply.headers.get("warning")
        assert (await client.get(r.JOBS, name, "default"))["metadata"]["finalizers"] == ["orphan"]
    reply = await client.request("DELETE", r.JOBS.path("default", "one"), [("propagationPolicy", "Foreground")])
    assert (reply.status, reply.headers.get("warning")) == (200, "")
    assert (await client.delete(r.JOBS, "one", "default"))["metadata"]["finalizers"] == ["foregroundDeletion"]
    await client.delete(r.JOBS, "one", "default", options=DeleteOptions("Background"))
    assert (await refusal(client.get(r.JOBS, "one", "default"))).startswith("404")
    template = {"metadata": {"labels": {"a": "b"}}, "spec": POD_SPEC}
    await client.create(r.REPLICATIONCONTROLLERS, named("one", spec={"template": template}))
    assert (await client.delete(r.REPLICATIONCONTROLLERS, "one", "default"))["metadata"]["finalizers"] == ["orphan"]


async def replies_have_the_defaults_of_the_stored_version(client):
    assert (await client.create(WIDGETS, named("defaults", spec={})))["status"] == {"seen": -1}
    assert (await client.get(OLD_WIDGETS, "defaults", "default"))["spec"] == {"defaulted": 3}
    assert (await client.create(OLD_WIDGETS, named("old-defaults")))["status"] == {"seen": -1}


async def unset_replicas_are_not_zero(client):
    await client.create(WIDGETS, named("scale"))
    text = await refusal(client.call("GET", WIDGETS.path("default", "scale", "scale")))
    assert text == '500 Internal error occurred: the spec replicas field ".spec.replicas" does not exist'
    text = await refusal(client.patch(WIDGETS, "scale", {}, "default", subresource="scale"))
    assert text == '400 the spec replicas field ".spec.replicas" cannot be empty'
    await client.patch(WIDGETS, "scale", {"spec": {"replicas": 0}}, "default", subresource="scale")
    assert (await client.get(WIDGETS, "scale", "default"))["spec"]["replicas"] == 0


async def applied_nulls_are_refused(client):
    async def apply(**spec):
        body = named("nulls", apiVersion="example.com/v1", kind="Widget", spec=spec)
        path = WIDGETS.path("default", "nulls")
        return (await client.call("PATCH", path, [("fieldManager", "m")], body, content_type=APPLY_PATCH))["spec"]

    text = '422 Widget.example.com "nulls" is invalid: spec.sizes: Invalid value: "null": spec.sizes in body must be'
    assert (await refusal(apply(sizes=None))).startswith(text)
    assert await apply(sizes=[1], optional=None, defaulted=None) == {"sizes": [1], "optional": None, "defaulted": 3}
    assert (await refusal(apply(sizes=None))).startswith(text)
    await apply(inner={"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "creationTimestamp": None}})
    lenient = await client.apply(WIDGETS, named("nulls", spec={"sizes": None, "optional": None}), field_manager="m")
    assert lenient["spec"] == {"optional": None, "defaulted": 3}


async def an_apply_must_fit_the_versions_of_all_managers(client):
    await client.apply(OLD_WIDGETS, named("versions", spec={"replicas": 1}), field_manager="old")
    await client.apply(WIDGETS, named("versions", spec={"sizes": [1]}), field_manager="new")
    wanted = named("versions", spec={"added": 1})
    text = await refusal(client.apply(WIDGETS, wanted, field_manager="new"))
    assert text.startswith("500 failed to prune fields: failed add back owned items: ")
    text = await refusal(client.apply(WIDGETS, wanted, field_manager="third"))
    assert text == "500 failed to convert new object: .spec.added: field not declared in schema"
    text = await refusal(client.apply(WIDGETS, wanted, field_manager="old"))
    assert text.endswith(": .spec.added: field not declared in schema")


async def a_status_is_validated_by_itself(client):
    await client.create(WIDGETS, named("status"))
    text = await refusal(client.patch(WIDGETS, "status", {"status": {"ip": "x"}}, "default", subresource="status"))
    assert text.endswith('status.ip: Invalid value: "x": ip in body must be of type ipv4: "x"')


async def an_applied_item_without_its_key_is_invalid(client):
    owned = named("owned")
    owned["metadata"]["ownerReferences"] = [{"apiVersion": "v1", "kind": "Pod", "name": "a"}]
    nameless = named("nameless", spec={"containers": [{"image": "x"}]})
    for resource, obj in ((r.CONFIGMAPS, owned), (WIDGETS, owned), (r.PODS, nameless)):
        assert (await refusal(client.apply(resource, obj, field_manager="m"))).startswith("422")


async def quantities_are_compared_by_amount(client):
    def job(memory, text="1Gi"):
        container = {"name": "c", "image": "x", "args": [text], "resources": {"limits": {"memory": memory}}}
        return named("amounts", spec={"template": {"spec": {"containers": [container], "restartPolicy": "Never"}}})

    await client.create(r.JOBS, job("1Gi"))
    patched = await client.patch(r.JOBS, "amounts", job("1073741824"), "default")
    assert patched["metadata"]["generation"] == 1
    assert patched["spec"]["template"]["spec"]["containers"][0]["resources"] == {"limits": {"memory": "1073741824"}}
    for changed in (job("1G"), job("1Gi", text="1073741824")):
        assert "field is immutable" in await refusal(client.patch(r.JOBS, "amounts", changed, "default"))


async def deletions_reply_as_upstream(client):
    await client.create(r.PODS, named("unbound", spec=POD_SPEC))
    text = await refusal(client.delete(r.PODS, "unbound", "default", options=DeleteOptions(uid="other")))
    assert text.startswith('409 Operation cannot be fulfilled on Pod "unbound"')
    assert (await client.delete(r.PODS, "unbound", "default"))["metadata"]["deletionGracePeriodSeconds"] == 0
    bound = await client.create(r.PODS, named("bound", spec=POD_SPEC | {"nodeName": "n"}))
    (listed,) = (await client.delete_collection(r.PODS, "default"))["items"]
    assert listed["metadata"] == bound["metadata"]
    again = await client.delete(r.PODS, "bound", "default", options=DeleteOptions("Orphan"))
    assert "finalizers" not in again["metadata"]
    text = await refusal(client.create(r.PODS, named("bound", spec=POD_SPEC)))
    assert text == '409 object is being deleted: pods "bound" already exists'
    assert (
        await refusal(client.create(r.PODS, bound)) == "500 resourceVersion should not be set on objects to be created"
    )


async def an_applied_empty_map_has_an_owner(client):
    for resource in (r.CONFIGMAPS, WIDGETS):
        obj = {"metadata": {"name": "empty", "namespace": "default", "labels": {}}}
        metadata = (await client.apply(resource, obj, field_manager="m"))["metadata"]
        assert "labels" not in metadata
        assert metadata["managedFields"][0]["fieldsV1"] == {"f:metadata": {"f:labels": {}}}
        assert (await client.apply(resource, obj, field_manager="m"))["metadata"].get("generation", 1) == 1


class Webhook:
    def __init__(self):
        self.request, self.patch = {}, []

    async def __call__(self, request):
        review = orjson.loads(await request.body(1 << 20))
        self.request = review.pop("request")
        patch = base64.b64encode(orjson.dumps(self.patch)).decode()
        review["response"] = {"uid": self.request["uid"], "allowed": True, "patchType": "JSONPatch", "patch": patch}
        return Response(200, [("content-type", "application/json")], orjson.dumps(review))

    async def register(self, client, served):
        rule = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["widgets", "pods/*"]}
        hook = {
            "name": "a.example.com",
            "clientConfig": {"url": served.url, "caBundle": served.bundle},
            "rules": [rule],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        }
        await client.create(WEBHOOKS, {"metadata": {"name": "a"}, "webhooks": [hook]})


async def a_mutating_webhook_sees_what_the_client_sent(client, hook):
    async def create():
        metadata = {"generateName": "w", "namespace": "default", "uid": "mine"}
        created = await client.create(WIDGETS, {"metadata": metadata, "spec": {}, "status": {"seen": 5}})
        assert hook.request
        return created

    created = await eventually(create)
    assert not hook.request.get("name")
    assert hook.request["object"]["metadata"].keys() == {"generateName", "namespace", "managedFields"}
    assert (hook.request["object"]["status"], created["status"]) == ({"seen": 5}, {"seen": -1})
    patched = await client.patch(WIDGETS, created["metadata"]["name"], {"status": {"seen": 6}}, "default")
    assert (hook.request["object"]["status"], patched["status"]) == ({"seen": 6}, {"seen": -1})
    hook.patch = [{"op": "add", "path": "/spec/sizes", "value": None}]
    assert (await refusal(create())).startswith("422")
    hook.patch = [{"op": "add", "path": "/status/phase", "value": "Running"}]
    assert (await client.create(r.PODS, named("p", spec=POD_SPEC)))["status"]["phase"] == "Pending"
    hook.patch = []
    binding = {"apiVersion": "v1", "kind": "Binding", "target": {"name": "n"}}
    for body in (binding, {"apiVersion": "policy/v1", "kind": "Eviction"}):
        await client.call(
            "POST", r.PODS.path("default", "p", body["kind"].lower()), (), body | {"metadata": {"name": "p"}}
        )
        assert hook.request["object"]["metadata"]["namespace"] == "default"


async def check_all(client, directory):
    await define_widgets(client)
    await client.apply(r.SERVICEACCOUNTS, named("default"), field_manager="m")
    await jobs_and_replication_controllers_orphan_by_default(client)
    await replies_have_the_defaults_of_the_stored_version(client)
    await unset_replicas_are_not_zero(client)
    await applied_nulls_are_refused(client)
    await an_apply_must_fit_the_versions_of_all_managers(client)
    await a_status_is_validated_by_itself(client)
    await an_applied_item_without_its_key_is_invalid(client)
    await quantities_are_compared_by_amount(client)
    await deletions_reply_as_upstream(client)
    await an_applied_empty_map_has_an_owner(client)
    hook = Webhook()
    async with https_server(directory, hook) as served:
        await hook.register(client, served)
        await a_mutating_webhook_sees_what_the_client_sent(client, hook)


async def test_writes_follow_the_order_of_kubernetes(tmp_path):
    async with bare_cluster() as cluster:
        await check_all(cluster.client(), tmp_path)


@needs_peer("kube-apiserver")
@pytest.mark.long
@pytest.mark.timeout(300)
async def test_the_original_passes_the_same_checks(tmp_path):
    async with started(Commands([find_peer("kube-apiserver")], SEXTANT.etcd), tmp_path) as theirs:
        await eventually(theirs.client.get, r.NAMESPACES, "default")
        await check_all(theirs.client, tmp_path)
