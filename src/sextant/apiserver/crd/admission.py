"""Admission for CRDs: validates definitions, and rejects new objects of a CRD that is being deleted."""

from sextant.apimachinery import meta
from sextant.apimachinery.gvk import GroupKind
from sextant.apimachinery.status import StatusError, invalid, method_not_supported
from sextant.apiserver.admission.chain import CREATE, DELETE, UPDATE, AdmissionRequest, BasePlugin
from sextant.apiserver.crd import definition, validation
from sextant.apiserver.crd.controller import CRDController


class CustomResourceAdmission(BasePlugin):
    """Keeps the cleanup finalizer on CRDs, so that a CRD is not removed before its objects."""

    name = "CustomResourceDefinition"

    def __init__(self, custom: CRDController) -> None:
        self._custom = custom

    async def mutate(self, request: AdmissionRequest) -> None:
        if not request.concerns(definition.GROUP, definition.PLURAL) or request.operation == DELETE:
            return
        assert request.new is not None
        metadata = request.new["metadata"]
        finalizers = metadata.get("finalizers") or []
        if definition.FINALIZER not in finalizers and not metadata.get("deletionTimestamp"):
            metadata["finalizers"] = [*finalizers, definition.FINALIZER]

    async def validate(self, request: AdmissionRequest) -> None:
        if request.concerns(definition.GROUP, definition.PLURAL):
            self._check_definition(request)
        elif (
            request.operation == CREATE
            and not request.subresource
            and self._custom.is_terminating(request.group_resource.group, request.group_resource.resource)
        ):
            raise _terminating(request)

    def _check_definition(self, request: AdmissionRequest) -> None:
        new, old = request.new, request.old
        if new is None or definition.is_terminating(new):
            return
        if request.operation == UPDATE and old is not None:
            errors = validation.validate_update(new, old)
        else:
            errors = validation.validate(new)
        if errors:
            raise invalid(GroupKind(definition.GROUP, "CustomResourceDefinition"), meta.name(new), errors)


def _terminating(request: AdmissionRequest) -> StatusError:
    error = method_not_supported(request.group_resource, "create")
    error.status["message"] = "create not allowed while custom resource definition is terminating"
    return error
