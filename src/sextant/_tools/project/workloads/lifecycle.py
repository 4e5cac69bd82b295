"""Chooses a service's workload by how it starts and ends: ``depends_on``, ``restart`` and its replicas."""

from collections.abc import Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import docker_annotations
from sextant._shared.kube.kinds.projects import OPTIONAL_ANNOTATION, RESTARTS_WITH_ANNOTATION
from sextant._systems.containers.docker.model import restarts
from sextant._tools.project.containers.model import lookup, replica_count, restart_policy
from sextant._tools.project.manifests.ordering import DEPENDS_ON_ANNOTATION
from sextant._tools.project.workloads.service import Service
from sextant._tools.project.workloads.volumes import keep_one_writer


def take_replicas(service: Service) -> int:
    replicas = replica_count(service.unread)
    service.take("deploy.replicas")
    service.take("scale")
    return replicas


def is_one_off(service: Service) -> bool:
    """Whether a service is known to end, and so becomes a Job."""
    mode = lookup(service.unread, "deploy.mode") or ""
    return "service_completed_successfully" in service.awaited or mode.endswith("-job")


def has_restart_policy(service: Service) -> bool:
    return bool(service.model.get("HostConfig.RestartPolicy"))


def take_workload(service: Service, services: Mapping[str, Service], replicas: int, *, is_local: bool) -> JSONObject:
    """Return the Job or Deployment of a service whose pod template is complete."""
    service.take_field("HostConfig.RestartPolicy")
    policy = restart_policy(service.key, service.model)
    if is_one_off(service):
        workload = _job(service, policy, replicas)
    else:
        workload = _deployment(service, replicas)
        if is_local:
            _ask_for_policy(service, policy)
        else:
            _refuse_policy(service, policy)
    if lookup(service.unread, "deploy.mode") in ("replicated", "replicated-job"):
        service.take("deploy.mode")
    workload["metadata"] = {
        "name": service.name,
        "annotations": _take_dependencies(service, services, is_local=is_local),
    }
    workload["spec"]["template"] = service.template
    keep_one_writer(workload)
    return workload


def _job(service: Service, policy: JSONObject, replicas: int) -> JSONObject:
    service.pod["restartPolicy"] = "Never"
    spec = {"backoffLimit": restarts.backoff_limit(policy)}
    if replicas != 1:
        spec |= {"completions": replicas, "parallelism": replicas}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {}, "spec": spec}


def _deployment(service: Service, replicas: int) -> JSONObject:
    spec: JSONObject = {"selector": {"matchLabels": dict(service.template["metadata"]["labels"])}}
    if replicas != 1:
        spec["replicas"] = replicas
    if not service.source or service.pod.get("hostNetwork"):
        spec["strategy"] = {"type": "Recreate"}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {}, "spec": spec}


def _ask_for_policy(service: Service, policy: JSONObject) -> None:
    """Have the node obey a restart policy. A service that was running comes back with the node."""
    if annotation := restarts.restart_annotation(policy):
        service.annotate(docker_annotations.RESTART, annotation)
        service.annotate(docker_annotations.STAYS_COMPLETED)
        service.annotate(docker_annotations.STAYS_ENDED)
    elif policy["MaximumRetryCount"]:
        service.refuse("max_attempts, which limits only the condition on-failure", "deploy.restart_policy.max_attempts")


def _refuse_policy(service: Service, policy: JSONObject) -> None:
    if policy["Name"] in ("no", "on-failure") or policy["MaximumRetryCount"]:
        key = service.model.keys_of("HostConfig.RestartPolicy")[-1]
        service.refuse(f"{key} {policy['Name']}: only the local cluster leaves a Deployment's container ended", key)


def _take_dependencies(service: Service, services: Mapping[str, Service], *, is_local: bool) -> dict[str, str]:
    conditions = []
    restarting = []
    optional = []
    for key, dependency in service.take("depends_on", {}).items():
        if key in services:
            conditions.append(f"{services[key].name}={dependency['condition']}")
            if not dependency["required"]:
                optional.append(services[key].name)
            if dependency.get("restart") and is_local:
                restarting.append(services[key].name)
            elif dependency.get("restart"):
                service.warn(f"it is not restarted when {key} is updated (depends_on.restart)", "depends_on.restart")
    lists = {OPTIONAL_ANNOTATION: optional, RESTARTS_WITH_ANNOTATION: restarting}
    details = {key: ",".join(names) for key, names in lists.items() if names}
    return {DEPENDS_ON_ANNOTATION: ",".join(conditions)} | details
