"""PATCH: JSON patch, merge patch, strategic merge patch and server-side apply.

The patch is applied to the live object as the client sees it, and again when somebody else wrote in between.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.foundation.formats import jsonio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta, status, typed
from sextant._shared.kube.apimachinery.gvk import GroupKind
from sextant._shared.kube.apimachinery.patch import PatchError
from sextant._shared.kube.apimachinery.patch import json as json_patch
from sextant._shared.kube.apimachinery.patch import merge as merge_patch
from sextant._shared.kube.apimachinery.patch import strategic_merge as strategic_patch
from sextant._shared.kube.apimachinery.patch.errors import check_nesting
from sextant._shared.kube.apimachinery.spellings import with_integers
from sextant._shared.kube.apimachinery.steps import count_step
from sextant._shared.kube.kinds.former_versions import FORMER_VERSIONS
from sextant._shared.wire.http.messages import Response
from sextant._systems.kubernetes.apiserver.handlers import patch_errors
from sextant._systems.kubernetes.apiserver.handlers.apply import applying
from sextant._systems.kubernetes.apiserver.handlers.options import HandlerDependencies, write_options
from sextant._systems.kubernetes.apiserver.handlers.read import transformed
from sextant._systems.kubernetes.apiserver.handlers.write import check_name
from sextant._systems.kubernetes.apiserver.objects.contract import Transform
from sextant._systems.kubernetes.apiserver.objects.metadata import check_namespace
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.request.body import (
    MAX_COMPLAINTS,
    apply_field_validation,
    clean,
    content_type,
    expect_kind,
    fill_defaults,
    keep_reset_of_owners,
    read_body,
)
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import form_of

JSON_PATCH = "application/json-patch+json"
MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"
APPLY_PATCH = "application/apply-patch+yaml"

type Patch = Callable[[JSONObject], Any]


async def patch(ctx: RequestContext, registered: RegisteredResource, environment: HandlerDependencies) -> Response:
    accepted = form_of(ctx, registered)
    options = write_options(ctx, registered, environment, "PatchOptions")
    media_type = content_type(ctx)
    _check_media_type(media_type, registered)
    is_apply = media_type == APPLY_PATCH
    _check_parameters(ctx, is_apply=is_apply)
    body = await read_body(ctx)
    if is_apply:
        options = replace(options, field_manager="")
        if (schema := registered.schema()) is None:
            raise status.unsupported_media_type(accepted=accepted_types(registered)[:-1])
        patched = await applying(ctx, registered, schema, environment, body)
    else:
        patched = await ctx.slicer.run(_patching, ctx, registered, body, media_type)

    async def transform(old: JSONObject | None) -> JSONObject:
        new = await patched(old)
        _check_identity(ctx, registered, new)
        return new

    update = partial(
        registered.store.update,
        ctx.info.namespace,
        ctx.info.name,
        transform,
        subresource=ctx.info.subresource,
        allow_create=is_apply and not ctx.info.subresource,
        options=options,
    )
    try:
        written = await update()
    except status.StatusError as error:
        if error.reason != "AlreadyExists":
            raise
        written = await update()  # a concurrent apply has created the object
    return await ctx.slicer.run(transformed, ctx, registered, written.object, accepted, 201 if written.created else 200)


def accepted_types(registered: RegisteredResource) -> tuple[str, ...]:
    """Return the patch content types that a resource accepts.

    Custom resources do not accept strategic merge patches.
    """
    if registered.typed:
        return (JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH, APPLY_PATCH)
    return (JSON_PATCH, MERGE_PATCH, APPLY_PATCH)


def _check_media_type(media_type: str, registered: RegisteredResource) -> None:
    accepted = accepted_types(registered)
    if media_type not in accepted:
        raise status.unsupported_media_type(accepted=accepted)


def _check_parameters(ctx: RequestContext, *, is_apply: bool) -> None:
    errors = []
    if is_apply and not ctx.param("fieldManager"):
        errors.append(field.required("fieldManager", "is required for apply patch"))
    if not is_apply and ctx.query.get("force"):
        errors.append(field.forbidden("force", "may not be specified for non-apply patch"))
    if errors:
        raise status.invalid(GroupKind("meta.k8s.io", "PatchOptions"), "", errors)


def _check_identity(ctx: RequestContext, registered: RegisteredResource, new: JSONObject) -> None:
    if not meta.name(new):
        text = f"the name of the object ({ctx.info.name} based on URL) was undeterminable: name must be provided"
        raise status.bad_request(text)
    check_namespace(new, namespaced=registered.resource.namespaced, namespace=ctx.info.namespace)
    check_name(new, ctx.info.name)


def _patching(ctx: RequestContext, registered: RegisteredResource, body: bytes, media_type: str) -> Transform:
    try:
        document, duplicates = jsonio.loads_strict(body, checkpoint=checkpoint)
    except jsonio.JSONError as exc:
        raise status.bad_request(f"error decoding patch: {exc}") from exc
    complaints = [f'duplicate field "{path}"' for path in duplicates]
    if media_type == JSON_PATCH:
        complaints = [f"json patch {text}" for text in (*complaints, *_unknown_operands(document))]
    is_strategic = media_type == STRATEGIC_PATCH
    if is_strategic and document is None:
        document = {}
    if is_strategic or not registered.typed:  # only Go's decoder of JSON text into a struct refuses 3.0 for 3
        document = with_integers(document)

    def refusal(new: JSONObject, problem: str) -> status.StatusError:
        shown = patch_errors.go_format(document) if is_strategic else orjson.dumps(new).decode()
        return patch_errors.invalid_result_error(shown, problem)

    def transform(old: JSONObject | None) -> JSONObject:
        assert old is not None, "only apply creates"
        try:
            new = _patch_of(media_type, document, registered)(old)
        except PatchError as exc:
            raise patch_errors.json_patch_error(exc) from exc
        if not isinstance(new, dict) or not isinstance(new.get("metadata"), dict | None):
            raise refusal(new, "the patched document is not an object with metadata")
        if is_strategic:
            _ignore_type(new)
        elif _names_former_version(new, registered):
            del new["apiVersion"]
        try:
            new = expect_kind(new, registered.api_version, registered.resource.kind, default=registered.typed)
        except status.StatusError as exc:
            raise refusal(new, str(exc)) from exc
        keep_reset_of_owners(new, registered)
        unknown, errors = clean(new, registered)
        if errors:
            raise refusal(new, patch_errors.conversion_text(errors[0]) if is_strategic else errors[0].message)
        found = complaints + [f'unknown field "{path}"' for path in sorted(unknown)]
        if found and ctx.param("fieldValidation") == "Strict":
            raise refusal(new, f"strict decoding error: {', '.join(found[:MAX_COMPLAINTS])}")
        apply_field_validation(ctx, found)
        fill_defaults(new, registered)
        return new

    return lambda old: ctx.slicer.run(transform, old)


def _ignore_type(patched: JSONObject) -> None:
    """Remove the apiVersion and kind from the result of a strategic merge patch, whose type only the URL decides."""
    for name in ("apiVersion", "kind"):
        if isinstance(patched.get(name), str):
            del patched[name]


def _names_former_version(patched: JSONObject, registered: RegisteredResource) -> bool:
    """Whether a patched object names another version of its kind, and can be read as the version in the URL.

    It cannot if it has a field that this version lacks, since that field would need a conversion.
    """
    named = patched.get("apiVersion")
    if named == registered.api_version or not registered.typed:
        return False
    if named not in FORMER_VERSIONS.get(registered.resource.kind, ()):
        return False
    unknown, _ = clean(meta.clone(patched), registered)
    return not unknown


def _unknown_operands(operations: Any) -> Iterator[str]:
    for position, operation in enumerate(operations if isinstance(operations, list) else ()):
        for name in operation if isinstance(operation, dict) else ():
            if name not in {"op", "path", "from", "value"}:
                yield f'unknown field "[{position}].{name}"'


def _patch_of(media_type: str, document: Any, registered: RegisteredResource) -> Patch:
    schema = registered.schema()
    if media_type == JSON_PATCH:
        return lambda live: json_patch.apply(typed.with_nulls(live, schema), [] if document is None else document)
    if not isinstance(document, dict):
        raise patch_errors.not_an_object(document)
    if media_type == STRATEGIC_PATCH:
        return lambda live: strategic_patch.apply(live, document, schema)
    check_nesting(document)
    return lambda live: merge_patch.apply(live, _without_nulls_in_lists(document))


def _without_nulls_in_lists(value: Any) -> Any:
    """Kubernetes' merge patch drops the null fields of a list's items, which RFC 7386 keeps."""
    count_step()
    if isinstance(value, dict):
        return {key: _without_nulls_in_lists(item) for key, item in value.items()}
    return jsonio.without_nulls(value)
