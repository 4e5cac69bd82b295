"""Builds the facades of a Compose service. No I/O.

They are inert by Kubernetes' own rules, so that they start nothing under controllers that know nothing of them:

- the Deployment is paused, and the Job is managed by another controller than Kubernetes';
- the selector asks for the engine's label, so it matches no ReplicaSet or pod that a workload has left behind;
- if the Deployment is resumed all the same, no scheduler places its pods, and they mount nothing.
"""

import hashlib

import orjson

from sextant.api._containers import CONTAINER_LABEL, FACADE_LABEL, SCHEDULER
from sextant.api._facades import FACADE_ANNOTATION, Outline, Port
from sextant.apimachinery import meta
from sextant.client._facades import FACADE_TYPES
from sextant.foundation.jsonio import JSONObject

_ENGINE = "sextant.dev/docker-engine"


def facades_of(service: JSONObject, outline: Outline, replicas: int) -> list[JSONObject]:
    """Return the Deployment or Job of a headless Service, and then the Services of its ports."""
    name, labels = meta.name(service), service["spec"]["selector"]
    facades = [_facade(service, outline.kind, name, _workload_spec(name, labels, outline, replicas))]
    for port_name, port in outline.port_services(name).items():
        facades.append(_facade(service, "Service", port_name, _port_spec(labels, port)))
    return facades


def _facade(service: JSONObject, kind: str, name: str, spec: JSONObject) -> JSONObject:
    owner = {"apiVersion": "v1", "kind": "Service", "name": meta.name(service), "uid": meta.uid(service)}
    digest = hashlib.sha256(orjson.dumps(spec, option=orjson.OPT_SORT_KEYS)).hexdigest()[:16]
    metadata = {
        "name": name,
        "namespace": meta.namespace(service),
        "labels": {FACADE_LABEL: meta.name(service)},
        "annotations": {FACADE_ANNOTATION: digest},
        "ownerReferences": [owner | {"controller": True}],
    }
    return {"apiVersion": FACADE_TYPES[kind].api_version, "kind": kind, "metadata": metadata, "spec": spec}


def _workload_spec(name: str, labels: dict[str, str], outline: Outline, replicas: int) -> JSONObject:
    pod = {
        "containers": [{"name": name, "image": outline.image}],
        "restartPolicy": "Never" if outline.is_job else "Always",
        "schedulerName": SCHEDULER,
        "schedulingGates": [{"name": _ENGINE}],
        "automountServiceAccountToken": False,
    }
    spec = {
        "selector": {"matchLabels": labels, "matchExpressions": [{"key": CONTAINER_LABEL, "operator": "Exists"}]},
        "template": {"metadata": {"labels": labels | {CONTAINER_LABEL: "none"}}, "spec": pod},
    }
    if outline.is_job:
        return spec | {"managedBy": _ENGINE, "manualSelector": True, "completions": replicas, "parallelism": replicas}
    return spec | {"paused": True, "replicas": replicas, "strategy": {"type": "Recreate"}}


def _port_spec(labels: dict[str, str], port: Port) -> JSONObject:
    """Return the spec of a ClusterIP Service. A LoadBalancer would take the machine's port from the engine."""
    entry = {"port": port.published, "targetPort": port.target, "protocol": port.protocol.upper()}
    return {"selector": labels, "ports": [entry], "publishNotReadyAddresses": True}
