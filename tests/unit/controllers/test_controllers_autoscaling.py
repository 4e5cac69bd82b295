"""The autoscaler's arithmetic, usage from counters, and the controller with a provider of metrics."""

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import StatusError, service_unavailable
from sextant._shared.kube.client.resources import DEPLOYMENTS, HORIZONTALPODAUTOSCALERS, PODS
from sextant._systems.kubernetes.apiserver.request.delegates import Delegate
from sextant._systems.kubernetes.apiserver.request.replies import json_reply
from sextant._systems.kubernetes.controllers.autoscaling import controller
from sextant._systems.kubernetes.controllers.autoscaling.behavior import ScaleHistory
from sextant._systems.kubernetes.controllers.autoscaling.replicas import (
    MetricError,
    Reading,
    ReplicaCalculator,
    Tolerance,
)
from sextant._systems.kubernetes.controllers.autoscaling.usage import read_counters, usage_between
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

SPEC = {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}}]}


def running_pod(name, phase="Running"):
    status = {
        "phase": phase,
        "startTime": rfc3339(0),
        "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": rfc3339(10)}],
    }
    return {"metadata": {"name": name, "labels": {"app": "web"}}, "spec": SPEC, "status": status}


@pytest.mark.parametrize(
    ("usages", "replicas"),
    [
        ([900, 900, 900], 6),
        ([550, 550, 550], 3),
        ([100, 100, 100], 1),
        ([100, 100, "Running"], 3),
        ([700, 700, "Running"], 3),
        ([2000, "Running", "Pending"], 4),
        ([600, "Pending", "Pending"], 3),
        ([100, 100, "Pending"], 1),
        ([1000, 1000, "Failed"], 4),
    ],
)
def test_pods_without_a_reading_count_against_a_change(usages, replicas):
    pods = [running_pod(str(number), one if isinstance(one, str) else "Running") for number, one in enumerate(usages)]
    readings = {str(number): Reading(one) for number, one in enumerate(usages) if isinstance(one, int)}
    assert ReplicaCalculator(3, 3, pods, Tolerance(), 1000).by_utilization(readings, 50, "cpu")[0] == replicas


def test_cpu_used_while_starting_does_not_count_and_requests_are_needed():
    workload = ReplicaCalculator(1, 1, [running_pod("a")], Tolerance(), 20)
    with pytest.raises(MetricError, match="pods might be unready"):
        workload.by_utilization({"a": Reading(900, since=5)}, 50, "cpu")
    with pytest.raises(MetricError, match="missing request for memory in container c of Pod a"):
        workload.by_utilization({"a": Reading(900, since=5)}, 50, "memory")


def test_with_any_pod_level_request_the_pods_total_counts():
    spec = {"containers": [*SPEC["containers"], {"name": "bare"}], "resources": {"requests": {"memory": "1Gi"}}}
    workload = ReplicaCalculator(1, 1, [running_pod("a") | {"spec": spec}], Tolerance(), 1000)
    assert workload.by_utilization({"a": Reading(900)}, 50, "cpu")[0] == 2


def test_windows_and_policies():
    history, plain = ScaleHistory("", 80, 0), {"maxReplicas": 100}
    assert history.stabilized(plain, 80, 10, 299) == (80, "ScaleDownStabilized")
    assert history.stabilized(plain, 80, 5, 301) == (10, "ScaleDownStabilized")
    assert [history.limited(plain, current, 500, 0) for current in (1, 80)] == [
        (4, "ScaleUpLimit"),
        (100, "TooManyReplicas"),
    ]
    policies = [
        {"type": "Pods", "value": 4, "periodSeconds": 60},
        {"type": "Percent", "value": 10, "periodSeconds": 60},
    ]
    spec = plain | {
        "behavior": {
            "scaleDown": {"selectPolicy": "Max", "policies": policies},
            "scaleUp": {"selectPolicy": "Min", "policies": policies},
        }
    }
    assert [history.limited(spec, 80, wanted, 0)[0] for wanted in (10, 99)] == [72, 84]
    history.changed(-8, 0)
    assert [history.limited(spec, 72, 10, now)[0] for now in (59, 60)] == [72, 64]


def test_usage_is_a_rate_between_readings_or_since_a_restart():
    def reading(cpu, stamp, started):
        named = '{container="c",namespace="n",pod="p"}'
        text = (
            f"container_cpu_usage_seconds_total{named} {cpu} {stamp}000\ncontainer_memory_working_set_bytes{named} "
            f"1.048576e+06\ncontainer_start_time_seconds{named} {started}\nnode_cpu_usage_seconds_total NaN\n"
        )
        (counters,) = read_counters(text, 0).values()
        return counters

    assert usage_between(reading(5, 100, 1), reading(7.5, 110, 1)) == (
        110,
        10,
        {"cpu": "250000000n", "memory": "1024Ki"},
    )
    assert usage_between(reading(5, 100, 1), reading(1, 110, 108)).quantities["cpu"] == "500000000n"
    assert usage_between(reading(5, 100, 1), reading(5, 100, 1)) is None


QUEUE = {
    "type": "External",
    "external": {
        "metric": {"name": "queue", "selector": {"matchLabels": {"q": "a"}}},
        "target": {"type": "AverageValue", "averageValue": "10"},
    },
}
HITS = {
    "type": "Object",
    "object": {
        "metric": {"name": "hits"},
        "describedObject": {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "main"},
        "target": {"type": "Value", "value": "10"},
    },
}
PACKETS = {
    "type": "Pods",
    "pods": {"metric": {"name": "packets"}, "target": {"type": "AverageValue", "averageValue": "10"}},
}
CPU = {
    "type": "ContainerResource",
    "containerResource": {"name": "cpu", "container": "c", "target": {"type": "Utilization", "averageUtilization": 50}},
}


@pytest.mark.slow
async def test_each_kind_of_metric_scales_a_deployment(monkeypatch):
    monkeypatch.setattr(controller, "PERIOD_SECONDS", 0.05)
    served = {
        "queue?labelSelector=q%3Da": [{"value": "15"}, {"value": "5"}],
        "ingresses.networking.k8s.io/main/hits?": [{"value": "30"}],
        "pods/*/packets?labelSelector=app%3Dweb": [{"describedObject": {"name": "p"}, "value": "40"}],
        "pods?labelSelector=app%3Dweb": [
            {
                "metadata": {"name": "p"},
                "timestamp": rfc3339(99),
                "window": "15s",
                "containers": [{"name": "c", "usage": {"cpu": "2500m"}}],
            }
        ],
    }

    async def provide(context):
        items = served.get(f"{context.request.path.partition('/default/')[2]}?{context.request.raw_query}")
        if items is None:
            raise service_unavailable("no such metric")
        return json_reply({"items": items})

    async def settles(replicas, reason="ValidMetricFound", **spec):
        behavior = {"scaleDown": {"stabilizationWindowSeconds": 0}}
        spec |= {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "maxReplicas": 9,
            "behavior": behavior,
        }
        await client.apply(
            HORIZONTALPODAUTOSCALERS,
            {
                "apiVersion": "autoscaling/v2",
                "kind": "HorizontalPodAutoscaler",
                "metadata": {"name": "web", "namespace": "default"},
                "spec": spec,
            },
            field_manager="test",
        )
        for _ in range(400):
            status = (await client.get(HORIZONTALPODAUTOSCALERS, "web", "default"))["status"]
            if status.get("currentReplicas", 0) == replicas and reason in {
                one["reason"] for one in status.get("conditions", ())
            }:
                return
            await SystemClock().sleep(0.05)
        pytest.fail(str(status))

    async with Cluster(
        ClusterOptions(("serviceaccount-controller", "horizontal-pod-autoscaler-controller"), scheduler=False)
    ) as cluster:
        client = cluster.client()
        for prefix in ("", "custom.", "external."):
            cluster.api.server.routes.delegates.mount(Delegate(f"{prefix}metrics.k8s.io", "v1beta1", provide, ()))
        with pytest.raises(StatusError, match="at least one Object or External metric"):
            await settles(0, minReplicas=0)
        await settles(0, "FailedGetScale")
        await client.update_status(
            PODS, await client.create(PODS, running_pod("p"), "default") | {"status": running_pod("p")["status"]}
        )
        template = {"metadata": {"labels": {"app": "web"}}, "spec": SPEC}
        await settles(0, "FailedGetScale", metrics=[QUEUE])
        await client.create(
            DEPLOYMENTS,
            {"metadata": {"name": "web"}, "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": template}},
            "default",
        )
        for replicas, metric in enumerate((QUEUE, HITS, PACKETS, CPU), 2):
            await settles(replicas, metrics=[QUEUE, metric])
        served = {"queue?labelSelector=q%3Da": [{"value": "0"}]}
        await settles(5, "FailedGetPodsMetric", metrics=[QUEUE, PACKETS])
        await settles(0, "ScaledToZero", metrics=[QUEUE], minReplicas=0)
        served = {"queue?labelSelector=q%3Da": [{"value": "1"}]}
        await settles(1, "NotScaledToZero", metrics=[QUEUE], minReplicas=0)
        await client.patch(DEPLOYMENTS, "web", {"spec": {"replicas": 0}}, "default")
        await settles(0, "ScalingDisabled", metrics=[QUEUE], minReplicas=0)
