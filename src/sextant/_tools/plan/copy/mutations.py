"""A stand-in for the source's mutating admission, learned from how running pods differ from their templates."""

import re
from collections.abc import Callable
from functools import cached_property

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import CONTROLLERREVISIONS, PODS, REPLICASETS
from sextant._shared.kube.kinds.podresources import pod_resources
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.controllers.history import HASH_LABEL, hash_of, template_of
from sextant._tools.plan.caveats import Caveat
from sextant._tools.plan.model import Snapshot

_CONTAINER_LISTS = ("initContainers", "containers")
_REFERRING_FIELDS = ("env", "envFrom", "volumeMounts", "volumeDevices")
_TOLERATES_EXTENDED_RESOURCES = re.compile(r"-(eks|gke)\b")
"""The versions of the providers that enable the admission plug-in ExtendedResourceToleration."""


class ReplayedMutations(BasePlugin):
    """Gives a new pod the sidecars, tolerations and security contexts that admission gave to its predecessor."""

    name = "ReplayedMutations"

    def __init__(self, snapshot: Snapshot, note: Callable[[Caveat], None]) -> None:
        self._snapshot = snapshot
        self._note = note

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("", "pods"):
            return
        pod = request.subject
        spec = request.spec()
        tolerations = []
        if _TOLERATES_EXTENDED_RESOURCES.search(self._snapshot.version.get("gitVersion", "")):
            extended = (name for name in pod_resources(spec, "limits") if "/" in name)
            tolerations = [{"key": name, "operator": "Exists", "effect": "NoSchedule"} for name in extended]
        if sample := self._samples.get((request.namespace, workload_name(pod))):
            admitted, template = sample
            if _security_contexts(spec) == _security_contexts(template["spec"]):
                _replay_security_contexts(spec, admitted["spec"])
            if _injection_switches(pod) == _injection_switches(template):
                self._inject(spec, admitted["spec"], template["spec"])
            if spec.get("runtimeClassName") == template["spec"].get("runtimeClassName"):  # a class has tolerations
                tolerations += _added_tolerations(admitted["spec"], template["spec"])
        for toleration in tolerations:
            if toleration not in (present := spec.get("tolerations") or []):
                spec["tolerations"] = [*present, dict(toleration)]
                self._note(
                    Caveat(f"Admission is assumed to let new pods tolerate {toleration.get('key') or 'any taint'}.")
                )

    def _inject(self, spec: JSONObject, admitted: JSONObject, template: JSONObject) -> None:
        declared = {
            container.get("name")
            for part in (spec, template)
            for field in _CONTAINER_LISTS
            for container in part.get(field) or ()
        }
        for field in _CONTAINER_LISTS:
            for container in admitted.get(field) or ():
                if container["name"] not in declared:
                    sidecar = {key: value for key, value in container.items() if key not in _REFERRING_FIELDS}
                    spec[field] = [*(spec.get(field) or ()), copy(sidecar)]
                    self._note(Caveat(f"The container {container['name']} is assumed to be injected as before."))

    @cached_property
    def _samples(self) -> dict[tuple[str, str], tuple[JSONObject, JSONObject]]:
        """The newest pod of each workload, with the template from which it was made."""
        templates = {(meta.uid(owner), ""): owner["spec"]["template"] for owner in self._snapshot.of(REPLICASETS)}
        for revision in self._snapshot.of(CONTROLLERREVISIONS):
            if (owner := meta.controller_of(revision)) and owner["apiVersion"] == "apps/v1":
                for label in (hash_of(revision), meta.name(revision)):
                    templates[owner["uid"], label] = template_of(revision)
        return {
            (meta.namespace(pod), workload_name(pod)): (pod, template)
            for pod in sorted(self._snapshot.of(PODS), key=lambda pod: meta.creation_timestamp(pod) or "")
            if (owner := meta.controller_of(pod))
            and (template := templates.get((owner["uid"], meta.labels(pod).get(HASH_LABEL, ""))))
        }


def workload_name(pod: JSONObject) -> str:
    """Return a name for the pod's controller that is the same for all ReplicaSets of a Deployment."""
    owner = meta.controller_of(pod) or {}
    return f"{owner.get('kind')}/{owner.get('name')}".removesuffix(f"-{meta.labels(pod).get('pod-template-hash')}")


def _secured_parts(spec: JSONObject) -> dict[str, JSONObject]:
    """Return the containers by name, and under "" the spec itself."""
    return {one.get("name", ""): one for field in _CONTAINER_LISTS for one in spec.get(field) or ()} | {"": spec}


def _security_contexts(spec: JSONObject) -> dict[str, JSONObject]:
    return {name: part["securityContext"] for name, part in _secured_parts(spec).items() if part.get("securityContext")}


def _replay_security_contexts(spec: JSONObject, admitted: JSONObject) -> None:
    contexts = _security_contexts(admitted)
    for name, part in _secured_parts(spec).items():
        if name in contexts:
            part["securityContext"] = copy(contexts[name])


def _injection_switches(pod: JSONObject) -> dict[str, str]:
    """Return the labels and annotations such as ``sidecar.istio.io/inject`` and ``dapr.io/enabled``."""
    marks = {**meta.labels(pod), **meta.annotations(pod)}
    return {key: value for key, value in marks.items() if key.endswith(("inject", "/enabled"))}


def _added_tolerations(admitted: JSONObject, template: JSONObject) -> list[JSONObject]:
    """Return the tolerations that the template lacks, except those that the copy adds by itself."""
    return [
        toleration
        for toleration in admitted.get("tolerations") or ()
        if toleration not in (template.get("tolerations") or ())
        and not toleration.get("key", "").startswith("node.kubernetes.io/")
    ]
