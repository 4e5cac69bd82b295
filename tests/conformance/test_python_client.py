"""The official Python client, unmodified, against the API server."""

import contextlib
import sys
import threading
from unittest import mock
from urllib.parse import urlsplit

import kubernetes
import pytest
from kubernetes import client, config, dynamic, watch
from kubernetes.client.exceptions import ApiException

from tests.support.clusters import Cluster, namespace_name, until

pytestmark = [
    pytest.mark.xdist_group("api-cluster"),
    # the client's own code, not ours
    pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::FutureWarning", "ignore::ResourceWarning"),
]


@pytest.fixture(scope="module")
def connection(api_cluster: Cluster):
    with config.new_client_from_config(str(api_cluster.kubeconfig)) as found:
        yield found


@pytest.fixture
def core(connection) -> client.CoreV1Api:
    return client.CoreV1Api(connection)


@pytest.fixture
def namespace(core: client.CoreV1Api, request: pytest.FixtureRequest):
    name = f"py-{namespace_name(request)}"[:60].strip("-")
    core.create_namespace(client.V1Namespace(metadata=client.V1ObjectMeta(name=name)))
    yield name
    core.delete_namespace(name)


def config_map(name: str = "conf", **data: str) -> client.V1ConfigMap:
    return client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name, labels={"app": "x"}), data=data)


def pod(name: str) -> client.V1Pod:
    container = client.V1Container(name="c", image="busybox", resources={"requests": {"cpu": "100m"}})
    return client.V1Pod(metadata=client.V1ObjectMeta(name=name), spec=client.V1PodSpec(containers=[container]))


def test_create_read_list_replace_delete(core: client.CoreV1Api, namespace: str) -> None:
    created = core.create_namespaced_config_map(namespace, config_map(a="1"))
    assert created.metadata.uid
    created.data = {"a": "2"}
    replaced = core.replace_namespaced_config_map("conf", namespace, created)
    assert replaced.data == {"a": "2"}
    with pytest.raises(ApiException) as stale:
        core.replace_namespaced_config_map("conf", namespace, created)
    assert (stale.value.status, stale.value.reason) == (409, "Conflict")
    listed = core.list_namespaced_config_map(namespace, label_selector="app=x", field_selector="metadata.name=conf")
    assert [item.metadata.name for item in listed.items] == ["conf"]
    core.delete_namespaced_config_map("conf", namespace)
    with pytest.raises(ApiException) as missing:
        core.read_namespaced_config_map("conf", namespace)
    assert missing.value.status == 404


def test_lists_in_pieces(core: client.CoreV1Api, namespace: str) -> None:
    for number in range(7):
        core.create_namespaced_secret(namespace, client.V1Secret(metadata=client.V1ObjectMeta(name=f"s{number}")))
    names: list[str] = []
    more = None
    while True:
        page = core.list_namespaced_secret(namespace, limit=3, _continue=more)
        names += [item.metadata.name for item in page.items]
        more = page.metadata._continue
        if not more:
            break
    assert names == [f"s{number}" for number in range(7)]


def test_patches_of_each_kind(core: client.CoreV1Api, connection, namespace: str) -> None:
    core.create_namespaced_config_map(namespace, config_map(a="1"))
    assert core.patch_namespaced_config_map("conf", namespace, {"data": {"b": "2"}}).data == {"a": "1", "b": "2"}
    operations = [{"op": "remove", "path": "/data/a"}]
    assert core.patch_namespaced_config_map("conf", namespace, operations).data == {"b": "2"}
    applied = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "applied", "namespace": namespace},
        "data": {"k": "v"},
    }
    options = {"field_manager": "py", "_content_type": "application/apply-patch+yaml"}
    assert core.patch_namespaced_config_map("applied", namespace, applied, **options).data == {"k": "v"}
    applied["data"] = {"k": "w"}
    with pytest.raises(ApiException) as conflict:
        core.patch_namespaced_config_map("applied", namespace, applied, **options | {"field_manager": "other"})
    assert conflict.value.status == 409
    assert 'conflict with \\"py\\"' in conflict.value.body
    forced = options | {"field_manager": "other"}
    assert core.patch_namespaced_config_map("applied", namespace, applied, force=True, **forced).data == {"k": "w"}


def test_watch(core: client.CoreV1Api, namespace: str) -> None:
    seen: list[tuple[str, str]] = []
    version = core.list_namespaced_config_map(namespace).metadata.resource_version

    def follow() -> None:
        for event in watch.Watch().stream(
            core.list_namespaced_config_map,
            namespace,
            label_selector="app=x",
            resource_version=version,
            timeout_seconds=15,
        ):
            seen.append((event["type"], event["object"].metadata.name))
            if event["type"] == "DELETED":
                return

    follower = threading.Thread(target=follow, daemon=True)
    follower.start()
    core.create_namespaced_config_map(namespace, config_map(a="1"))
    core.patch_namespaced_config_map("conf", namespace, {"data": {"a": "2"}})
    core.delete_namespaced_config_map("conf", namespace)
    follower.join(15)
    assert seen == [("ADDED", "conf"), ("MODIFIED", "conf"), ("DELETED", "conf")]


def test_pods_scale_and_status(core: client.CoreV1Api, connection, namespace: str) -> None:
    until(lambda: core.list_namespaced_service_account(namespace).items, what="the default service account")
    created = core.create_namespaced_pod(namespace, pod("p"))
    assert (created.status.phase, created.spec.service_account_name) == ("Pending", "default")
    assert core.read_namespaced_pod_status("p", namespace).status.qos_class == "Burstable"
    apps = client.AppsV1Api(connection)
    body = client.V1Deployment(
        metadata=client.V1ObjectMeta(name="web"),
        spec=client.V1DeploymentSpec(
            selector=client.V1LabelSelector(match_labels={"app": "web"}),
            template=client.V1PodTemplateSpec(metadata=client.V1ObjectMeta(labels={"app": "web"}), spec=pod("x").spec),
        ),
    )
    apps.create_namespaced_deployment(namespace, body)
    apps.patch_namespaced_deployment_scale("web", namespace, {"spec": {"replicas": 2}})
    assert apps.read_namespaced_deployment_scale("web", namespace).spec.replicas == 2
    until(lambda: apps.read_namespaced_deployment_status("web", namespace).status.replicas == 2)
    eviction = client.V1Eviction(metadata=client.V1ObjectMeta(name="p"))
    core.create_namespaced_pod_eviction("p", namespace, eviction)
    core.delete_collection_namespaced_pod(namespace, label_selector="nothing=here")
    apps.delete_namespaced_deployment("web", namespace, propagation_policy="Foreground")
    until(lambda: not core.list_namespaced_pod(namespace).items, what="no pods")


def test_access_reviews_and_tokens(core: client.CoreV1Api, connection, namespace: str) -> None:
    until(lambda: core.list_namespaced_service_account(namespace).items)
    request = client.AuthenticationV1TokenRequest(spec=client.V1TokenRequestSpec(audiences=["here"]))
    issued = core.create_namespaced_service_account_token("default", namespace, request)
    review = client.V1TokenReview(spec=client.V1TokenReviewSpec(token=issued.status.token, audiences=["here"]))
    reviewed = client.AuthenticationV1Api(connection).create_token_review(review)
    assert reviewed.status.user.username == f"system:serviceaccount:{namespace}:default"
    attributes = client.V1ResourceAttributes(namespace=namespace, verb="get", resource="pods")
    access = client.V1SubjectAccessReview(
        spec=client.V1SubjectAccessReviewSpec(user="jane", resource_attributes=attributes)
    )
    assert client.AuthorizationV1Api(connection).create_subject_access_review(access).status.allowed is False


def listable_paths(connection) -> set[str]:
    """The collections that the server's discovery promises."""
    groups = client.ApisApi(connection).get_api_versions().groups
    prefixes = ["/api/v1", *(f"/apis/{version.group_version}" for group in groups for version in group.versions)]
    discovery = dynamic.DynamicClient(connection)
    return {
        f"{prefix}/{resource['name']}"
        for prefix in prefixes
        for resource in discovery.request("get", prefix).to_dict()["resources"]
        if "list" in resource["verbs"]
    }


def test_every_api_group_of_the_client_can_be_listed(connection) -> None:
    """Each list call for the whole cluster that the client has works if, and only if, discovery names its resource."""
    promised, listed, missing = listable_paths(connection), set(), set()
    for name in sorted(dir(client)):
        group = getattr(client, name)
        if not name.endswith("Api") or not isinstance(group, type) or group is client.CustomObjectsApi:
            continue
        for method in dir(group):
            if not method.startswith("list_") or method.endswith("_with_http_info") or "namespaced" in method:
                continue
            with mock.patch.object(connection, "call_api", wraps=connection.call_api) as sent:
                try:
                    getattr(group(connection), method)(limit=1)
                    outcome = listed
                except ApiException as error:
                    if error.status != 404:
                        raise
                    outcome = missing
            outcome.add(urlsplit(sent.call_args.args[1]).path)
    assert missing & promised == set()
    assert listed <= promised
    assert {"/api/v1/pods", "/apis/apps/v1/deployments"} <= listed
    assert len(listed) >= 50


def test_custom_resources(connection, namespace: str) -> None:
    plural, group = "gadgets", f"{namespace}.example.com"
    schema = client.V1JSONSchemaProps(
        type="object",
        properties={"spec": client.V1JSONSchemaProps(type="object", x_kubernetes_preserve_unknown_fields=True)},
    )
    extensions = client.ApiextensionsV1Api(connection)
    extensions.create_custom_resource_definition(
        client.V1CustomResourceDefinition(
            metadata=client.V1ObjectMeta(name=f"{plural}.{group}"),
            spec=client.V1CustomResourceDefinitionSpec(
                group=group,
                scope="Namespaced",
                names=client.V1CustomResourceDefinitionNames(plural=plural, kind="Gadget"),
                versions=[
                    client.V1CustomResourceDefinitionVersion(
                        name="v1",
                        served=True,
                        storage=True,
                        subresources=client.V1CustomResourceSubresources(status={}),
                        schema=client.V1CustomResourceValidation(open_apiv3_schema=schema),
                    )
                ],
            ),
        )
    )
    try:
        _use_gadgets(client.CustomObjectsApi(connection), group, namespace, plural)
    finally:
        extensions.delete_custom_resource_definition(f"{plural}.{group}")


def _use_gadgets(api: client.CustomObjectsApi, group: str, namespace: str, plural: str) -> None:
    body = {"apiVersion": f"{group}/v1", "kind": "Gadget", "metadata": {"name": "g"}, "spec": {"any": [1, {"x": None}]}}

    def create() -> bool:
        try:
            api.create_namespaced_custom_object(group, "v1", namespace, plural, body)
        except ApiException as error:
            if error.status != 404:
                raise
            return False
        return True

    until(create, what="the served resource")
    api.patch_namespaced_custom_object_status(group, "v1", namespace, plural, "g", {"status": {"ok": True}})
    found = api.get_namespaced_custom_object(group, "v1", namespace, plural, "g")
    assert found["metadata"]["generation"] == 1
    assert len(api.list_namespaced_custom_object(group, "v1", namespace, plural)["items"]) == 1


def test_the_dynamic_client(connection, namespace: str) -> None:
    found = dynamic.DynamicClient(connection)
    secrets = found.resources.get(api_version="v1", kind="Secret")
    secrets.create(body={"metadata": {"name": "s"}, "stringData": {"k": "v"}}, namespace=namespace)
    assert secrets.get(name="s", namespace=namespace).data.k == "dg=="
    secrets.patch(
        name="s",
        namespace=namespace,
        body={"metadata": {"labels": {"a": "b"}}},
        content_type="application/merge-patch+json",
    )
    assert len(secrets.get(namespace=namespace, label_selector="a=b").items) == 1
    applied = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "t", "labels": {"c": "d"}}}
    secrets.server_side_apply(body=applied, name="t", namespace=namespace, field_manager="dynamic")
    for event in secrets.watch(namespace=namespace, timeout=1):
        assert event["object"].kind == "Secret"
    secrets.delete(name="s", namespace=namespace)
    deployments = found.resources.get(api_version="apps/v1", kind="Deployment")
    assert {"scale", "status"} <= set(deployments.subresources)


def test_create_from_yaml_and_client_errors(connection, namespace: str, tmp_path) -> None:
    manifest = tmp_path / "m.yaml"
    manifest.write_text(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: y}\n---\napiVersion: v1\nkind: Secret\nmetadata: {name: y}\n"
    )
    kubernetes.utils.create_from_yaml(connection, str(manifest), namespace=namespace)
    with pytest.raises(kubernetes.utils.FailToCreateError) as again:
        kubernetes.utils.create_from_yaml(connection, str(manifest), namespace=namespace)
    assert "AlreadyExists" in str(again.value)


def test_leader_election(connection, namespace: str) -> None:
    leaderelection = pytest.importorskip("kubernetes.leaderelection.leaderelection")
    electionconfig = pytest.importorskip("kubernetes.leaderelection.electionconfig")
    locks = pytest.importorskip("kubernetes.leaderelection.resourcelock.leaselock")
    leads = threading.Event()
    lock = locks.LeaseLock("lock", namespace, "me")
    lock.api_instance = client.CoordinationV1Api(connection)
    settings = electionconfig.Config(lock, 3, 2, 1, onstarted_leading=leads.set, onstopped_leading=None)

    def run() -> None:
        with contextlib.suppress(SystemExit):
            leaderelection.LeaderElection(settings).run()

    candidate = threading.Thread(target=run, daemon=True)
    candidate.start()
    try:
        assert leads.wait(30)
    finally:
        lock.get = lambda *_: sys.exit()  # it has no stop, and would fail in a later test once the cluster is gone
        candidate.join()
    lease = client.CoordinationV1Api(connection).read_namespaced_lease("lock", namespace)
    assert "me" in str(lease.spec.holder_identity)


def test_the_informer(core: client.CoreV1Api, namespace: str) -> None:
    informer = pytest.importorskip("kubernetes.informer")
    core.create_namespaced_secret(namespace, client.V1Secret(metadata=client.V1ObjectMeta(name="before")))
    seen: list[tuple[str, str]] = []
    shared = informer.SharedInformer(core.list_namespaced_secret, namespace=namespace)
    for kind in (informer.ADDED, informer.MODIFIED, informer.DELETED):
        shared.add_event_handler(kind, lambda obj, kind=kind: seen.append((kind, obj.metadata.name)))
    shared.start()
    until(lambda: ("ADDED", "before") in seen, what="the object that was there")
    core.create_namespaced_secret(namespace, client.V1Secret(metadata=client.V1ObjectMeta(name="after")))
    until(lambda: ("ADDED", "after") in seen)
    core.patch_namespaced_secret("after", namespace, {"stringData": {"k": "v"}})
    until(lambda: ("MODIFIED", "after") in seen)
    core.delete_namespaced_secret("before", namespace)
    until(lambda: ("DELETED", "before") in seen)
    assert [item.metadata.name for item in shared.cache.list()] == ["after"]
    # its stop waits for a line of the watch
    core.delete_namespaced_secret("after", namespace)
    shared._stop_event.set()
    shared._watch.stop()
