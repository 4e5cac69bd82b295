"""Server-side apply.

The applied document is merged and owned as it was written, with its nulls, empty lists and spellings of quantities.
Only the result is decoded. So a null resets a scalar, and ``0.1`` conflicts with another manager's ``100m``.
"""

from collections.abc import Callable, Mapping
from functools import partial
from itertools import product
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import managedfields, meta, status
from sextant._shared.kube.apimachinery.schema import Schema
from sextant._shared.kube.apimachinery.spellings import with_integers
from sextant._shared.kube.apimachinery.typed import TypedError, equal
from sextant._shared.kube.kinds.kinds import catalog
from sextant._systems.kubernetes.apiserver.handlers import patch_errors
from sextant._systems.kubernetes.apiserver.handlers.options import HandlerDependencies
from sextant._systems.kubernetes.apiserver.objects.contract import Transform
from sextant._systems.kubernetes.apiserver.objects.conversions import with_versions
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.apiserver.request.body import (
    apply_field_validation,
    clean,
    clean_merged,
    expect_kind,
    fill_defaults,
    parse_in_slices,
)
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.path import is_true


async def applying(
    ctx: RequestContext, registered: RegisteredResource, schema: Schema, environment: HandlerDependencies, body: bytes
) -> Transform:
    """Return the function that applies the document in ``body`` to the live object, or to none."""
    document, duplicates = await _parse(ctx, body)
    if await ctx.slicer.run(meta.is_nested_deeper, document):
        raise status.bad_request(f"exceeded max depth of {meta.DEEPEST}")
    applied = _of_kind(await ctx.slicer.run(with_integers, document), registered)
    complaints = [f'duplicate field "{path}"' for path in duplicates]
    if not environment.strict_apply and ctx.param("fieldValidation") != "Strict":
        decoded = copy(applied)
        unknown, _ = await ctx.slicer.run(clean, decoded, registered)
        if unknown:
            applied = decoded
            complaints += [f'unknown field "{path}"' for path in unknown]
    apply_field_validation(ctx, complaints)
    rules = registered.store.rules

    async def transform(old: JSONObject | None) -> JSONObject:
        if old is None:
            await environment.require_create(ctx)
        apply = partial(
            managedfields.apply,
            old,
            applied,
            manager=ctx.param("fieldManager"),
            api_version=registered.api_version,
            schema=schema,
            force=is_true(ctx.param("force")),
            now=meta.rfc3339(ctx.clock.now()),
            subresource=ctx.info.subresource,
            reset_fields=rules.reset_fields(ctx.info.subresource),
            zero_object=rules.zero_object(),
            leaves_null=environment.apply_leaves_null,
            is_obsolete=partial(_is_obsolete, registered) if registered.typed else None,
        )
        new = await with_versions(rules.conversions, apply, ctx.slicer)
        if old is None:
            _require_no_uid(ctx, registered, applied)
        elif registered.other_schemas:
            _check_managers_versions(old, new, ctx.param("fieldManager"), registered.other_schemas)
        is_canonical = registered.typed and not ctx.info.subresource  # the store has given ``old`` its defaults
        if old is None or not is_canonical or not _differs_only_in_owners(new, old):
            await ctx.slicer.run(_decode, new, applied, registered)
        return new

    return transform


async def _parse(ctx: RequestContext, body: bytes) -> tuple[Any, list[str]]:
    """Parse the body as YAML. Most clients send JSON, for which there is a much faster parser."""
    if body.lstrip()[:1] == b"{":
        with status.suppress_status(400):
            return await parse_in_slices(ctx, body, "application/json")
    return await parse_in_slices(ctx, body, "application/yaml")


def _differs_only_in_owners(new: JSONObject, old: JSONObject) -> bool:
    owners = {"managedFields": meta.metadata(new).get("managedFields")}
    return equal(new, old | {"metadata": old["metadata"] | owners})


def _is_obsolete(registered: RegisteredResource, api_version: str) -> bool:
    conversions = registered.store.rules.conversions
    if conversions and api_version in conversions.schemas:
        return False
    group, _, version = api_version.rpartition("/")
    return api_version != registered.api_version and not catalog().by_gvk(group, version, registered.resource.kind)


def _of_kind(document: Any, registered: RegisteredResource) -> JSONObject:
    api_version, kind = registered.api_version, registered.resource.kind
    if isinstance(document, dict) and document.get("apiVersion") == f"/{api_version}" == "/v1":
        document["apiVersion"] = api_version  # the core group's name is empty
    if isinstance(document, dict) and (document.get("apiVersion"), document.get("kind")) != (api_version, kind):
        raise status.bad_request(f"invalid object type: {_kind_text(document)}")
    applied = expect_kind(document, api_version, kind, default=False)
    applied["metadata"] = meta.metadata(applied)
    return applied


def _kind_text(document: JSONObject) -> str:
    group, _, version = str(document.get("apiVersion") or "").rpartition("/")
    return f"{group}/{version}, Kind={document.get('kind') or ''}"


def _decode(new: JSONObject, applied: JSONObject, registered: RegisteredResource) -> None:
    owners = new["metadata"].pop("managedFields", None)  # the server's own work needs no decoding
    errors = clean_merged(new, registered)
    if errors:
        step = f"failed to convert new object ({managedfields.describe(applied)}) to proper version"
        cause = f"unable to convert unstructured object to {_kind_text(applied)}"
        raise status.failure(500, "", f"{step}: {cause}: {patch_errors.conversion_text(errors[0])}")
    fill_defaults(new, registered, keep_nulls=True)
    if owners:
        new["metadata"]["managedFields"] = owners


def _require_no_uid(ctx: RequestContext, registered: RegisteredResource, wanted: JSONObject) -> None:
    """Reject an apply that would create an object but specifies a uid: that object was deleted."""
    if uid := wanted["metadata"].get("uid"):
        text = f"uid mismatch: the provided object specified uid {uid}, and no existing object was found"
        raise status.conflict(registered.store.rules.group_resource, ctx.info.name, text)


def _check_managers_versions(
    old: JSONObject, new: JSONObject, manager: str, schemas: Mapping[str, Callable[[], Schema]]
) -> None:
    """Refuse an apply if a manager's entry names another API version, which lacks one of the object's fields.

    Upstream compares the objects in each manager's version, and converts them without pruning.
    """
    entries = old["metadata"].get("managedFields") or []
    versions = sorted(schemas.keys() & {entry.get("apiVersion") for entry in entries})
    own = [one.get("apiVersion") for one in entries if (one.get("manager"), one.get("operation")) == (manager, "Apply")]
    for obj, version in product((old, new), versions):
        if unknown := schemas[version]().unknown_fields(obj):
            step = "" if obj is old else _converting_step(version, own)
            raise status.failure(500, "", f"{step}{_undeclared(unknown)}")


def _converting_step(version: str, last_applied: list[str]) -> str:
    """Return how upstream names the step that first converts the merged object to ``version``."""
    if not last_applied:
        return "failed to convert new object: "
    if version in last_applied:
        return "failed to prune fields: failed to convert merged object to last applied version: "
    return (
        f"failed to prune fields: failed add back owned items: failed to convert merged object at version {version}: "
    )


def _undeclared(paths: list[str]) -> TypedError:
    return TypedError([f".{path}: field not declared in schema" for path in paths])
