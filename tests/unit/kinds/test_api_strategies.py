"""What the server sets and keeps on writes, and what field selectors see."""

import copy

import pytest

from sextant._shared.kube.kinds import strategies
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.strategies.pod import PodStrategy, qos_class


def for_kind(group, kind):
    return strategies.for_kind(group, kind)


def deployment(**spec):
    return {"metadata": {"name": "d", "namespace": "n"}, "spec": {"replicas": 1, **spec}}


def test_create_starts_the_generation_and_wipes_the_status():
    obj = {**deployment(), "status": {"replicas": 7}}
    for_kind("apps", "Deployment").prepare_create(obj)
    assert obj["metadata"]["generation"] == 1
    assert obj["status"] == {}


def test_generation_counts_spec_changes_only():
    strategy, old = for_kind("apps", "Deployment"), deployment()
    strategy.prepare_create(old)
    relabelled = copy.deepcopy(old)
    relabelled["metadata"]["labels"] = {"a": "b"}
    strategy.prepare_update(relabelled, old)
    assert relabelled["metadata"]["generation"] == 1
    scaled = copy.deepcopy(old)
    scaled["spec"]["replicas"] = 2
    strategy.prepare_update(scaled, old)
    assert scaled["metadata"]["generation"] == 2


def test_status_and_spec_have_their_own_endpoints():
    strategy, old = for_kind("apps", "Deployment"), deployment()
    strategy.prepare_create(old)
    old["status"] = {"replicas": 1}
    new = copy.deepcopy(old)
    new["spec"]["replicas"], new["status"] = 5, {"replicas": 9}
    by_main, by_status = copy.deepcopy(new), copy.deepcopy(new)
    strategy.prepare_update(by_main, old)
    assert (by_main["spec"]["replicas"], by_main["status"]) == (5, {"replicas": 1})
    by_status["metadata"]["labels"] = {"x": "y"}
    strategy.prepare_status_update(by_status, old)
    assert (by_status["spec"]["replicas"], by_status["status"]) == (1, {"replicas": 9})
    assert "labels" not in by_status["metadata"]
    assert by_status["metadata"]["generation"] == 1


def test_node_status_may_carry_labels_but_no_owners():
    strategy = for_kind("", "Node")
    old = {"metadata": {"name": "n"}, "spec": {}}
    new = {
        "metadata": {"name": "n", "labels": {"a": "b"}, "ownerReferences": [{}]},
        "spec": {"x": 1},
        "status": {"y": 1},
    }
    strategy.prepare_status_update(new, old)
    assert new == {"metadata": {"name": "n", "labels": {"a": "b"}}, "spec": {}, "status": {"y": 1}}


def test_first_status_is_a_fresh_object_with_the_fields_go_always_writes():
    first, second = ({"metadata": {}, "spec": {}} for _ in range(2))
    strategy = for_kind("", "Service")
    strategy.prepare_create(first)
    first["status"]["loadBalancer"]["ingress"] = []
    strategy.prepare_create(second)
    assert second["status"] == {"loadBalancer": {}}
    daemon = {"metadata": {}, "spec": {}}
    for_kind("apps", "DaemonSet").prepare_create(daemon)
    assert daemon["status"]["numberReady"] == 0


def test_custom_resources():
    strategy = strategies.for_custom(namespaced=True, has_status=True)
    old = {"apiVersion": "e/v1", "kind": "K", "metadata": {"name": "x"}, "data": 1, "status": {"a": 1}}
    strategy.prepare_create(old)
    assert "status" not in old
    assert old["metadata"]["generation"] == 1
    old["status"] = {"a": 1}
    new = {**copy.deepcopy(old), "data": 2, "status": {"a": 2}}
    strategy.prepare_update(new, old)
    assert (new["status"], new["metadata"]["generation"]) == ({"a": 1}, 2)
    new = {**copy.deepcopy(old), "data": 2, "status": {"a": 2}}
    new["metadata"]["labels"] = {"x": "y"}
    strategy.prepare_status_update(new, old)
    assert (new["data"], new["status"], new["metadata"]) == (1, {"a": 2}, old["metadata"])


def test_custom_resource_without_status_subresource_keeps_what_it_is_given():
    strategy = strategies.for_custom(namespaced=False, has_status=False)
    obj = {"metadata": {"name": "x"}, "status": {"a": 1}}
    strategy.prepare_create(obj)
    assert obj["status"] == {"a": 1}
    new = {"metadata": {"name": "x"}, "status": {"a": 2}}
    strategy.prepare_update(new, obj)
    assert new["metadata"]["generation"] == 2
    assert strategy.validate({"metadata": {"name": "x"}}) == []


FULL = {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "1", "memory": "1Gi"}}


@pytest.mark.parametrize(
    ("containers", "expected"),
    [
        ([{}], "BestEffort"),
        ([FULL], "Guaranteed"),
        ([FULL, {}], "Burstable"),
        ([{"requests": {"cpu": "1"}}], "Burstable"),
        ([{"limits": {"cpu": "1"}, "requests": {"cpu": "1"}}], "Burstable"),
        ([{**FULL, "requests": {"cpu": "1000m", "memory": "1024Mi"}}], "Guaranteed"),
        ([{**FULL, "requests": {"cpu": "500m", "memory": "1Gi"}}], "Burstable"),
    ],
)
def test_quality_of_service(containers, expected):
    assert qos_class({"containers": [{"resources": row} for row in containers]}) == expected


def test_new_pods_are_pending_and_status_updates_keep_the_class():
    strategy = for_kind("", "Pod")
    old = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]}}
    strategy.prepare_create(old)
    assert old["status"] == {"phase": "Pending", "qosClass": "BestEffort"}
    new = {**copy.deepcopy(old), "status": {"phase": "Running"}}
    strategy.prepare_status_update(new, old)
    assert new["status"] == {"phase": "Running", "qosClass": "BestEffort"}


def test_pod_subresources_change_only_their_own_part():
    strategy = for_kind("", "Pod")
    assert isinstance(strategy, PodStrategy)
    old = {"metadata": {"name": "p", "generation": 1}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    asked = copy.deepcopy(old)
    asked["spec"]["containers"][0] |= {"image": "other", "resources": {"limits": {"cpu": "1"}}}
    asked["spec"]["ephemeralContainers"] = [{"name": "e"}]
    resized = copy.deepcopy(asked)
    strategy.prepare_resize(resized, old)
    assert resized["spec"] == {"containers": [{"name": "c", "image": "i", "resources": {"limits": {"cpu": "1"}}}]}
    assert resized["metadata"]["generation"] == 2
    strategy.prepare_ephemeral_containers(asked, old)
    assert asked["spec"] == {**old["spec"], "ephemeralContainers": [{"name": "e"}]}


def test_jobs_get_labels_nobody_else_has():
    obj = {"metadata": {"name": "j", "uid": "u"}, "spec": {"template": {"metadata": {"labels": {"a": "b"}}}}}
    for_kind("batch", "Job").prepare_create(obj)
    assert obj["spec"]["selector"] == {"matchLabels": {"batch.kubernetes.io/controller-uid": "u"}}
    assert obj["spec"]["template"]["metadata"]["labels"] == {
        "a": "b",
        "job-name": "j",
        "batch.kubernetes.io/job-name": "j",
        "controller-uid": "u",
        "batch.kubernetes.io/controller-uid": "u",
    }
    manual = {"metadata": {"name": "j", "uid": "u"}, "spec": {"manualSelector": True}}
    for_kind("batch", "Job").prepare_create(manual)
    assert "selector" not in manual["spec"]


def service(**spec):
    return {"metadata": {"name": "s"}, "spec": {"type": "ClusterIP", **spec}}


def test_service_updates_keep_what_was_allocated():
    allocated = {
        "clusterIP": "10.0.0.1",
        "clusterIPs": ["10.0.0.1"],
        "ipFamilies": ["IPv4"],
        "ipFamilyPolicy": "SingleStack",
    }
    strategy, old = for_kind("", "Service"), service(**allocated, ports=[{"port": 80, "protocol": "TCP"}])
    new = service(ports=[{"port": 81, "protocol": "TCP"}])
    strategy.prepare_update(new, old)
    assert {key: new["spec"][key] for key in allocated} == allocated
    gone = service(type="ExternalName", externalName="a.b", **allocated)
    strategy.prepare_update(gone, old)
    assert gone["spec"] == {"type": "ExternalName", "externalName": "a.b"}


@pytest.mark.parametrize("address", ["None", "10.0.0.2"])
def test_a_service_gets_no_other_address_as_it_becomes_an_external_name(address):
    """Kubernetes lets this through, without allocating the address, and then refuses patches that keep it."""
    strategy, old = for_kind("", "Service"), service(clusterIP="10.0.0.1", clusterIPs=["10.0.0.1"])
    new = service(type="ExternalName", externalName="a.b", clusterIP=address, sessionAffinity="None")
    strategy.prepare_update(new, old)
    assert [error.field for error in strategy.check_update(new, old)] == ["spec.clusterIPs"]


def test_service_node_ports_are_kept_and_dropped_with_the_type():
    ports = [{"port": 80, "protocol": "TCP", "nodePort": 30080}]
    strategy, old = for_kind("", "Service"), service(type="NodePort", ports=ports, externalTrafficPolicy="Cluster")
    kept = service(type="LoadBalancer", ports=[{"port": 80, "protocol": "TCP"}])
    strategy.prepare_update(kept, old)
    assert kept["spec"]["ports"][0]["nodePort"] == 30080
    dropped = service(ports=copy.deepcopy(ports), externalTrafficPolicy="Cluster")
    strategy.prepare_update(dropped, old)
    assert dropped["spec"] == {"type": "ClusterIP", "ports": [{"port": 80, "protocol": "TCP"}]}


def test_namespaces_start_active_and_keep_their_finalizer():
    strategy, old = for_kind("", "Namespace"), {"metadata": {"name": "n"}}
    strategy.prepare_create(old)
    assert (old["spec"], old["status"]) == ({"finalizers": ["kubernetes"]}, {"phase": "Active"})
    new = {"metadata": {"name": "n"}, "spec": {"finalizers": []}}
    strategy.prepare_update(new, old)
    assert new["spec"]["finalizers"] == ["kubernetes"]
    finalized = {"metadata": {"name": "n"}, "spec": {"finalizers": []}}
    strategy.prepare_finalize(finalized, old)
    assert finalized["spec"]["finalizers"] == []


def test_nodes_register_with_their_status():
    obj = {"metadata": {"name": "n"}, "status": {"capacity": {"cpu": "1"}}}
    for_kind("", "Node").prepare_create(obj)
    assert obj["status"] == {"capacity": {"cpu": "1"}}


def test_claims_align_their_data_sources():
    source = {"kind": "PersistentVolumeClaim", "name": "a"}
    obj = {"metadata": {"name": "c"}, "spec": {"dataSource": source}}
    for_kind("", "PersistentVolumeClaim").prepare_create(obj)
    assert obj["spec"]["dataSourceRef"] == source


@pytest.mark.parametrize("resource", catalog().resources(), ids=lambda r: f"{r.api_version}/{r.kind}")
def test_field_values_are_exactly_the_selectors_of_the_catalogue(resource):
    obj = {"apiVersion": resource.api_version, "metadata": {"name": "x", "namespace": "n"}}
    values = strategies.for_resource(resource).field_values(obj)
    expected = set(resource.field_selectors) - (set() if resource.namespaced else {"metadata.namespace"})
    if resource.persistent:
        assert set(values) == expected
    assert values["metadata.name"] == "x"


def test_pod_field_values():
    obj = {
        "metadata": {"name": "p", "namespace": "n"},
        "spec": {"nodeName": "n1", "restartPolicy": "Always"},
        "status": {"phase": "Running", "podIPs": [{"ip": "10.0.0.1"}]},
    }
    values = for_kind("", "Pod").field_values(obj)
    assert values["metadata.namespace"] == "n"
    assert (values["spec.nodeName"], values["status.phase"], values["status.podIP"]) == ("n1", "Running", "10.0.0.1")


def test_warnings_name_hidden_variables():
    env = [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]
    obj = {"spec": {"containers": [{"name": "c", "env": env}]}}
    (warning,) = for_kind("", "Pod").warnings(obj)
    assert warning.startswith('spec.containers[0].env[1]: hides previous definition of "A"')


def test_whoever_writes_the_egress_allow_list_is_warned_of_what_allows_nothing():
    data = {"Allow": "", "allow": "127.0.0.1:9000\nhttp://127.0.0.1:9001"}
    obj = {"metadata": {"name": "sextant-egress", "namespace": "kube-system"}, "data": data}
    key, entry = for_kind("", "ConfigMap").warnings(obj)
    assert key.startswith("data[Allow]: ignored")
    assert entry.startswith("data[allow]: 'http://127.0.0.1:9001' is ignored")
    obj["metadata"]["namespace"] = "default"
    assert for_kind("", "ConfigMap").warnings(obj) == []


def test_composite_templates_are_accepted_with_a_warning():
    plain = {"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "Workload", "metadata": {"name": "w"}, "spec": {}}
    composite = {**plain, "spec": {"compositePodGroupTemplates": [{"name": "all"}]}}
    strategy = for_kind("scheduling.k8s.io", "Workload")
    assert strategy.check(composite) == strategy.check_update(composite, plain) == []
    assert "spec.compositePodGroupTemplates has no effect" in strategy.warnings(composite)[-1]
