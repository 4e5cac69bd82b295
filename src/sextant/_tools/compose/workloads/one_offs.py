"""The pod of ``compose run``: a copy of a service's pod that runs once, and that nothing replaces. No I/O."""

import copy
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from sextant._shared.cri.annotations import DIRECT_STREAMS
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds import docker_annotations
from sextant._shared.kube.kinds.projects import (
    CONTAINER_NAME_ANNOTATION,
    ONE_OFF_LABEL,
    PROJECT_LABEL,
    REVISION_ANNOTATION,
    SERVICE_ANNOTATION,
    resource_name,
)
from sextant._tools.compose.labels import AUTO_REMOVE
from sextant._tools.project.errors import DevError
from sextant._tools.project.sync.paths import SUPERVISOR
from sextant._tools.project.workloads.volumes import mounted_anonymously

_JOB_LABELS = ("controller-uid", "job-name")
_SERVERS_ANNOTATIONS = (
    REVISION_ANNOTATION,
    docker_annotations.FILES_LINEAGE,
    docker_annotations.FILES_LINGER,
    docker_annotations.FILES_OF,
    docker_annotations.RESTART,
    docker_annotations.STAYS_COMPLETED,
    docker_annotations.STAYS_ENDED,
    docker_annotations.UNHEALTHY_AFTER,
    "sync.sextant.dev/",
)


@dataclass(frozen=True, slots=True)
class OneOff:
    """How a one-off differs from its service. An ``entrypoint`` of None is the service's."""

    name: str
    token: str
    """What makes the name of its pod unique."""
    command: Sequence[str] = ()
    entrypoint: Sequence[str] | None = None
    env: Mapping[str, str] = field(default_factory=dict)
    user: str = ""
    workdir: str = ""
    terminal: str = ""
    """The size of its terminal, as in ``80x24``, if it has one."""
    is_attached: bool = True
    has_stdin: bool = True
    is_removed: bool = False
    has_aliases: bool = False
    """Whether the service's Services select it too."""


def one_off_pod(workload: JSONObject, run: OneOff) -> JSONObject:
    template = copy.deepcopy(workload["spec"]["template"])
    name = f"{resource_name(meta.name(workload))[:44]}-run-{run.token}"
    annotations = {
        key: text for key, text in meta.annotations(template).items() if not key.startswith(_SERVERS_ANNOTATIONS)
    }
    annotations[SERVICE_ANNOTATION] = meta.annotations(workload).get(SERVICE_ANNOTATION, meta.name(workload))
    annotations[CONTAINER_NAME_ANNOTATION] = run.name
    if run.is_attached:
        annotations[DIRECT_STREAMS] = run.terminal
    elif run.is_removed:
        annotations[AUTO_REMOVE] = "true"
    labels = _labels(workload, has_aliases=run.has_aliases) | {ONE_OFF_LABEL: meta.name(workload)}
    metadata = {"name": name, "namespace": meta.namespace(workload), "labels": labels, "annotations": annotations}
    spec = template["spec"] | {"restartPolicy": "Never", "containers": template["spec"]["containers"][:1]}
    if spec.get("hostname") == meta.name(workload):  # that name must lead to the service, as in `run db psql -h db`
        del spec["hostname"]
    fresh = sorted(mounted_anonymously(workload))
    fresh += map(meta.name, workload["spec"].get("volumeClaimTemplates") or ())
    shared = [volume for volume in spec.get("volumes") or () if volume["name"] not in fresh]
    spec["volumes"] = [*shared, *({"name": volume, "emptyDir": {}} for volume in fresh)]
    _set_process(spec["containers"][0], run)
    if run.user:
        annotations[docker_annotations.USER] = run.user
        for context in (spec.get("securityContext") or {}, spec["containers"][0].get("securityContext") or {}):
            for key in ("runAsUser", "runAsGroup", "runAsNonRoot"):
                context.pop(key, None)
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def _labels(workload: JSONObject, *, has_aliases: bool) -> dict[str, str]:
    """Return the pod's labels. Those of Sextant say which project and networks it is in; Services select by others."""
    labels = meta.labels(workload["spec"]["template"])
    if has_aliases:
        return {key: value for key, value in labels.items() if not key.endswith(_JOB_LABELS)}
    return {key: value for key, value in labels.items() if key == PROJECT_LABEL or "sextant.dev/" in key}


def _set_process(container: JSONObject, run: OneOff) -> None:
    for key in ("startupProbe", "readinessProbe", "livenessProbe", "ports"):
        container.pop(key, None)
    if tuple(container.get("command") or ())[: len(SUPERVISOR)] == SUPERVISOR:  # its arguments are a whole command line
        container["command"] = container.pop("args")
        if run.command:
            del container["command"]
    if run.entrypoint is not None:
        container.pop("args", None)
        container["command"] = list(map(_literal, [*run.entrypoint, *run.command]))
        if not container["command"]:
            raise DevError("no command specified")
    elif run.command:
        container["args"] = list(map(_literal, run.command))
    kept = [entry for entry in container.get("env") or () if entry["name"] not in run.env]
    container["env"] = [*kept, *({"name": name, "value": _literal(value)} for name, value in run.env.items())]
    container |= {"tty": bool(run.terminal), "stdin": run.has_stdin}
    if run.workdir:
        container["workingDir"] = run.workdir


def _literal(text: str) -> str:
    return text.replace("$", "$$")  # or Kubernetes would expand $(NAME)
