"""Decoding of request bodies into documents of the expected kind, with Kubernetes' errors and warnings."""

from collections.abc import Iterator
from contextlib import suppress
from functools import cache, partial
from typing import Any

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint, run_in_slices
from sextant._shared.foundation.formats import jsonio, yamlio
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, status
from sextant._shared.kube.apimachinery.gvk import GroupKind, format_api_version, parse_api_version
from sextant._shared.kube.apimachinery.managedfields import track_update
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, ProtobufError, decode_envelope
from sextant._shared.kube.apimachinery.protobuf.fields import message_of
from sextant._shared.kube.apimachinery.schema import DecodeError, NestingError, Schema, compile_schema
from sextant._shared.kube.apimachinery.spellings import with_integers
from sextant._shared.kube.apimachinery.steps import count_step
from sextant._shared.kube.kinds import schemas, zerovalues
from sextant._shared.wire.http.messages import BodyTooLargeError
from sextant._systems.kubernetes.apiserver.objects import empty_fields
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.objects.slicer import LARGE_YAML_BYTES
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import negotiate

MAX_BODY_BYTES = 3 * 1024 * 1024
JSON_TYPES = ("application/json",)
YAML_TYPES = ("application/yaml",)
PROTOBUF_TYPES = (MEDIA_TYPE,)
ACCEPTED_TYPES = (*JSON_TYPES, *YAML_TYPES, *PROTOBUF_TYPES)
# A body may have more unknown fields than anybody reads.
MAX_COMPLAINTS = 100
_SHOWN_BYTES = 30
_DIRECTIVES = ("Ignore", "Warn", "Strict", "")
# The only kind of which a request body may have another version than its URL.
_OLDER_EVICTION = ("policy/v1beta1", "Eviction")
_VERSION_KIND = (
    'struct { APIVersion string "json:\\"apiVersion,omitempty\\""; Kind string "json:\\"kind,omitempty\\"" }'
)


async def read_body(ctx: RequestContext, limit: int = MAX_BODY_BYTES) -> bytes:
    """The request's body.

    Raises:
        StatusError: 413, it is larger than ``limit``.

    """
    try:
        ctx.body = await ctx.request.body(limit)
    except BodyTooLargeError as exc:
        raise status.request_entity_too_large(f"limit is {limit}") from exc
    ctx.slicer.meet(ctx.body)
    return ctx.body


def content_type(ctx: RequestContext) -> str:
    """Return the body's media type without parameters. The default is "application/json"."""
    return ctx.request.headers.get("content-type").partition(";")[0].strip().lower() or JSON_TYPES[0]


def parse(body: bytes, media_type: str, accepted: tuple[str, ...] = ACCEPTED_TYPES) -> tuple[Any, list[str]]:
    """Parse a request body of type ``media_type``. Returns the document and the paths of its duplicate fields.

    Raises:
        StatusError: 415 for an unsupported media type, naming the ``accepted`` ones; 400 for a malformed body.

    """
    if media_type in JSON_TYPES:
        if not body.strip():
            raise status.bad_request("couldn't get version/kind; json parse error: unexpected end of JSON input")
        try:
            return jsonio.loads_strict(body, checkpoint=checkpoint)
        except jsonio.JSONError as exc:
            raise status.bad_request(f"couldn't get version/kind; json parse error: {exc}") from exc
    if media_type in YAML_TYPES:
        duplicates: list[str] = []
        try:
            return yamlio.load(body, duplicates, checkpoint=checkpoint), duplicates
        except yamlio.YAMLError as exc:
            raise status.bad_request(f"error converting YAML to JSON: {exc}") from exc
    if media_type in PROTOBUF_TYPES:
        try:
            return decode_envelope(body), []
        except ProtobufError as exc:
            raise status.bad_request(f"couldn't get version/kind; protobuf error: {exc}") from exc
    raise status.unsupported_media_type(accepted=accepted)


async def parse_in_slices(ctx: RequestContext, body: bytes, media_type: str) -> tuple[Any, list[str]]:
    """Like ``parse``, but other requests run while a large body is parsed. YAML is slow, so less of it is large."""
    if len(body) <= LARGE_YAML_BYTES or media_type not in YAML_TYPES:
        return await ctx.slicer.run(parse, body, media_type)
    ctx.body_as_json = b""
    document, duplicates = await run_in_slices(partial(parse, body, media_type), is_repeatable=True)
    with suppress(orjson.JSONEncodeError):  # it is nested too deeply for the audit log too
        ctx.body_as_json = orjson.dumps(document)
    ctx.slicer.meet(ctx.body_as_json)  # aliases may have enlarged it
    return document, duplicates


async def read_object(ctx: RequestContext, api_version: str, kind: str) -> JSONObject:
    """Decode the request body as a kind that is not stored, such as options, Scale or a review.

    Raises:
        StatusError: 400, 413 or 415.

    """
    document, _ = await parse_in_slices(ctx, await read_body(ctx), content_type(ctx))
    return expect_kind(document, api_version, kind, default=True)


async def read_typed(ctx: RequestContext, api_version: str, kind: str) -> JSONObject:
    """Decode the body as a built-in kind that is not stored, checking its types and applying field validation.

    Raises:
        StatusError: 400, 406, 413 or 415.

    """
    negotiate(ctx.request.headers.get("accept"))  # a request that will be refused must have no effect
    obj = await read_object(ctx, api_version, kind)
    prefix = f'{kind} in version "v1" cannot be handled as a {kind}: '
    try:
        unknown, errors = _schema_of(api_version, kind).decode(obj)
    except NestingError as exc:
        raise status.bad_request(str(exc)) from exc
    if errors:
        raise status.bad_request(prefix + errors[0].message)
    apply_field_validation(ctx, [f'unknown field "{path}"' for path in unknown], prefix)
    zerovalues.normalize(api_version, kind, obj)
    return obj


def record_manager(ctx: RequestContext, obj: JSONObject) -> None:
    """Give an object from `read_typed` the managedFields that admission sees upstream."""
    api_version = obj["apiVersion"]
    track_update(
        obj,
        None,
        manager=manager_of(ctx),
        api_version=api_version,
        schema=_schema_of(api_version, obj["kind"]),
        now=rfc3339(ctx.clock.now()),
        subresource=ctx.info.subresource,
    )


@cache
def _schema_of(api_version: str, kind: str) -> Schema:
    name = message_of(api_version, kind).replace("k8s.io.", "io.k8s.", 1)
    return compile_schema({"$ref": f"#/components/schemas/{name}"}, schemas.resolve)


async def read_resource(ctx: RequestContext, registered: RegisteredResource) -> JSONObject:
    """Decode the body as an object of a resource, prune unknown fields and apply field validation."""
    resource, body = registered.resource, await read_body(ctx)
    try:
        document, duplicates = await parse_in_slices(ctx, body, content_type(ctx))
        obj = expect_kind(document, resource.api_version, resource.kind, default=registered.typed)
    except status.StatusError as exc:
        if not str(exc).startswith("couldn't get version/kind"):
            raise
        text = f"the object provided is unrecognized (must be of type {resource.kind}): {exc} ({_beginning(body)})"
        raise status.bad_request(text) from exc
    complaints = [f'duplicate field "{path}"' for path in duplicates]
    prefix = f"{resource.kind} in version {quote(resource.version)} cannot be handled as a {resource.kind}: "
    if not registered.typed:
        obj = await ctx.slicer.run(with_integers, obj)
    if ctx.info.verb == "update":
        keep_reset_of_owners(obj, registered)
    unknown, errors = await ctx.slicer.run(clean, obj, registered)
    if errors:
        raise status.bad_request(prefix + errors[0].message)
    apply_field_validation(ctx, [*(f'unknown field "{path}"' for path in unknown), *complaints], prefix)
    return obj


def keep_reset_of_owners(obj: JSONObject, registered: RegisteredResource) -> None:
    """Respell ``managedFields: []``, which clears a built-in object's owners, so that it survives decoding.

    Upstream drops it from a custom resource, whose owners therefore stay.
    """
    if registered.typed and (obj.get("metadata") or {}).get("managedFields") == []:
        obj["metadata"]["managedFields"] = [{}]


def clean(obj: JSONObject, registered: RegisteredResource) -> tuple[list[str], list[DecodeError]]:
    """Prune a document in place; return the removed unknown fields and the type errors.

    Raises:
        StatusError: 400, it is nested too deeply.

    """
    schema = registered.schema()
    if schema is None:
        return [], []
    try:
        if registered.typed:
            return schema.decode(obj)
        return _clean_custom(obj, schema)
    except NestingError as exc:
        raise status.bad_request(str(exc)) from exc


def clean_merged(obj: JSONObject, registered: RegisteredResource) -> list[DecodeError]:
    """Prune the result of an apply or of a webhook's patch, in which a custom resource keeps its empty metadata."""
    empty = empty_fields.take(obj, registered.store.rules.zero_object())
    _, errors = clean(obj, registered)
    empty_fields.show(empty)
    return errors


def fill_defaults(obj: JSONObject, registered: RegisteredResource, *, keep_nulls: bool = False) -> None:
    """Apply defaults in place: those of a built-in kind, or those of a custom resource's schema.

    A null that has no default and is not allowed is dropped, or with ``keep_nulls`` left for validation to refuse.
    Upstream drops it while decoding, which the result of an apply or of a webhook's patch does not go through.
    """
    empty = empty_fields.take(obj, registered.store.rules.zero_object())
    registered.defaults(obj)
    empty_fields.show(empty)
    schema = None if registered.typed else registered.schema()
    if schema is None:
        return
    nulls = list(_null_fields(obj, schema)) if keep_nulls else []
    schema.default(obj)
    for holder, name in nulls:
        holder.setdefault(name, None)


def _null_fields(value: Any, schema: Schema) -> Iterator[tuple[JSONObject, str]]:
    """Yield each declared field that is null, as its object and name. Go types such as ObjectMeta take any null."""
    if isinstance(value, list) and schema.items is not None:
        for item in value:
            count_step()
            yield from _null_fields(item, schema.items)
    elif isinstance(value, dict) and not schema.type_name:
        for name, item in value.items():
            count_step()
            if item is None:
                yield value, name
            elif (child := schema.properties.get(name, schema.additional)) is not None:
                yield from _null_fields(item, child)


def _clean_custom(obj: JSONObject, schema: Schema) -> tuple[list[str], list[DecodeError]]:
    metadata = schema.properties.get("metadata")
    errors: list[DecodeError] = []
    unknown: list[str] = []
    if metadata is not None and metadata.properties:
        unknown, errors = metadata.decode(obj.get("metadata", {}))
    return [*(f"metadata.{path}" for path in unknown), *schema.prune(obj)], errors


def apply_field_validation(ctx: RequestContext, complaints: list[str], prefix: str = "") -> None:
    """Ignore, warn about or reject unknown and duplicate fields, as the ``fieldValidation`` parameter says.

    The default is Warn. ``complaints`` holds one message per such field; ``prefix`` starts the error message under
    Strict.

    Raises:
        StatusError: 400 under Strict, 422 for an unknown value of the parameter.

    """
    directive = ctx.param("fieldValidation")
    if directive not in _DIRECTIVES:
        error = field.not_supported("fieldValidation", directive, ["", "Ignore", "Strict", "Warn"])
        raise status.invalid(GroupKind("meta.k8s.io", "CreateOptions"), "", [error])
    if not complaints or directive == "Ignore":
        return
    if directive == "Strict":
        raise status.bad_request(f"{prefix}strict decoding error: {', '.join(complaints[:MAX_COMPLAINTS])}")
    for text in complaints[:MAX_COMPLAINTS]:
        ctx.warn(text)


def expect_kind(document: Any, api_version: str, kind: str, *, default: bool) -> JSONObject:
    """Check that a document has the expected apiVersion and kind. With ``default``, missing ones are accepted.

    Raises:
        StatusError: 400, they differ.

    """
    if document is None and default:
        document = {}
    if not isinstance(document, dict):
        word = {list: "array", str: "string", bool: "bool"}.get(type(document), "number")
        raise status.bad_request(
            f"couldn't get version/kind; json parse error: json: cannot unmarshal {word} into Go value of type "
            f"{_VERSION_KIND}"
        )
    own_version, own_kind = document.get("apiVersion"), document.get("kind")
    for name, value in (("apiVersion", own_version), ("kind", own_kind)):
        if value is not None and not isinstance(value, str):
            raise status.bad_request(f"couldn't get version/kind; json parse error: {name} must be a string")
    if not default and not own_kind:
        raise status.bad_request(f"Object 'Kind' is missing in '{_summary(document)}'")
    if not default and not own_version:
        raise status.bad_request(f"Object 'apiVersion' is missing in '{_summary(document)}'")
    group, version = parse_api_version(api_version)
    if own_version and own_version != api_version and not (default and _stands_for(own_version, api_version, kind)):
        raise status.bad_request(
            f"the API version in the data ({own_version}) does not match the expected API version "
            f"({format_api_version(group, version)})"
        )
    if own_kind and own_kind != kind:
        raise status.bad_request(
            f"{own_kind} in version {quote(version)} cannot be handled as a {kind}: converting "
            f"({own_version or api_version}."
            f"{own_kind}) to ({api_version}.{kind}): unknown conversion"
        )
    metadata = document.get("metadata")
    if metadata is not None and not isinstance(metadata, dict):
        raise status.bad_request(
            f"{kind} in version {quote(version)} cannot be handled as a {kind}: json: cannot unmarshal "
            f"{_go_word(metadata)} into Go struct field {kind}.metadata of type v1.ObjectMeta"
        )
    # In the order in which people expect to read it back.
    return {
        "apiVersion": api_version,
        "kind": kind,
        **{k: v for k, v in document.items() if k not in {"apiVersion", "kind"}},
    }


def _stands_for(spelled: str, api_version: str, kind: str) -> bool:
    """Whether kube-apiserver takes the apiVersion ``spelled`` for a built-in kind's. An empty part is the default."""
    group, version = parse_api_version(api_version)
    return spelled in {"/", f"{group}/", f"{group}/{version}"} or (spelled, kind) == _OLDER_EVICTION


def manager_of(ctx: RequestContext) -> str:
    """Return the field manager of a write: the ``fieldManager`` parameter, or else the User-Agent's program name."""
    named = ctx.param("fieldManager")
    if named:
        return named
    return ctx.request.headers.get("user-agent").partition("/")[0][:128] or "unknown"


def _beginning(body: bytes) -> str:
    """Return the first bytes of a body for an error message, verbatim if they look like JSON."""
    if not body:
        return "<empty>"
    start = body[:_SHOWN_BYTES]
    return (start.decode(errors="replace") if body[:1] == b"{" else start.hex()) + " ..." * (len(body) > _SHOWN_BYTES)


def _go_word(value: Any) -> str:
    return {str: "string", bool: "bool", list: "array"}.get(type(value), "number")


def _summary(document: JSONObject) -> str:
    return orjson.dumps(document)[:100].decode(errors="replace")
