"""Round trips between the served versions of one kind."""

from sextant._shared.kube.kinds.conversion import convert

CPU = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 60}}}
MEMORY = {"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}}


def autoscaler(**spec):
    return {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "x"},
        "spec": {"maxReplicas": 3, **spec},
        "status": {"desiredReplicas": 2},
    }


def test_cpu_utilization_is_the_plain_field_of_v1():
    v1 = convert(autoscaler(metrics=[CPU]), "autoscaling/v1")
    assert v1["spec"] == {"maxReplicas": 3, "targetCPUUtilizationPercentage": 60}
    assert v1["status"] == {"desiredReplicas": 2, "currentReplicas": 0}
    assert convert(v1, "autoscaling/v2")["spec"] == {"maxReplicas": 3, "metrics": [CPU]}


def test_what_v1_cannot_say_survives_in_annotations():
    v2 = autoscaler(metrics=[CPU, MEMORY], behavior={"scaleDown": {"selectPolicy": "Disabled"}})
    v1 = convert(v2, "autoscaling/v1")
    assert set(v1["metadata"]["annotations"]) == {
        "autoscaling.alpha.kubernetes.io/metrics",
        "autoscaling.alpha.kubernetes.io/behavior",
    }
    back = convert(v1, "autoscaling/v2")
    assert back["spec"] == v2["spec"]
    assert back["metadata"] == v2["metadata"]


def test_a_foreign_annotation_is_left_alone():
    obj = autoscaler()
    obj["apiVersion"] = "autoscaling/v1"
    obj["metadata"]["annotations"] = {"autoscaling.alpha.kubernetes.io/metrics": "not json"}
    assert convert(obj, "autoscaling/v2")["metadata"]["annotations"] == {
        "autoscaling.alpha.kubernetes.io/metrics": "not json"
    }


def test_events_rename_their_fields():
    core = {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": "e"},
        "involvedObject": {"kind": "Pod"},
        "message": "m",
        "count": 2,
        "reason": "r",
    }
    new = convert(core, "events.k8s.io/v1")
    assert new["regarding"] == {"kind": "Pod"}
    assert (new["note"], new["deprecatedCount"], new["reason"]) == ("m", 2, "r")
    assert convert(new, "v1") == core
