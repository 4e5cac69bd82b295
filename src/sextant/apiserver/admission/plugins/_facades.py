"""Refuses the edits of a Compose service's facades that would not reach its containers. See ``api._facades``."""

from typing import NoReturn

from sextant.api._containers import FACADE_LABEL, is_facade
from sextant.api._facades import FACADE_ANNOTATION, FACADE_CONTROLLER
from sextant.api._project_names import PROJECT_LABEL
from sextant.apimachinery import meta, status
from sextant.apiserver.admission.chain import CREATE, UPDATE, AdmissionRequest, BasePlugin, only_for
from sextant.apiserver.admission.listers import ObjectLister
from sextant.foundation.jsonio import JSONObject

_CONTROLLER = f"system:serviceaccount:kube-system:{FACADE_CONTROLLER}"


class ComposeFacades(BasePlugin):
    """Lets only the controller make a facade or change its spec. Anybody may annotate or delete one."""

    name = "ComposeFacades"

    def __init__(self, objects: ObjectLister) -> None:
        self._objects = objects

    @only_for("deployments.apps", "jobs.batch", "services", on=[UPDATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        """Refuse before validation does, whose message about an immutable field would lack the remedy."""
        if request.old is not None and is_facade(request.old):
            _check_update(request, request.old)

    @only_for("deployments.apps", "deployments.apps/scale", "jobs.batch", "services", on=[CREATE, UPDATE])
    async def validate(self, request: AdmissionRequest) -> None:
        if request.subresource:
            parent = await self._objects.find("apps", "deployments", request.namespace, request.name)
            if parent and is_facade(parent) and request.spec().get("replicas") != parent["spec"]["replicas"]:
                _refuse(request, parent)
        elif request.old is not None and is_facade(request.old):
            _check_update(request, request.old)
        elif is_facade(request.subject) and request.user.name != _CONTROLLER:
            reason = f"the label {FACADE_LABEL} is reserved for the objects that describe a Compose service: remove it"
            raise status.forbidden(request.group_resource, request.name, reason)


def _check_update(request: AdmissionRequest, old: JSONObject) -> None:
    if request.user.name != _CONTROLLER and _fixed_parts(request.subject) != _fixed_parts(old):
        _refuse(request, old)


def _fixed_parts(obj: JSONObject) -> tuple[object, ...]:
    labels = meta.labels(obj)
    marks = labels.get(FACADE_LABEL), labels.get(PROJECT_LABEL), meta.annotations(obj).get(FACADE_ANNOTATION)
    return obj.get("spec"), marks


def _refuse(request: AdmissionRequest, facade: JSONObject) -> NoReturn:
    service = meta.labels(facade)[FACADE_LABEL]
    reason = (
        f"it only describes the containers of the Compose service {service}. Use 'sextant compose up --scale' or "
        "'sextant compose restart', or edit the Compose file and run 'sextant compose up'. "
        "With SEXTANT_COMPOSE_KUBERNETES=1, 'up' makes real workloads. "
        "To use the name otherwise, apply a whole Deployment or Job of your own, or delete this object first"
    )
    raise status.forbidden(request.group_resource, request.name, reason)
