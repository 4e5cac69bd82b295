"""Admission for CRDs: validates definitions, and rejects new objects of a CRD that is being deleted."""

from functools import partial

import orjson

from sextant._shared.foundation.concurrency.timeslices import run_in_slices
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import GroupKind
from sextant._shared.kube.apimachinery.status import StatusError, bad_request, invalid, method_not_supported
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, UPDATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.crd import definition, validation
from sextant._systems.kubernetes.apiserver.crd.controller import CRDController
from sextant._systems.kubernetes.apiserver.objects.slicer import LARGE_BYTES


class CustomResourceAdmission(BasePlugin):
    """Validates the spec of a CRD, and rejects new objects of one that is being deleted."""

    name = "CustomResourceDefinition"

    def __init__(self, custom: CRDController) -> None:
        self._custom = custom

    async def validate(self, request: AdmissionRequest) -> None:
        if request.concerns(definition.GROUP, definition.PLURAL):
            if request.subresource or len(orjson.dumps(request.new)) <= LARGE_BYTES:
                self._check_definition(request)
            else:
                await run_in_slices(partial(self._check_definition, request), is_repeatable=True)
        elif (
            request.operation == CREATE
            and not request.subresource
            and self._custom.is_terminating(request.registered.resource.group, request.registered.resource.plural)
        ):
            raise _terminating(request)

    def _check_definition(self, request: AdmissionRequest) -> None:
        new, old = request.new, request.old
        if not request.subresource:
            _check_types(request)
        if new is None or definition.is_terminating(new):
            return
        if request.subresource:
            errors = validation.validate_status(new)
        elif request.operation == UPDATE and old is not None:
            errors = validation.validate_update(new, old)
        else:
            errors = validation.validate(new)
        if errors:
            raise invalid(GroupKind(definition.GROUP, "CustomResourceDefinition"), meta.name(new), errors)


def _check_types(request: AdmissionRequest) -> None:
    """Refuse mistyped values below ``items`` and ``additionalProperties``."""
    schema = request.registered.schema()
    if schema is None or not (errors := schema.decode_errors(request.new)):
        return
    kind = request.registered.resource.kind
    raise bad_request(f'{kind} in version "v1" cannot be handled as a {kind}: {errors[0].message}')


def _terminating(request: AdmissionRequest) -> StatusError:
    error = method_not_supported(request.group_resource, "create")
    error.status["message"] = "create not allowed while custom resource definition is terminating"
    return error
