"""What other programs expect of the controllers' objects: labels, owners, mirrored endpoints, statuses put right."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers.endpoints import mirroring
from sextant._systems.kubernetes.controllers.history import snapshot
from sextant._systems.kubernetes.controllers.ownership import controller_reference

pytestmark = pytest.mark.ci

TEMPLATE = {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "app:1"}]}}
CLAIM = {
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}


async def stateful_set(world, namespace, **spec):
    base = {"serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": TEMPLATE, "replicas": 2}
    body = {"metadata": {"name": "db", "namespace": namespace}, "spec": {**base, **spec}}
    await world.client.create(r.STATEFULSETS, body)

    async def is_up():
        status = (await world.client.get(r.STATEFULSETS, "db", namespace)).get("status") or {}
        return status if status.get("readyReplicas") == spec.get("replicas", 2) else None

    return await world.until(is_up)


async def test_pods_of_stateful_sets_carry_the_name_of_their_revision(world):
    namespace = await world.namespace()
    status = await stateful_set(world, namespace)
    pods = await world.items(r.PODS, namespace)
    assert {pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods} == {status["updateRevision"]}
    assert status["updateRevision"].startswith("db-")


async def test_a_stateful_set_whose_pod_is_refused_has_a_status_and_is_retried_with_back_off(world, caplog):
    caplog.set_level("INFO", "sextant.controller.statefulset")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    await world.client.create(r.NAMESPACES, {"metadata": {"name": "strict", "labels": labels}})
    spec = {"serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": TEMPLATE}
    await world.client.create(r.STATEFULSETS, {"metadata": {"name": "db"}, "spec": spec}, "strict")

    async def observed():
        found = await world.client.get(r.STATEFULSETS, "db", "strict")
        return found if (found.get("status") or {}).get("observedGeneration") == 1 else None

    async def refusals():
        return sum("trying again" in line and "PodSecurity" in line for line in caplog.messages)

    written = await world.until(observed, 10)
    await world.until(refusals)
    await world.client.clock.sleep(1)
    assert await refusals() < 20
    assert await observed() == written
    await world.client.patch(r.NAMESPACES, "strict", {"metadata": {"labels": dict.fromkeys(labels)}})
    await world.until(lambda: world.items(r.PODS, "strict"))


def test_revisions_are_written_as_go_writes_them():
    data = snapshot({"spec": {"template": {"spec": {"b": 1, "a": 2}, "metadata": {}}}})
    assert list(data["spec"]["template"]) == ["$patch", "metadata", "spec"]
    assert list(data["spec"]["template"]["spec"]) == ["a", "b"]


@pytest.mark.parametrize("policy", [{"whenScaled": "Delete"}, {"whenDeleted": "Delete"}, {}])
async def test_claims_go_as_the_retention_policy_says(world, policy):
    namespace = await world.namespace()
    more = {"persistentVolumeClaimRetentionPolicy": policy} if policy else {}
    await stateful_set(world, namespace, volumeClaimTemplates=[CLAIM], **more)

    async def claims(*names):
        async def are_left():
            found = {one["metadata"]["name"] for one in await world.items(r.PERSISTENTVOLUMECLAIMS, namespace)}
            return found == set(names)

        await world.until(are_left)

    await claims("data-db-0", "data-db-1")
    await world.client.patch(r.STATEFULSETS, "db", {"spec": {"replicas": 1}}, namespace)

    async def is_smaller():
        return len(await world.items(r.PODS, namespace)) == 1

    await world.until(is_smaller)
    left = ["data-db-0"] if policy.get("whenScaled") == "Delete" else ["data-db-0", "data-db-1"]
    await claims(*left)
    await world.client.delete(r.STATEFULSETS, "db", namespace)

    async def is_gone():
        return not await world.items(r.PODS, namespace)

    await world.until(is_gone)
    if policy.get("whenDeleted") == "Delete":
        await claims()
    else:
        await claims(*left)


async def test_endpoints_without_a_selector_are_mirrored(world):
    namespace = await world.namespace()
    service = {"metadata": {"name": "old", "namespace": namespace}, "spec": {"ports": [{"port": 80}]}}
    await world.client.create(r.SERVICES, service)
    subset = {"addresses": [{"ip": "192.0.2.7"}], "notReadyAddresses": [{"ip": "192.0.2.8"}], "ports": [{"port": 8080}]}
    metadata = {"name": "old", "namespace": namespace, "labels": {"a": "b"}}
    await world.client.create(r.ENDPOINTS, {"metadata": metadata, "subsets": [subset]})

    async def slices():
        return await world.items(r.ENDPOINTSLICES, namespace)

    (found,) = await world.until(slices)
    assert found["metadata"]["labels"]["kubernetes.io/service-name"] == "old"
    assert found["metadata"]["labels"]["a"] == "b"
    assert [(one["addresses"], one["conditions"]["ready"]) for one in found["endpoints"]] == [
        (["192.0.2.7"], True),
        (["192.0.2.8"], False),
    ]
    version = found["metadata"]["resourceVersion"]
    changed = {**subset, "addresses": [{"ip": "192.0.2.9"}]}
    await world.client.patch(r.ENDPOINTS, "old", {"subsets": [changed]}, namespace)

    async def is_changed():
        (one,) = await slices()
        return one["metadata"]["resourceVersion"] != version and one["endpoints"][0]["addresses"] == ["192.0.2.9"]

    await world.until(is_changed)
    await world.client.delete(r.ENDPOINTS, "old", namespace)

    async def are_gone():
        return not await slices()

    await world.until(are_gone)


def test_a_subset_has_room_for_a_thousand_addresses():
    addresses = [{"ip": f"192.0.{high}.{low}"} for high in range(5) for low in range(250)]
    endpoints = {"metadata": {"name": "e", "namespace": "n", "uid": "u"}, "subsets": [{"addresses": addresses}]}
    slices, skipped = mirroring.make_slices(endpoints)
    assert ([len(one["endpoints"]) for one in slices.values()], skipped) == ([1000], 250)


async def test_an_owner_in_another_namespace_is_none(world):
    home, abroad = await world.namespace(), await world.namespace()
    owner = await world.client.create(r.CONFIGMAPS, {"metadata": {"name": "owner", "namespace": abroad}})
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner["metadata"]["uid"]}
    owned = {"metadata": {"name": "owned", "namespace": home, "ownerReferences": [reference]}}
    kept = {"metadata": {"name": "kept", "namespace": abroad, "ownerReferences": [reference]}}
    await world.client.create(r.CONFIGMAPS, kept)
    await world.client.create(r.CONFIGMAPS, owned)

    async def is_gone():
        return await world.get(r.CONFIGMAPS, "owned", home) is None

    await world.until(is_gone)

    async def is_told():
        return [one for one in await world.items(r.CORE_EVENTS, home) if one["reason"] == "OwnerRefInvalidNamespace"]

    (event,) = await world.until(is_told)
    assert f'does not exist in namespace "{home}"' in event["message"]
    assert await world.get(r.CONFIGMAPS, "kept", abroad) is not None


async def test_a_quotas_status_is_put_right_at_once(world):
    namespace = await world.namespace()
    quota = {"metadata": {"name": "q", "namespace": namespace}, "spec": {"hard": {"pods": "5"}}}
    await world.client.create(r.RESOURCEQUOTAS, quota)

    async def is_right():
        status = (await world.client.get(r.RESOURCEQUOTAS, "q", namespace)).get("status")
        return status == {"hard": {"pods": "5"}, "used": {"pods": "0"}}

    await world.until(is_right)
    await world.client.patch(
        r.RESOURCEQUOTAS, "q", {"status": {"hard": {"pods": "99"}}}, namespace, subresource="status"
    )
    await world.until(is_right, seconds=3)


async def test_the_network_of_services_is_told(world):
    found = await world.client.get(
        r.ResourceType("networking.k8s.io", "v1", "servicecidrs", "ServiceCIDR", False), "kubernetes"
    )
    assert found["spec"]["cidrs"] == ["10.96.0.0/16"]
    assert found["status"]["conditions"][0]["status"] == "True"


def authority():
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "ca")])
    begin = datetime.now(UTC)
    made = x509.CertificateBuilder(name, name, key.public_key(), 1, begin, begin + timedelta(hours=1))
    made = made.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    return made.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


CA = authority()


@pytest.mark.parametrize("world", [{"root_ca": CA}], indirect=True)
async def test_whom_to_trust_is_a_bundle_too(world):
    async def bundles():
        return await world.items(r.CLUSTERTRUSTBUNDLES)

    (found,) = await world.until(bundles)
    assert found["metadata"]["name"].startswith("kubernetes.io:kube-apiserver-serving:")
    assert found["spec"] == {"signerName": "kubernetes.io/kube-apiserver-serving", "trustBundle": CA}


async def test_a_pending_pod_of_a_stateful_set_gets_its_claim_back(world):
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda _pod: "Pending"
    spec = {"selector": {"matchLabels": {"app": "db"}}, "template": TEMPLATE, "volumeClaimTemplates": [CLAIM]}
    await world.client.create(r.STATEFULSETS, {"metadata": {"name": "db", "namespace": namespace}, "spec": spec})
    await world.until(lambda: world.items(r.PODS, namespace))
    old = await world.client.patch(r.PERSISTENTVOLUMECLAIMS, "data-db-0", {"metadata": {"finalizers": None}}, namespace)
    await world.client.delete(r.PERSISTENTVOLUMECLAIMS, "data-db-0", namespace)
    new = await world.until(lambda: world.get(r.PERSISTENTVOLUMECLAIMS, "data-db-0", namespace))
    assert new["metadata"]["uid"] != old["metadata"]["uid"]


async def test_a_foreground_deletion_also_takes_what_does_not_block_it(world):
    namespace = await world.namespace()

    async def make(name, **metadata):
        return await world.client.create(r.CONFIGMAPS, {"metadata": {"name": name, "namespace": namespace, **metadata}})

    reference = controller_reference(await make("owner"), r.CONFIGMAPS)
    await make("slow", ownerReferences=[reference], finalizers=["example.com/slow"])
    await make("loose", ownerReferences=[{**reference, "blockOwnerDeletion": False}])
    await world.client.delete(r.CONFIGMAPS, "owner", namespace, options=DeleteOptions("Foreground"))

    async def is_gone():
        return await world.get(r.CONFIGMAPS, "loose", namespace) is None

    await world.until(is_gone)


def with_container(**fields):
    return {**TEMPLATE, "spec": {"containers": [{"name": "c", "image": "app:1", **fields}]}}


async def test_a_deployment_written_back_by_a_typed_client_does_not_roll_out(world):
    namespace = await world.namespace()
    spec = {"selector": {"matchLabels": {"app": "db"}}, "template": with_container(env=[{"name": "A", "value": ""}])}
    await world.client.create(r.DEPLOYMENTS, {"metadata": {"name": "db"}, "spec": spec}, namespace)

    async def observed():
        deployment = await world.client.get(r.DEPLOYMENTS, "db", namespace)
        is_current = deployment["status"].get("observedGeneration") == deployment["metadata"]["generation"]
        return deployment if is_current and deployment["status"].get("availableReplicas") else None

    assert (await world.until(observed))["metadata"]["generation"] == 1
    rewritten = {"template": with_container(env=[{"name": "A"}]), "revisionHistoryLimit": 5}
    await world.client.patch(r.DEPLOYMENTS, "db", {"spec": rewritten}, namespace)
    await world.until(observed)
    assert len(await world.items(r.REPLICASETS, namespace)) == 1


async def test_a_stateful_set_replaced_without_its_zero_values_keeps_its_generation(world):
    namespace, template = await world.namespace(), with_container(tty=False)
    await stateful_set(world, namespace, template={**template, "spec": {**template["spec"], "hostNetwork": False}})
    spec = {"serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": TEMPLATE, "replicas": 2}
    replaced = await world.client.update(
        r.STATEFULSETS, {"metadata": {"name": "db", "namespace": namespace}, "spec": spec}
    )
    assert replaced["metadata"]["generation"] == 1
    assert len(await world.items(r.CONTROLLERREVISIONS, namespace)) == 1


async def test_a_zero_value_may_be_removed_from_the_template_of_a_job(world):
    namespace = await world.namespace()
    template = {"spec": {**TEMPLATE["spec"], "restartPolicy": "Never", "hostNetwork": False}}
    await world.client.create(r.JOBS, {"metadata": {"name": "once"}, "spec": {"template": template}}, namespace)
    patched = await world.client.patch(
        r.JOBS, "once", {"spec": {"template": {"spec": {"hostNetwork": None}}}}, namespace
    )
    assert patched["metadata"]["generation"] == 1
