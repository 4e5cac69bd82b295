"""What classes do to new objects: runtimes, ingresses, growing claims; and pods that come with their namespace."""

import asyncio

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.kubernetes.apiserver.admission.builtin import built_in_plugins
from tests.support.stalls import ignoring_stalls

PODS = "/api/v1/namespaces/default/pods"
RUNTIMES = "/apis/node.k8s.io/v1/runtimeclasses"
INGRESSES = "/apis/networking.k8s.io/v1"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"


def pod(name="p", **spec):
    return {"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "nginx"}], **spec}}


async def test_a_runtime_class_must_exist(api):
    reply = await api.post(PODS, pod(runtimeClassName="gvisor"))
    assert reply.status == 403
    assert reply.message == 'pods "p" is forbidden: pod rejected: RuntimeClass "gvisor" not found'


async def test_a_runtime_classes_cost_and_nodes_become_the_pods(api):
    toleration = {"key": "sandboxed", "operator": "Exists"}
    scheduling = {"nodeSelector": {"runtime": "kata"}, "tolerations": [toleration]}
    runtime = {"handler": "runc", "overhead": {"podFixed": {"cpu": "250m"}}, "scheduling": scheduling}
    assert (await api.post(RUNTIMES, {"metadata": {"name": "kata"}, **runtime})).status == 201
    created = await api.post(PODS, pod(runtimeClassName="kata", nodeSelector={"disk": "ssd"}))
    spec = created.json["spec"]
    assert spec["overhead"] == {"cpu": "250m"}
    assert spec["nodeSelector"] == {"disk": "ssd", "runtime": "kata"}
    assert toleration in spec["tolerations"]
    elsewhere = await api.post(PODS, pod("q", runtimeClassName="kata", nodeSelector={"runtime": "other"}))
    assert (elsewhere.status, "conflict: runtimeClass.scheduling" in elsewhere.message) == (403, True)
    unlike = await api.post(PODS, pod("q", runtimeClassName="kata", overhead={"cpu": "1"}))
    assert (unlike.status, "doesn't match RuntimeClass" in unlike.message) == (403, True)
    assert (await api.post(PODS, pod("q", overhead={"cpu": "1"}))).status == 403


async def test_ingresses_get_the_default_class(api):
    marks = {"ingressclass.kubernetes.io/is-default-class": "true"}
    made = {"metadata": {"name": "nginx", "annotations": marks}, "spec": {"controller": "example.com/nginx"}}
    assert (await api.post(f"{INGRESSES}/ingressclasses", made)).status == 201
    await api.server.registry.any_version("networking.k8s.io", "ingressclasses").store.kind.cache.fresh()
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    path = f"{INGRESSES}/namespaces/default/ingresses"
    created = await api.post(path, {"metadata": {"name": "i"}, "spec": {"defaultBackend": backend}})
    assert created.json["spec"]["ingressClassName"] == "nginx"
    old = {"name": "j", "annotations": {"kubernetes.io/ingress.class": "other"}}
    kept = await api.post(path, {"metadata": old, "spec": {"defaultBackend": backend}})
    assert "ingressClassName" not in kept.json["spec"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("phase", "expands", "code"), [("Pending", True, 422), ("Bound", False, 403), ("Bound", True, 200)]
)
async def test_claims_grow_where_their_class_allows_it(api, phase, expands, code):
    storage_class = {"metadata": {"name": "s"}, "provisioner": "example.com/s", "allowVolumeExpansion": expands}
    assert (await api.post("/apis/storage.k8s.io/v1/storageclasses", storage_class)).status == 201
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "s", "resources": {"requests": {"storage": "1Gi"}}}
    assert (await api.post(CLAIMS, {"metadata": {"name": "c"}, "spec": spec})).status == 201
    await api.patch(f"{CLAIMS}/c/status", {"status": {"phase": phase}})
    grown = await api.patch(f"{CLAIMS}/c", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
    assert grown.status == code


@ignoring_stalls
async def test_pods_wait_for_the_default_account_of_a_new_namespace(api):
    await api.post("/api/v1/namespaces", {"metadata": {"name": "new"}})
    waiting = asyncio.create_task(api.post("/api/v1/namespaces/new/pods", pod()))
    await SystemClock().sleep(0.05)
    assert not waiting.done()
    await api.post("/api/v1/namespaces/new/serviceaccounts", {"metadata": {"name": "default"}})
    assert (await waiting).status == 201


async def test_quotas_are_charged_last(api):
    names = [plugin.name for plugin in api.server.admission.plugins]
    assert names[-1] == "ResourceQuota"
    # what kube-apiserver has on by default, but for what is missing here (see docs/reference/validation.md)
    wanted = {
        "NamespaceLifecycle",
        "LimitRanger",
        "ServiceAccount",
        "DefaultStorageClass",
        "PersistentVolumeClaimResize",
        "DefaultTolerationSeconds",
        "StorageObjectInUseProtection",
        "Priority",
        "TaintNodesByCondition",
        "RuntimeClass",
        "DefaultIngressClass",
    }
    assert wanted <= {plugin.name for plugin in built_in_plugins(api.server.registry, api.server.clock)}


async def test_line_breaks_in_base64_are_ignored(api):
    path = "/api/v1/namespaces/default/secrets"
    made = await api.post(path, {"metadata": {"name": "s"}, "data": {"pw": "cGFz\r\ncw==\n"}})
    assert (made.status, made.json["data"]) == (201, {"pw": "cGFzcw=="})
    broken = await api.post(path, {"metadata": {"name": "t"}, "data": {"pw": "cG\nF$"}})
    assert "illegal base64 data at input byte 4" in broken.message


async def test_required_fields_may_be_empty_where_upstream_takes_that(api):
    node = await api.post("/apis/storage.k8s.io/v1/csinodes", {"metadata": {"name": "n"}, "spec": {"drivers": None}})
    assert node.status == 201, node.body
    spec = {"resource": {"group": "", "resource": "secrets"}}
    path = "/apis/storagemigration.k8s.io/v1/storageversionmigrations"
    migration = await api.post(path, {"metadata": {"name": "m"}, "spec": spec})
    assert migration.status == 201, migration.body


async def test_sunday_is_zero(api):
    path = "/apis/batch/v1/namespaces/default/cronjobs"
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "nginx"}]}}
    job = {
        "metadata": {"name": "c"},
        "spec": {"schedule": "0 3 * * 7", "jobTemplate": {"spec": {"template": template}}},
    }
    refused = await api.post(path, job)
    assert (refused.status, "end of range (7) above maximum (6): 7" in refused.message) == (422, True)
    job["spec"]["schedule"] = "0 3 * * 0"
    assert (await api.post(path, job)).status == 201


async def test_limit_ranges_are_exact_and_let_a_deleted_claim_go(api):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}
    await api.post(CLAIMS, {"metadata": {"name": "old"}, "spec": spec})
    limits = [
        {"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}},
        {"type": "Container", "maxLimitRequestRatio": {"cpu": "3"}},
    ]
    await api.post("/api/v1/namespaces/default/limitranges", {"metadata": {"name": "l"}, "spec": {"limits": limits}})
    refused = await api.post(CLAIMS, {"metadata": {"name": "new"}, "spec": spec})
    assert refused.message.endswith(": maximum storage usage per PersistentVolumeClaim is 1Gi, but request is 2Gi")
    await api.delete(f"{CLAIMS}/old")
    assert (await api.patch(f"{CLAIMS}/old", {"metadata": {"finalizers": None}})).status == 200
    resources = {"requests": {"cpu": "700m"}, "limits": {"cpu": "2100m"}}
    assert (await api.post(PODS, pod(containers=[{"name": "c", "image": "i", "resources": resources}]))).status == 201


async def test_an_account_confines_its_pods_to_the_secrets_that_it_lists(api):
    metadata = {"name": "strict", "annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}
    await api.post("/api/v1/namespaces/default/serviceaccounts", {"metadata": metadata, "secrets": [{"name": "own"}]})
    reader = {"name": "r", "image": "i", "envFrom": [{"secretRef": {"name": "other"}}]}
    for spec, code in (
        ({"initContainers": [reader]}, 403),
        ({"imagePullSecrets": [{"name": "own"}]}, 403),
        ({"volumes": [{"name": "v", "secret": {"secretName": "other"}}]}, 403),
        ({"volumes": [{"name": "v", "secret": {"secretName": "own"}}]}, 201),
    ):
        assert (await api.post(PODS, pod(serviceAccountName="strict", **spec))).status == code


async def test_nulls_in_lists_reach_admission_as_zero_values(api):
    container = {"name": "c", "image": "i", "args": ["a", None]}
    spec = (await api.post(PODS, pod(containers=[container], securityContext={"supplementalGroups": [None]}))).json[
        "spec"
    ]
    assert (spec["containers"][0]["args"], spec["securityContext"]["supplementalGroups"]) == (["a", ""], [0])
    for field in ("containers", "volumes", "tolerations"):
        assert (await api.post(PODS, pod("q", **{field: [None]}))).status == 422
