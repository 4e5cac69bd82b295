"""The copy of a cluster is at rest, and reacts to a change as the source would."""

import asyncio

import pytest

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import DEPLOYMENTS, NODES, PODS, ResourceType
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers.pods import is_ready
from sextant._systems.kubernetes.scheduler.config.file import (
    KubeSchedulerConfiguration,
    NamedPlugin,
    PluginSet,
    ProfileConfig,
)
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.rehearsal import rehearsal
from tests.support.plans import (
    apply,
    database,
    definition,
    deployment,
    manifest,
    service,
    snapshot_of,
    storage_class,
    without,
    writes_of,
)

pytestmark = pytest.mark.ci

NEW = {"image": "app:2"}


def ready(copy):
    pods = [pod for pod in copy.objects(PODS) if is_ready(pod) and not meta.deletion_timestamp(pod)]
    return sorted(pod["spec"]["containers"][0]["image"] for pod in pods)


async def change(copy, *manifests):
    await apply(copy.cluster.client(), *manifests)
    await copy.settle()


@pytest.mark.parametrize(
    ("kind", "spec", "fewest"),
    [
        ("Deployment", {"minReadySeconds": 200}, 3),
        ("Deployment", {"strategy": {"type": "Recreate"}}, 0),
        ("StatefulSet", {}, 2),
        ("DaemonSet", {}, 2),
    ],
)
@pytest.mark.long(but_every=4)
async def test_a_rollout_runs_in_order_to_its_end(kind, spec, fewest):
    async with rehearsal(await snapshot_of(deployment("web", 3, kind=kind, spec=spec), service("web"))) as copy:
        counts = []
        copy.subscribe(lambda _old, _new: counts.append(len(ready(copy))))
        await change(copy, deployment("web", 3, NEW, kind, spec))
        assert (ready(copy), min(counts), len(copy.objects(PODS))) == (["app:2"] * 3, fewest, 3)
        assert not copy.caveats


async def test_a_missing_secret_stops_a_rollout_unless_secrets_are_unseen():
    snapshot = await snapshot_of(deployment("web"))
    changed = deployment("web", 2, NEW | {"envFrom": [{"secretRef": {"name": "key"}}]})
    async with rehearsal(snapshot) as copy:
        await change(copy, changed)
        assert ready(copy) == ["app:1"] * 2
        assert "ProgressDeadlineExceeded" in str(copy.objects(DEPLOYMENTS))
        await change(copy, manifest("v1", "Secret", "key"))
        assert ready(copy) == ["app:2"] * 2
    async with rehearsal(without(snapshot, resources.SECRETS, NODES)) as copy:
        assert not copy.caveats
        await change(copy, changed)
        assert ready(copy) == ["app:2"] * 2
        assert "Secret default/key" in copy.caveats[1].text


async def test_the_pods_of_a_lost_node_are_replaced():
    async with rehearsal(await snapshot_of(deployment("web", 3))) as copy:
        await copy.cluster.lose_node("node-1")
        await copy.settle()
        assert (len(ready(copy)), len(copy.objects(PODS))) == (3, 4)
        with pytest.raises(PlanError, match="no node"):
            await copy.cluster.lose_node("node-9")


@pytest.mark.long
async def test_time_alone_changes_nothing():
    job = {"template": deployment("job", restartPolicy="Never")["spec"]["template"], "ttlSecondsAfterFinished": 100}
    cron = manifest("batch/v1", "CronJob", "cron", spec={"schedule": "* * * * *", "jobTemplate": {"spec": job}})
    snapshot = await snapshot_of(deployment("web", 3), manifest("batch/v1", "Job", "job", spec=job), cron)
    snapshot.of(NODES)[0]["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    async with rehearsal(without(snapshot, DEPLOYMENTS, resources.STORAGECLASSES, resources.CLUSTERROLES)) as copy:
        await copy.cluster.advance(3600)
        assert not copy.cluster.mirror.last_written
        assert not await copy.step()


@pytest.mark.long
async def test_another_version_rolls_nothing():
    kinds = ("Deployment", "StatefulSet", "DaemonSet")
    snapshot = await snapshot_of(*(deployment(kind.lower(), kind=kind) for kind in kinds))
    snapshot.version["gitVersion"] = "v1.99.0-eks"
    for obj in (obj for resource, found in snapshot.objects.items() if resource.group == "apps" for obj in found):
        template = obj.get("data", obj)["spec"]["template"]
        template["metadata"]["creationTimestamp"] = None
        template["spec"]["futureDefault"] = template["spec"].pop("dnsPolicy")
    snapshot.of(resources.DAEMONSETS)[0]["metadata"]["annotations"] = {"deprecated.daemonset.template.generation": "1"}
    for pod in snapshot.of(PODS)[:3]:
        pod["metadata"]["labels"] |= {"pod-template-generation": "1", "controller-revision-hash": "before-upgrade"}
    before = repr(snapshot)
    async with rehearsal(snapshot) as copy:
        await change(copy, *(deployment(kind.lower(), kind=kind, spec={"minReadySeconds": 1}) for kind in kinds))
        assert set(map(meta.uid, copy.objects(PODS))) == set(map(meta.uid, snapshot.of(PODS)))
        assert "newer than Kubernetes" in copy.caveats[0].text
    assert repr(snapshot) == before


async def test_null_creation_times_of_older_servers_are_no_change():
    template = deployment("job", restartPolicy="Never")["spec"]["template"]
    workloads = (
        database(),
        deployment("daemon", kind="DaemonSet"),
        manifest("batch/v1", "Job", "job", spec={"template": template}),
    )
    snapshot = await snapshot_of(storage_class(), *workloads)
    for resource in (resources.STATEFULSETS, resources.DAEMONSETS, resources.JOBS, resources.CONTROLLERREVISIONS):
        for obj in snapshot.of(resource):
            spec = obj.get("data", obj)["spec"]
            for nested in (spec["template"], *spec.get("volumeClaimTemplates", ())):
                nested["metadata"]["creationTimestamp"] = None
    async with rehearsal(snapshot) as copy:
        for resource, name in (
            (resources.STATEFULSETS, "db"),
            (resources.DAEMONSETS, "daemon"),
            (resources.JOBS, "job"),
        ):
            await copy.cluster.client().patch(resource, name, {"metadata": {"labels": {"new": "x"}}}, "default")
        await change(copy, workloads[0])
        assert set(map(meta.uid, copy.objects(PODS))) == set(map(meta.uid, snapshot.of(PODS)))
        assert len(copy.objects(resources.CONTROLLERREVISIONS)) == 2


@pytest.mark.parametrize("mode", ["WaitForFirstConsumer", "Immediate"])
@pytest.mark.long(but_every=2)
async def test_volumes_are_provisioned_and_reclaimed(mode):
    async with rehearsal(await snapshot_of(storage_class(mode=mode))) as copy:
        await change(copy, database())
        assert len(ready(copy)) == 2
        assert ("zone-" in str(copy.objects(resources.PERSISTENTVOLUMES))) == (mode != "Immediate")
        await copy.cluster.client().delete(resources.PERSISTENTVOLUMECLAIMS, "data-db-1", "default")
        await change(copy, database(1))
        assert len(copy.objects(resources.PERSISTENTVOLUMES)) == 1


@pytest.mark.long
async def test_the_view_role_raises_no_false_alarm():
    widget = manifest("example.com/v1", "Widget", "one")
    snapshot = await snapshot_of(database(class_name=None), definition(), widget)
    hidden = [resource for resource in snapshot.objects if not resource.namespaced]
    demanding = deployment("web", 2, NEW, priorityClassName="high", runtimeClassName="vm", nodeSelector={"pool": "a"})
    async with rehearsal(without(snapshot, resources.SECRETS, *hidden)) as copy:
        assert (copy.caveats, copy.cluster.mirror.last_written) == ([], "")
        await change(copy, database(3, NEW, None), demanding, widget | {"size": 2})
        assert ready(copy) == ["app:2"] * 5
        assert copy.objects(ResourceType("example.com", "v1", "widgets", "Widget"))[0]["size"] == 2
        texts = " ".join(caveat.text for caveat in copy.caveats)
        assert all(word in texts for word in ("Nodes", "PriorityClass high", "StorageClass", "widgets"))


async def test_a_policy_with_unseen_parameters_is_left_out():
    group, rule = "admissionregistration.k8s.io/v1", dict.fromkeys(("apiGroups", "apiVersions", "operations"), ("*",))
    policy = {"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}, "validations": [{"expression": "true"}]}
    policy["matchConstraints"] = {"resourceRules": [rule | {"resources": ["services"]}]}
    binding = {"policyName": "p", "validationActions": ["Deny"]}
    binding["paramRef"] = {"name": "limits", "namespace": "other", "parameterNotFoundAction": "Deny"}
    snapshot = await snapshot_of(
        manifest(group, "ValidatingAdmissionPolicy", "p", spec=policy),
        manifest(group, "ValidatingAdmissionPolicyBinding", "p", spec=binding),
    )
    with pytest.raises(StatusError, match="no params"):
        async with rehearsal(snapshot) as copy:
            await change(copy, service("web"))
    snapshot.namespaces = ("default",)
    async with rehearsal(snapshot) as copy:
        await change(copy, service("web"))
        assert "web" in map(meta.name, copy.objects(resources.SERVICES))


@pytest.mark.long
async def test_other_pods_only_take_up_room():
    large = {"resources": {"requests": {"cpu": "20"}}}
    snapshot = await snapshot_of(nodes=2)
    spec = {"nodeName": "node-1", "containers": [{"name": "main", **large}]}
    snapshot.other_pods = [{"metadata": {"name": "other", "namespace": "elsewhere"}, "spec": spec}]
    async with rehearsal(snapshot) as copy:
        await change(copy, deployment("web", 2, large))
        assert (len(ready(copy)), len(copy.objects(PODS))) == (1, 2)
        await change(copy, deployment("pinned", 1, large, nodeName="node-1"))
        assert "OutOfcpu" in str(copy.objects(PODS))


@pytest.mark.parametrize("addresses", [{"IPv6": "fd00::5"}, {"IPv4": "172.20.0.5", "IPv6": "fd00::5"}])
@pytest.mark.long(but_every=2)
async def test_services_keep_their_addresses(addresses):
    balanced = service("web", type="LoadBalancer", ports=[{"port": 80, "nodePort": 30080}])
    snapshot = await snapshot_of(balanced)
    ips, policy = list(addresses.values()), "PreferDualStack" if len(addresses) > 1 else "SingleStack"
    allocated = {"clusterIP": ips[0], "clusterIPs": ips, "ipFamilies": list(addresses), "ipFamilyPolicy": policy}
    snapshot.of(resources.SERVICES)[-1]["spec"] |= allocated
    async with rehearsal(snapshot) as copy:
        await change(copy, balanced, deployment("web", readinessGates=[{"conditionType": "example.com/target"}]))
        assert allocated.items() <= copy.objects(resources.SERVICES)[-1]["spec"].items()
        assert len(ready(copy)) == 2
        with pytest.raises(StatusError, match="already allocated"):
            await change(copy, balanced | {"metadata": {"name": "second"}})


async def test_a_pod_certificate_is_assumed_to_be_issued():
    certificate = {"signerName": "example.com/signer", "keyType": "ED25519", "credentialBundlePath": "bundle.pem"}
    volume = {"name": "identity", "projected": {"sources": [{"podCertificate": certificate}]}}
    mount = {"volumeMounts": [{"name": "identity", "mountPath": "/identity"}]}
    async with rehearsal(await snapshot_of()) as copy:
        await change(copy, deployment("web", 2, mount, volumes=[volume]))
        assert len(ready(copy)) == 2


async def test_an_autoscaler_enforces_its_bounds():
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    bounds = {"scaleTargetRef": target, "minReplicas": 3, "maxReplicas": 5}
    autoscaler = manifest("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec=bounds)
    async with rehearsal(await snapshot_of(deployment("web", 4), autoscaler)) as copy:
        await change(copy, deployment("web", 1))
        assert len(ready(copy)) == 3


async def test_deleting_a_namespace_or_a_definition_removes_its_objects():
    web = deployment("web") | {"metadata": {"name": "web", "namespace": "shop"}}
    widget = manifest("example.com/v1", "Widget", "one")
    async with rehearsal(await snapshot_of(manifest("v1", "Namespace", "shop"), web, definition(), widget)) as copy:
        writes = writes_of(copy)
        await copy.cluster.client().delete(resources.NAMESPACES, "shop")
        await copy.cluster.client().delete(resources.CUSTOMRESOURCEDEFINITIONS, "widgets.example.com")
        await copy.settle()
        assert {old["kind"] for old, new in writes if not new} >= {"Namespace", "Pod", "Widget"}


async def test_the_copy_dials_nothing_and_touches_no_host_path(tmp_path):
    dialed = []
    async with await asyncio.start_server(lambda _, writer: dialed.append(writer.close()), "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        snapshot = await snapshot_of(nodes=1)
        snapshot.of(NODES)[0]["metadata"].pop("annotations")
        snapshot.of(NODES)[0]["status"] |= {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        }
        hook = {"name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"]}
        hook["rules"] = [dict.fromkeys(("apiGroups", "apiVersions", "operations", "resources"), ("*",))]
        hook["clientConfig"] = {"url": f"https://127.0.0.1:{port}"}
        hooks = manifest("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", "a", webhooks=[hook])
        container = {"readinessProbe": {"tcpSocket": {"host": "127.0.0.1", "port": port}}}
        container["volumeMounts"] = [{"name": "host", "mountPath": "/host"}]
        volume = {"name": "host", "hostPath": {"path": str(tmp_path / "made"), "type": "DirectoryOrCreate"}}
        async with rehearsal(snapshot) as copy:
            await change(copy, hooks, deployment("web", 1, container, volumes=[volume]))
            assert ready(copy)
            with pytest.raises(StatusError, match="simulated"):
                await copy.cluster.client().get(PODS, meta.name(copy.objects(PODS)[0]), "default", subresource="log")
    assert not dialed
    assert not (tmp_path / "made").exists()


async def test_deleting_an_owner_collects_its_pods_also_of_a_running_job():
    template = deployment("job", restartPolicy="Never")["spec"]["template"]
    template["metadata"]["annotations"] = {"simulation.sextant.dev/run-for": "forever"}
    job = manifest("batch/v1", "Job", "job", spec={"template": template, "activeDeadlineSeconds": 600})
    async with rehearsal(await snapshot_of(deployment("web"), job)) as copy:
        assert len(ready(copy)) == 3
        for resource, name in ((DEPLOYMENTS, "web"), (resources.JOBS, "job")):
            await copy.cluster.client().delete(resource, name, "default", options=DeleteOptions("Background"))
        await copy.settle()
        assert not copy.objects(PODS)


async def test_pods_with_unusual_needs_start():
    snapshot = await snapshot_of(deployment("web", 1))
    snapshot.of(PODS)[0]["spec"]["schedulerName"] = "batch"
    for node in snapshot.of(NODES):
        node["status"]["allocatable"]["nvidia.com/gpu"] = "1"
    volumes = [
        {"name": "nfs", "nfs": {"server": "files.invalid", "path": "/"}},
        {"name": "csi", "csi": {"driver": "secrets-store.csi.k8s.io"}},
        {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "t", "audience": "sts"}}]}},
    ]
    container = NEW | {
        "resources": {"limits": {"nvidia.com/gpu": "1"}},
        "volumeMounts": [{"name": "nfs", "mountPath": "/n", "readOnly": True, "recursiveReadOnly": "Enabled"}],
    }
    async with rehearsal(snapshot) as copy:
        await change(copy, deployment("web", 1, container, volumes=volumes, schedulerName="batch"))
        assert ready(copy) == ["app:2"], [event["message"] for event in copy.objects(resources.CORE_EVENTS)]
        assert len(copy.caveats) == 1


@pytest.mark.parametrize("points", [(), ("multiPoint", "filter")])
@pytest.mark.long(but_every=2)
async def test_claims_on_unread_devices_are_met_with_the_profiles_of_a_file(points):
    profile = ProfileConfig(plugins=dict.fromkeys(points, PluginSet(enabled=(NamedPlugin("DynamicResources"),))))
    config = SchedulerConfig(configuration=KubeSchedulerConfiguration(profiles=(profile,)))
    claims = [{"name": "device", "resourceClaimName": "device"}]
    snapshot = without(await snapshot_of(deployment("web", 1)), resources.RESOURCESLICES)
    async with rehearsal(snapshot, scheduler_config=config) as copy:
        await change(copy, deployment("web", 1, NEW, resourceClaims=claims))
        assert ready(copy) == ["app:2"]


async def test_the_copy_is_not_at_rest_during_a_long_back_off_of_the_scheduler():
    file = KubeSchedulerConfiguration(pod_initial_backoff_seconds=300, pod_max_backoff_seconds=300)
    spec = deployment("web", nodeSelector={"disk": "ssd"})["spec"]["template"]["spec"]
    async with rehearsal(await snapshot_of(nodes=1), scheduler_config=SchedulerConfig(configuration=file)) as copy:
        for count in range(5):  # each edit causes an attempt, and the first three have no back-off
            tolerations = [{"key": f"key-{number}", "operator": "Exists"} for number in range(count)]
            await change(copy, manifest("v1", "Pod", "web", spec=spec | {"tolerations": tolerations}))
        await copy.cluster.client().patch(NODES, "node-1", {"metadata": {"labels": {"disk": "ssd"}}})
        await copy.settle()
        assert ready(copy) == ["app:1"]
