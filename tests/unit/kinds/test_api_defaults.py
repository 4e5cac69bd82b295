"""Server defaults, kind by kind: what a minimal manifest becomes."""

import copy

import pytest

from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.kinds import defaults
from sextant._shared.kube.kinds.defaults.pod import fill_pod_level_resources
from sextant._shared.kube.kinds.kinds import catalog


def filled(api_version, kind, **body):
    obj = {"apiVersion": api_version, "kind": kind, "metadata": {"name": "x"}, **body}
    defaults.apply(GroupVersionKind.of(api_version, kind), obj)
    return obj


def pod(container=None, **spec):
    containers = [{"name": "c", "image": "nginx", **(container or {})}]
    return filled("v1", "Pod", spec={"containers": containers, **spec})


TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "nginx:1"}]}}


def template_spec():
    return copy.deepcopy({"selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE})


def test_a_minimal_pod():
    assert pod()["spec"] == {
        "containers": [
            {
                "name": "c",
                "image": "nginx",
                "imagePullPolicy": "Always",
                "resources": {},
                "terminationMessagePath": "/dev/termination-log",
                "terminationMessagePolicy": "File",
            }
        ],
        "dnsPolicy": "ClusterFirst",
        "enableServiceLinks": True,
        "restartPolicy": "Always",
        "schedulerName": "default-scheduler",
        "securityContext": {},
        "terminationGracePeriodSeconds": 30,
    }


@pytest.mark.parametrize(
    ("image", "policy"),
    [
        ("nginx", "Always"),
        ("nginx:latest", "Always"),
        ("nginx:1.25", "IfNotPresent"),
        ("localhost:5000/nginx", "Always"),
        ("localhost:5000/nginx:1", "IfNotPresent"),
        ("nginx@sha256:" + "0" * 64, "IfNotPresent"),
    ],
)
def test_pull_policy_follows_the_tag(image, policy):
    assert pod({"image": image})["spec"]["containers"][0]["imagePullPolicy"] == policy


def test_zero_grace_period_is_kept():
    assert pod(terminationGracePeriodSeconds=0)["spec"]["terminationGracePeriodSeconds"] == 0


def test_requests_come_from_limits_in_pods_but_not_in_templates():
    resources = {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "100m"}}
    got = pod({"resources": resources})["spec"]["containers"][0]["resources"]
    assert got["requests"] == {"cpu": "100m", "memory": "1Gi"}
    spec = template_spec()
    spec["template"]["spec"]["containers"][0]["resources"] = {"limits": {"cpu": "1"}}
    deployment = filled("apps/v1", "Deployment", spec=spec)
    assert deployment["spec"]["template"]["spec"]["containers"][0]["resources"] == {"limits": {"cpu": "1"}}


def test_pod_level_requests_sum_the_containers_then_take_the_limit():
    got = pod({"resources": {"requests": {"cpu": "250m"}}}, resources={"limits": {"cpu": "1", "memory": "1Gi"}})
    fill_pod_level_resources(got["spec"])
    assert got["spec"]["resources"]["requests"] == {"cpu": "250m", "memory": "1Gi"}


def test_host_ports_under_host_network():
    port = pod({"ports": [{"containerPort": 80}]}, hostNetwork=True)["spec"]["containers"][0]["ports"][0]
    assert port == {"containerPort": 80, "hostPort": 80, "protocol": "TCP"}


def test_probes_and_handlers():
    probe = pod({"livenessProbe": {"httpGet": {"port": 80}}})["spec"]["containers"][0]["livenessProbe"]
    assert probe == {
        "httpGet": {"port": 80, "path": "/", "scheme": "HTTP"},
        "timeoutSeconds": 1,
        "periodSeconds": 10,
        "successThreshold": 1,
        "failureThreshold": 3,
    }


@pytest.mark.parametrize(
    ("volume", "expected"),
    [
        ({}, {"emptyDir": {}}),
        ({"secret": {"secretName": "s"}}, {"secret": {"secretName": "s", "defaultMode": 420}}),
        ({"configMap": {"name": "s", "defaultMode": 0}}, {"configMap": {"name": "s", "defaultMode": 0}}),
        ({"hostPath": {"path": "/x"}}, {"hostPath": {"path": "/x", "type": ""}}),
        (
            {"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}},
            {
                "projected": {
                    "defaultMode": 420,
                    "sources": [{"serviceAccountToken": {"path": "t", "expirationSeconds": 3600}}],
                }
            },
        ),
        (
            {"image": {"reference": "a:1"}},
            {"image": {"reference": "a:1", "pullPolicy": "IfNotPresent"}},
        ),
    ],
)
def test_volumes(volume, expected):
    assert pod(volumes=[{"name": "v", **volume}])["spec"]["volumes"] == [{"name": "v", **expected}]


CASES = [
    (
        "apps/v1",
        "Deployment",
        {"spec": {}},
        {
            "replicas": 1,
            "revisionHistoryLimit": 10,
            "progressDeadlineSeconds": 600,
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "25%", "maxSurge": "25%"}},
        },
    ),
    ("apps/v1", "Deployment", {"spec": {"strategy": {"type": "Recreate"}}}, {"strategy": {"type": "Recreate"}}),
    ("apps/v1", "ReplicaSet", {"spec": {"replicas": 0}}, {"replicas": 0}),
    (
        "apps/v1",
        "StatefulSet",
        {"spec": {}},
        {
            "podManagementPolicy": "OrderedReady",
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}},
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
        },
    ),
    (
        "apps/v1",
        "DaemonSet",
        {"spec": {}},
        {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}},
    ),
    (
        "batch/v1",
        "Job",
        {"spec": {}},
        {"parallelism": 1, "completions": 1, "backoffLimit": 6, "completionMode": "NonIndexed", "suspend": False},
    ),
    ("batch/v1", "Job", {"spec": {"parallelism": 3}}, {"parallelism": 3, "completions": None}),
    ("batch/v1", "Job", {"spec": {"backoffLimitPerIndex": 1}}, {"backoffLimit": 2147483647}),
    ("batch/v1", "CronJob", {"spec": {}}, {"concurrencyPolicy": "Allow", "successfulJobsHistoryLimit": 3}),
    (
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        {"spec": {"behavior": {"scaleDown": {}}}},
        {
            "minReplicas": 1,
            "behavior": {
                "scaleDown": {
                    "selectPolicy": "Max",
                    "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}],
                },
                "scaleUp": {
                    "selectPolicy": "Max",
                    "stabilizationWindowSeconds": 0,
                    "policies": [
                        {"type": "Pods", "value": 4, "periodSeconds": 15},
                        {"type": "Percent", "value": 100, "periodSeconds": 15},
                    ],
                },
            },
        },
    ),
    (
        "v1",
        "Service",
        {"spec": {"ports": [{"port": 80}]}},
        {
            "type": "ClusterIP",
            "sessionAffinity": "None",
            "internalTrafficPolicy": "Cluster",
            "externalTrafficPolicy": None,
            "ports": [{"port": 80, "targetPort": 80, "protocol": "TCP"}],
        },
    ),
    (
        "v1",
        "Service",
        {"spec": {"type": "LoadBalancer", "sessionAffinity": "ClientIP"}},
        {
            "externalTrafficPolicy": "Cluster",
            "allocateLoadBalancerNodePorts": True,
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 10800}},
        },
    ),
    ("v1", "Service", {"spec": {"type": "ExternalName"}}, {"internalTrafficPolicy": None}),
    ("v1", "PersistentVolume", {"spec": {}}, {"persistentVolumeReclaimPolicy": "Retain", "volumeMode": "Filesystem"}),
    (
        "networking.k8s.io/v1",
        "NetworkPolicy",
        {"spec": {"egress": [{"ports": [{"port": 53}]}]}},
        {"policyTypes": ["Ingress", "Egress"], "egress": [{"ports": [{"port": 53, "protocol": "TCP"}]}]},
    ),
    (
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        {"spec": {"names": {"kind": "CronTab", "plural": "crontabs"}}},
        {
            "names": {"kind": "CronTab", "plural": "crontabs", "singular": "crontab", "listKind": "CronTabList"},
            "conversion": {"strategy": "None"},
        },
    ),
]


@pytest.mark.parametrize(("api_version", "kind", "body", "expected"), CASES)
def test_spec_defaults(api_version, kind, body, expected):
    spec = filled(api_version, kind, **copy.deepcopy(body))["spec"]
    assert {key: spec.get(key) for key in expected} == expected


def test_other_kinds():
    assert filled("v1", "Secret")["type"] == "Opaque"
    assert filled("v1", "Namespace")["metadata"]["labels"] == {"kubernetes.io/metadata.name": "x"}
    assert filled("scheduling.k8s.io/v1", "PriorityClass")["preemptionPolicy"] == "PreemptLowerPriority"
    assert filled("storage.k8s.io/v1", "StorageClass")["volumeBindingMode"] == "Immediate"
    binding = filled(
        "rbac.authorization.k8s.io/v1",
        "RoleBinding",
        roleRef={"kind": "Role", "name": "r"},
        subjects=[{"kind": "User", "name": "u"}, {"kind": "ServiceAccount", "name": "s", "namespace": "n"}],
    )
    assert binding["roleRef"]["apiGroup"] == "rbac.authorization.k8s.io"
    assert binding["subjects"][0]["apiGroup"] == "rbac.authorization.k8s.io"
    assert "apiGroup" not in binding["subjects"][1]
    webhook = filled(
        "admissionregistration.k8s.io/v1",
        "MutatingWebhookConfiguration",
        webhooks=[{"name": "w", "clientConfig": {"service": {"name": "s"}}, "rules": [{"verbs": ["CREATE"]}]}],
    )["webhooks"][0]
    assert webhook["failurePolicy"] == "Fail"
    assert webhook["clientConfig"]["service"]["port"] == 443
    assert webhook["rules"][0]["scope"] == "*"
    limits = filled("v1", "LimitRange", spec={"limits": [{"type": "Container", "max": {"cpu": "1"}}]})
    assert limits["spec"]["limits"][0]["defaultRequest"] == {"cpu": "1"}


def test_replication_controller_takes_labels_from_its_template():
    obj = filled("v1", "ReplicationController", spec={"template": copy.deepcopy(TEMPLATE)})
    assert obj["spec"]["selector"] == {"a": "b"}
    assert obj["metadata"]["labels"] == {"a": "b"}


@pytest.mark.parametrize("resource", catalog().resources(), ids=lambda r: f"{r.api_version}/{r.kind}")
def test_defaults_are_idempotent_on_an_empty_object(resource):
    gvk = GroupVersionKind(resource.group, resource.version, resource.kind)
    obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": "x"}}
    defaults.apply(gvk, obj)
    once = copy.deepcopy(obj)
    defaults.apply(gvk, obj)
    assert obj == once


def test_unknown_kinds_are_left_alone():
    assert filled("example.com/v1", "Widget", spec=None)["spec"] is None
