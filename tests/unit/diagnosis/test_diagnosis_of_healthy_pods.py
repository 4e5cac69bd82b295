"""A mesh's sidecar and a restart of the node are not mistaken for faults of the application."""

import pytest

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import Snapshot

STARTED, STOPPED, BOOTED, RESTARTED, NOW = (f"2027-01-15T08:0{minute}:00Z" for minute in (0, 5, 6, 7, 8))
SIDECAR = {
    "name": "istio-proxy",
    "ports": [{"containerPort": 15090}],
    "readinessProbe": {"httpGet": {"path": "/healthz/ready", "port": 15021}},
}
REWRITTEN_PROBE = {"httpGet": {"path": "/app-health/app/readyz", "port": 15020}}


def obj(kind, **fields):
    metadata = {"name": "web", "namespace": "shop", "uid": kind, "labels": {"app": "web"}, "creationTimestamp": STARTED}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}


def pod(spec, **container_status):
    running = {"name": "app", "ready": True, "state": {"running": {"startedAt": RESTARTED}}, **container_status}
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": RESTARTED}
    status = {"phase": "Running", "conditions": [ready], "containerStatuses": [running]}
    return obj("Pod", spec={"nodeName": "node", **spec}, status=status)


def causes(*objects, **observed):
    snapshot = Snapshot(meta.parse_rfc3339(NOW), {found["kind"]: [found] for found in objects}, **observed)
    return [finding.cause for finding in diagnose(snapshot)]


@pytest.mark.parametrize("is_native_sidecar", [True, False])
@pytest.mark.parametrize(
    ("declared", "expected"), [([], []), ([8080], []), ([80], ["its targetPort is 8080, but the pods' port is 80"])]
)
def test_a_sidecars_ports_are_not_the_applications(is_native_sidecar, declared, expected):
    app = {"name": "app", "ports": [{"containerPort": port} for port in declared], "readinessProbe": REWRITTEN_PROBE}
    native = {"containers": [app], "initContainers": [SIDECAR | {"restartPolicy": "Always"}]}
    service = obj("Service", spec={"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]})
    meshed = pod(native if is_native_sidecar else {"containers": [app, SIDECAR]})
    refused = {(ObjectRef.of(meshed), 8080): "closed"} if expected else {}
    assert causes(meshed, service, ports=refused) == expected


@pytest.mark.parametrize("code", [0, 137])
@pytest.mark.parametrize(("sandbox_changed", "count"), [(BOOTED, 0), (STARTED, 1)])
def test_a_container_that_ended_with_its_sandbox_has_not_crashed(code, sandbox_changed, count):
    ended = {"terminated": {"exitCode": code, "reason": "Error", "startedAt": STARTED, "finishedAt": STOPPED}}
    subject = {"kind": "Pod", "namespace": "shop", "name": "web"}
    event = obj("Event", reason="SandboxChanged", involvedObject=subject, lastTimestamp=sandbox_changed)
    assert len(causes(pod({"containers": [{"name": "app"}]}, restartCount=2, lastState=ended), event)) == count
