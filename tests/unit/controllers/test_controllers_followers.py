"""Objects that the API server accepts are acted on: classes, ranges, hints, claims, migrations and their cleaning."""

import base64

import orjson
import pytest

from sextant._shared.kube.apimachinery.meta import annotations, finalizers, labels, parse_rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.kinds.device_claims import PROTECTION_FINALIZER
from sextant._systems.kubernetes.apiserver.objects.allocators import ServiceAllocation
from sextant._systems.kubernetes.controllers import cleaners, resourceclaims, servicecidrs
from sextant._systems.kubernetes.controllers.endpoints.topology import assign_hints
from sextant._systems.kubernetes.controllers.volumes import provisioner

pytestmark = pytest.mark.slow

CONTAINERS = [{"name": "app", "image": "app:1"}]
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


async def create(world, resource, name, **fields):
    metadata = {"name": name, **fields.pop("metadata", {})}
    return await world.client.create(resource, {"metadata": metadata, **fields}, "default")


async def shows(world, resource, name, condition):
    """Wait until the object exists and ``condition`` holds for it; return it."""

    async def found():
        obj = await world.get(resource, name, "default")
        return obj if obj and condition(obj) else None

    return await world.until(found)


async def goes(world, resource, name):
    async def is_gone():
        return await world.get(resource, name, "default") is None

    await world.until(is_gone)


async def event(world, reason):
    async def found():
        return next((item for item in await world.items(r.CORE_EVENTS, "default") if item["reason"] == reason), None)

    return await world.until(found)


async def create_pod(world, name, metadata=None, **spec):
    await shows(world, r.SERVICEACCOUNTS, "default", bool)
    return await create(world, r.PODS, name, metadata=metadata or {}, spec={"containers": CONTAINERS, **spec})


def condition(obj, kind):
    return next((found for found in obj.get("status", {}).get("conditions", ()) if found["type"] == kind), {})


async def test_a_claim_without_a_class_gets_a_later_default(world):
    await create(world, r.PERSISTENTVOLUMECLAIMS, "classless", spec={**CLAIM, "storageClassName": ""})
    await create(world, r.PERSISTENTVOLUMECLAIMS, "early", spec=CLAIM)
    assert (await event(world, "FailedBinding"))["source"] == {"component": "persistentvolume-controller"}
    marked = {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    await create(world, r.STORAGECLASSES, "late", metadata=marked, provisioner="disks.example.org")
    await shows(world, r.PERSISTENTVOLUMECLAIMS, "early", lambda claim: claim["spec"].get("storageClassName") == "late")
    assert (await world.get(r.PERSISTENTVOLUMECLAIMS, "classless", "default"))["spec"]["storageClassName"] == ""


async def test_expansion(world):
    await create(world, r.STORAGECLASSES, "elastic", provisioner="disks.example.org", allowVolumeExpansion=True)
    for name, maker in (("local", provisioner.NAME), ("external", "disks.example.org")):
        disk = {"capacity": {"storage": "1Gi"}, "accessModes": CLAIM["accessModes"], "hostPath": {"path": "/x"}}
        marked, elastic = {"annotations": {provisioner.PROVISIONED_BY: maker}}, {"storageClassName": "elastic"}
        await create(world, r.PERSISTENTVOLUMES, name, metadata=marked, spec=disk | elastic)
        await create(world, r.PERSISTENTVOLUMECLAIMS, name, spec=CLAIM | elastic | {"volumeName": name})
        await shows(world, r.PERSISTENTVOLUMECLAIMS, name, lambda claim: claim["status"]["phase"] == "Bound")
        grown = {"spec": {"resources": {"requests": {"storage": "2Gi"}}}}
        await world.client.patch(r.PERSISTENTVOLUMECLAIMS, name, grown, "default")
    await shows(world, r.PERSISTENTVOLUMECLAIMS, "local", lambda claim: claim["status"]["capacity"]["storage"] == "2Gi")
    expanded = await world.get(r.PERSISTENTVOLUMECLAIMS, "local", "default")
    assert expanded["status"]["allocatedResources"] == {"storage": "2Gi"}
    assert (await event(world, "ExternalExpanding"))["involvedObject"]["name"] == "external"


async def test_attributes_classes_and_pod_groups_stay_while_in_use(world):
    for name in ("used", "unused"):
        made = await create(world, r.VOLUMEATTRIBUTESCLASSES, name, driverName="d.example", parameters={"iops": "9"})
        assert finalizers(made) == ["kubernetes.io/vac-protection"]
        made = await create(world, r.PODGROUPS, name, spec={"schedulingPolicy": {"basic": {}}})
        assert finalizers(made) == ["scheduling.k8s.io/podgroup-protection"]
    await create(world, r.PERSISTENTVOLUMECLAIMS, "user", spec={**CLAIM, "volumeAttributesClassName": "used"})
    await create_pod(world, "user", schedulingGroup={"podGroupName": "used"})
    await shows(world, r.PODS, "user", lambda pod: pod["status"]["phase"] == "Running")
    for protected, user in ((r.VOLUMEATTRIBUTESCLASSES, r.PERSISTENTVOLUMECLAIMS), (r.PODGROUPS, r.PODS)):
        for name in ("used", "unused"):
            await world.client.delete(protected, name, "default")
        await goes(world, protected, "unused")
        assert await world.get(protected, "used", "default")
        await world.client.delete(user, "user", "default")
        await goes(world, protected, "used")


async def test_traffic_distribution_becomes_hints(world):
    async def has_hints(wanted):
        slices = [
            found
            for found in await world.items(r.ENDPOINTSLICES, "default")
            if found["metadata"].get("ownerReferences")
        ]
        return [endpoint.get("hints") for found in slices for endpoint in found.get("endpoints") or ()] == [wanted]

    zone = "topology.kubernetes.io/zone"
    await create(world, r.NODES, "node-1", metadata={"labels": {zone: "a"}})
    await create_pod(world, "web", {"labels": {"app": "web"}})
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80}], "trafficDistribution": "PreferClose"}
    await create(world, r.SERVICES, "web", spec=spec)
    await world.until(lambda: has_hints({"forZones": [{"name": "a"}]}))
    await world.client.patch(r.NODES, "node-1", {"metadata": {"labels": {zone: "b"}}})
    await world.until(lambda: has_hints({"forZones": [{"name": "b"}]}))
    await world.client.patch(r.SERVICES, "web", {"spec": {"trafficDistribution": "PreferSameNode"}}, "default")
    await world.until(lambda: has_hints({"forZones": [{"name": "b"}], "forNodes": [{"name": "node-1"}]}))
    await world.client.patch(r.SERVICES, "web", {"spec": {"trafficDistribution": None}}, "default")
    await world.until(lambda: has_hints(None))
    await shows(world, r.NODES, "node-1", lambda node: annotations(node).get("node.alpha.kubernetes.io/ttl") == "0")


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("dataSource", {"kind": "PersistentVolumeClaim", "name": "original"}),
        ("dataSourceRef", {"apiGroup": "example.com", "kind": "Backup", "name": "monday"}),
        ("selector", {"matchLabels": {"disk": "ssd"}}),
    ],
)
def test_a_claim_gets_no_empty_local_volume_in_place_of_the_one_it_asks_for(field, value):
    node = {"metadata": {"name": "n", "annotations": {provisioner.DIRECTORY: "/volumes"}}}
    assert provisioner.problem_of({"spec": CLAIM}, node) == ""
    assert "is not supported" in provisioner.problem_of({"spec": {**CLAIM, field: value}}, node)


def worker(zone, cpu, **more_labels):
    status = {"allocatable": {"cpu": cpu}, "conditions": [{"type": "Ready", "status": "True"}]}
    return {"metadata": {"labels": {"topology.kubernetes.io/zone": zone, **more_labels}}, "status": status}


@pytest.mark.parametrize(
    ("nodes", "zones", "expected"),
    [
        ([worker("a", "1"), worker("b", "1000m")], "abab", "abab"),
        ([worker("a", "1"), worker("b", "1")], "aaaa", "aabb"),
        ([worker("a", "1"), worker("b", "1")], "aaaabbb", "aaaabbb"),
        ([worker("a", "1"), worker("b", "2"), worker("b", "1")], "aabb", "abbb"),
        ([worker("a", "1"), worker("b", "1"), worker("", "1", **{"node-role.kubernetes.io/master": ""})], "ab", "ab"),
        ([worker("a", "1"), worker("b", "1"), worker("", "1")], "ab", "Insufficient Node information"),
        ([worker("a", "1")], "aa", "Insufficient Node information"),
        ([worker("a", "1"), worker("b", "1")], "a", "Insufficient number of endpoints (1 endpoints, 2 zones)"),
        ([worker("a", "1"), worker("b", "1")], "aab", "Unable to allocate minimum"),
        ([worker("a", "1"), worker("b", "1")], "a-", "One or more endpoints do not have a zone"),
    ],
)
def test_topology_mode_shares_endpoints_by_the_cpu_of_zones(nodes, zones, expected):
    endpoints = [{"conditions": {"ready": True}, **({} if zone == "-" else {"zone": zone})} for zone in zones]
    obstacle = assign_hints(endpoints, nodes)
    hinted = "".join(endpoint["hints"]["forZones"][0]["name"] for endpoint in endpoints if "hints" in endpoint)
    assert (hinted or obstacle).startswith(expected)
    assert bool(hinted) != bool(obstacle)


async def test_topology_mode_follows_the_nodes_and_overrides_traffic_distribution(world):
    async def has_hints(wanted):
        slices = [found for found in await world.items(r.ENDPOINTSLICES, "default") if "web" in labels(found).values()]
        endpoints = [endpoint for found in slices for endpoint in found.get("endpoints") or ()]
        zones = [endpoint["hints"]["forZones"][0]["name"] if "hints" in endpoint else "-" for endpoint in endpoints]
        return "".join(sorted(zones)) == wanted

    await create(world, r.NODES, "node-1", **worker("a", "1"))
    for name in ("web-1", "web-2"):
        await create_pod(world, name, {"labels": {"app": "web"}})
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80}], "trafficDistribution": "PreferSameZone"}
    await create(world, r.SERVICES, "web", spec=spec)
    await world.until(lambda: has_hints("aa"))
    automatic = {"metadata": {"annotations": {"service.kubernetes.io/topology-mode": "Auto"}}}
    await world.client.patch(r.SERVICES, "web", automatic, "default")
    await world.until(lambda: has_hints("--"))
    await create(world, r.NODES, "node-2", **worker("b", "1"))
    await world.until(lambda: has_hints("ab"))


async def test_a_further_service_range_is_used_and_kept_while_needed(world, monkeypatch):
    async def service_at(address):
        return await create(
            world, r.SERVICES, f"at-{address[-1]}", spec={"ports": [{"port": 80}], "clusterIP": address}
        )

    monkeypatch.setattr(servicecidrs, "GRACE_SECONDS", 0)
    await create(world, r.SERVICECIDRS, "more", spec={"cidrs": ["10.222.0.0/24"]})
    await service_at("10.222.0.9")
    ready = await shows(world, r.SERVICECIDRS, "more", lambda found: condition(found, "Ready").get("status") == "True")
    assert finalizers(ready) == [servicecidrs.FINALIZER]
    for outside in ("10.222.0.0", "10.222.0.255", "10.222.1.1"):
        with pytest.raises(StatusError, match="not in the valid range"):
            await service_at(outside)
    await world.client.delete(r.SERVICECIDRS, "more")
    with pytest.raises(StatusError, match="not in the valid range"):
        await service_at("10.222.0.8")
    await shows(world, r.SERVICECIDRS, "more", lambda found: condition(found, "Ready")["reason"] == "Terminating")
    await world.client.delete(r.SERVICES, "at-9", "default")
    await goes(world, r.SERVICECIDRS, "more")


async def test_a_claim_is_made_from_its_template_and_released_with_its_pod(world):
    await create_pod(world, "job", resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpus"}])
    assert '"gpus" not found' in (await event(world, "FailedResourceClaimCreation"))["message"]
    devices = {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu.example"}}]}}
    await create(world, r.RESOURCECLAIMTEMPLATES, "gpus", spec={"metadata": {"labels": {"a": "b"}}, "spec": devices})
    world.kubelet.phase_of = lambda _pod: "Pending"
    pod = await shows(world, r.PODS, "job", lambda pod: pod["status"].get("resourceClaimStatuses"))
    (claim,) = await world.items(r.RESOURCECLAIMS, "default")
    name = claim["metadata"]["name"]
    assert pod["status"]["resourceClaimStatuses"] == [{"name": "gpu", "resourceClaimName": name}]
    assert (name[:8], labels(claim), annotations(claim)) == (
        "job-gpu-",
        {"a": "b"},
        {resourceclaims.POD_CLAIM_NAME: "gpu"},
    )

    # What kube-scheduler does when it allocates the claim.
    await world.client.patch(r.RESOURCECLAIMS, name, {"metadata": {"finalizers": [PROTECTION_FINALIZER]}}, "default")
    status = {"allocation": {}, "reservedFor": [{"resource": "pods", "name": "job", "uid": pod["metadata"]["uid"]}]}
    await world.client.patch(r.RESOURCECLAIMS, name, {"status": status}, "default", subresource="status")
    await world.client.patch(r.PODS, "job", {"status": {"phase": "Succeeded"}}, "default", subresource="status")
    await goes(world, r.RESOURCECLAIMS, name)


async def test_a_migration_rewrites_objects_and_retires_the_old_version(world):
    def definition(storage):
        schema = {"openAPIV3Schema": {"type": "object"}}
        versions = [
            {"name": name, "served": True, "storage": name == storage, "schema": schema} for name in ("v1", "v2")
        ]
        names = {"plural": "widgets", "kind": "Widget"}
        spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions}
        return {"metadata": {"name": "widgets.example.com"}, "spec": spec}

    async def migrate(name):
        await create(
            world, r.STORAGEVERSIONMIGRATIONS, name, spec={"resource": {"group": "example.com", "resource": "widgets"}}
        )
        done = await shows(world, r.STORAGEVERSIONMIGRATIONS, name, lambda found: condition(found, "Succeeded"))
        assert condition(done, "Running")["status"] == "False"
        return (await world.get(widgets, "old", "default"))["metadata"]["resourceVersion"]

    widgets = r.ResourceType("example.com", "v1", "widgets", "Widget")
    await install_definitions(world.client, [definition("v1")], "test")
    written = (await create(world, widgets, "old"))["metadata"]["resourceVersion"]
    assert await migrate("needless") == written
    await install_definitions(world.client, [definition("v2")], "test")
    await shows(
        world,
        r.CUSTOMRESOURCEDEFINITIONS,
        "widgets.example.com",
        lambda found: "v2" in found["status"]["storedVersions"],
    )
    assert await migrate("needed") != written
    assert (await world.get(r.CUSTOMRESOURCEDEFINITIONS, "widgets.example.com"))["status"]["storedVersions"] == ["v2"]


async def test_event_sources_and_field_managers_are_upstreams(world):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
    await create(world, r.DEPLOYMENTS, "web", spec={"selector": {"matchLabels": {"app": "web"}}, "template": template})
    for reason, source in (
        ("ScalingReplicaSet", "deployment-controller"),
        ("SuccessfulCreate", "replicaset-controller"),
    ):
        found = await event(world, reason)
        assert (found["source"], found["reportingComponent"]) == ({"component": source}, source)
    (replica_set,) = await world.items(r.REPLICASETS, "default")
    assert {entry["manager"] for entry in replica_set["metadata"]["managedFields"]} == {"kube-controller-manager"}


@pytest.mark.parametrize(
    ("answer", "is_issued", "deadline"),
    [
        (None, False, "2026-01-02T00:00:00Z"),
        ("Approved", False, "2026-01-02T05:00:00Z"),
        ("Approved", True, "2026-01-01T06:00:00Z"),
        ("Denied", False, "2026-01-01T06:00:00Z"),
    ],
)
def test_how_long_a_certificate_request_is_kept(answer, is_issued, deadline):
    conditions = [{"type": answer, "lastUpdateTime": "2026-01-01T05:00:00Z"}] if answer else []
    status = {"conditions": conditions, "certificate": "PEM" * is_issued}
    request = {"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}, "status": status}
    assert cleaners.request_deadline(request) == parse_rfc3339(deadline)


async def test_an_unused_legacy_token_is_invalidated_and_then_deleted(world, monkeypatch):
    async def token_secret(name, issuer):
        token = b"e30." + base64.urlsafe_b64encode(orjson.dumps({"iss": issuer})).rstrip(b"=") + b".c2ln"
        marks = {
            "kubernetes.io/service-account.name": "robot",
            "kubernetes.io/service-account.uid": account["metadata"]["uid"],
        }
        fields = {"type": "kubernetes.io/service-account-token", "data": {"token": base64.b64encode(token).decode()}}
        await create(world, r.SECRETS, name, metadata={"annotations": marks}, **fields)

    monkeypatch.setattr(cleaners, "_YEAR", -2 * 86400)  # everything is more than a year old
    tracking = {"metadata": {"name": cleaners.TRACKING}, "data": {"since": "2020-01-01"}}
    await world.client.create(r.CONFIGMAPS, tracking, "kube-system")
    account = await create(
        world, r.SERVICEACCOUNTS, "robot", secrets=[{"name": name} for name in ("bound", "mounted", "old")]
    )
    await create_pod(world, "user", volumes=[{"name": "token", "secret": {"secretName": "mounted"}}])
    await shows(world, r.PODS, "user", lambda pod: pod["status"]["phase"] == "Running")
    await token_secret("bound", "https://kubernetes.default.svc")
    for name in ("manual", "mounted", "old"):
        await token_secret(name, "kubernetes/serviceaccount")
    await goes(world, r.SECRETS, "old")
    kept = {secret["metadata"]["name"]: labels(secret) for secret in await world.items(r.SECRETS, "default")}
    assert kept == {"bound": {}, "manual": {}, "mounted": {}}


async def test_services_that_share_an_address_or_a_port_are_told_so(world, monkeypatch):
    monkeypatch.setattr(ServiceAllocation, "_is_taken", lambda *_: False)
    spec = {"type": "NodePort", "clusterIP": "10.96.0.77", "ports": [{"port": 80, "nodePort": 30077}]}
    for name in ("one", "other"):
        await create(world, r.SERVICES, name, spec=spec)
    assert "Cluster IP 10.96.0.77 was assigned" in (await event(world, "ClusterIPAlreadyAllocated"))["message"]
    assert "Port 30077 was assigned" in (await event(world, "PortAlreadyAllocated"))["message"]
