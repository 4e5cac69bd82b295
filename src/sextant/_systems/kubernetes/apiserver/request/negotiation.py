"""Content negotiation: the Accept header, JSON, YAML or protobuf, pretty-printing and compression."""

from dataclasses import dataclass, field
from functools import lru_cache

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, encode_envelope
from sextant._shared.kube.apimachinery.steps import count_step
from sextant._shared.wire.http.messages import Headers, Response
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.request import gzipping
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.path import is_true

JSON, YAML = "application/json", "application/yaml"
PROTOBUF = MEDIA_TYPE
OFFERED = (JSON, YAML, PROTOBUF)
_META_VERSIONS = frozenset({"v1", "v1beta1"})
_PARTIAL = frozenset({"PartialObjectMetadata", "PartialObjectMetadataList"})
_TRANSFORMS = frozenset({"Table", *_PARTIAL})
GZIP_THRESHOLD_BYTES = 128 * 1024
# Programs at whose other end somebody reads: they get indented JSON unasked.
_PEOPLE = ("curl/", "Wget/", "Mozilla/")


@dataclass(frozen=True, slots=True)
class MediaRange:
    """One clause of an Accept header."""

    type: str
    parameters: dict[str, str] = field(default_factory=dict)
    quality: float = 1.0


@dataclass(frozen=True, slots=True)
class ResponseFormat:
    """The negotiated response format.

    ``transform`` is "", "Table", "PartialObjectMetadata" or "PartialObjectMetadataList".
    """

    media_type: str = JSON
    transform: str = ""
    version: str = ""

    @property
    def content_type(self) -> str:
        if not self.transform:
            return self.media_type
        return f"{self.media_type};as={self.transform};g=meta.k8s.io;v={self.version}"


def parse_accept(header: str) -> list[MediaRange]:
    """The clauses of an Accept header, best first; clauses of equal quality keep their order."""
    clauses = [_media_range(clause) for clause in header.split(",") if clause.strip()]
    return sorted(clauses, key=lambda clause: -clause.quality)


@lru_cache(maxsize=64)
def negotiate(header: str, *, transforms: bool = False, protobuf: bool = True) -> ResponseFormat:
    """Negotiate the response format.

    ``transforms`` allows tables and partial metadata; ``protobuf`` allows protobuf for the whole document. Among
    formats of equal quality the client's first wins.

    Raises:
        StatusError: 406, no acceptable format is available.

    """
    clauses = parse_accept(header)
    if not clauses:
        return ResponseFormat()
    for clause in clauses:
        if clause.quality > 0 and (accepted := _offer(clause, transforms=transforms, protobuf=protobuf)):
            return accepted
    raise status.not_acceptable(accepted=OFFERED if protobuf else OFFERED[:-1])


def form_of(ctx: RequestContext, registered: RegisteredResource) -> ResponseFormat:
    """Negotiate the response format for the objects of a resource.

    Raises:
        StatusError: 406.

    """
    return negotiate(ctx.request.headers.get("accept"), transforms=True, protobuf=registered.typed)


def object_reply(ctx: RequestContext, obj: JSONObject, code: int = 200) -> Response:
    """Reply with a document in the negotiated format."""
    accepted = negotiate(ctx.request.headers.get("accept"))
    return document_reply(ctx, obj, accepted, code)


def document_reply(ctx: RequestContext, obj: JSONObject, accepted: ResponseFormat, code: int = 200) -> Response:
    """Respond with a document in an already negotiated format."""
    if accepted.media_type == PROTOBUF:
        return Response(code, [("content-type", accepted.content_type)], encode_envelope(obj))
    if accepted.media_type == YAML:
        text = yamlio.dump(obj, checkpoint=count_step)
        return Response(code, [("content-type", accepted.content_type)], text.encode())
    option = orjson.OPT_INDENT_2 if wants_pretty(ctx) else None
    return Response(code, [("content-type", accepted.content_type)], orjson.dumps(obj, option=option) + b"\n")


def status_reply(ctx: RequestContext, error: status.StatusError) -> Response:
    """Build the Status response for an error.

    It is JSON if the client accepts no supported media type, or if a Status from a webhook does not fit protobuf.
    """
    try:
        reply = object_reply(ctx, error.status, error.code)
    except status.StatusError, AttributeError, KeyError, TypeError, ValueError:
        reply = document_reply(ctx, error.status, ResponseFormat(), error.code)
    if error.retry_after_seconds:
        reply.headers.append(("retry-after", str(error.retry_after_seconds)))
    return reply


def wants_pretty(ctx: RequestContext) -> bool:
    asked = ctx.query.get("pretty")
    if asked is not None:
        return is_true(asked[0]) or asked[0] == ""
    return ctx.request.headers.get("user-agent").startswith(_PEOPLE)


def compress(reply: Response, headers: Headers) -> None:
    """Compress a large body in place where the client accepts gzip."""
    body = reply.body
    if not isinstance(body, bytes) or len(body) < GZIP_THRESHOLD_BYTES or not _accepts_gzip(headers):
        return
    if not _is_encoded(reply):
        reply.body = gzipping.compress(body)
        _mark_as_gzip(reply)


def _is_encoded(reply: Response) -> bool:
    return any(name.lower() == "content-encoding" for name, _ in reply.headers)


def _mark_as_gzip(reply: Response) -> None:
    kept = [(name, value) for name, value in reply.headers if name.lower() != "content-length"]
    reply.headers = [*kept, ("content-encoding", "gzip"), ("vary", "accept-encoding")]


def _accepts_gzip(headers: Headers) -> bool:
    clauses = parse_accept(",".join(headers.get_all("accept-encoding")))
    return any(clause.type in {"gzip", "*"} and clause.quality > 0 for clause in clauses)


def _media_range(clause: str) -> MediaRange:
    type_, *rest = (part.strip() for part in clause.split(";"))
    parameters: dict[str, str] = {}
    for part in rest:
        name, _, value = part.partition("=")
        parameters[name.strip().lower()] = value.strip().strip('"')
    return MediaRange(type_.lower(), parameters, _quality(parameters.pop("q", "1")))


def _quality(text: str) -> float:
    try:
        return min(max(float(text), 0.0), 1.0)
    except ValueError:
        return 1.0


def _offer(clause: MediaRange, *, transforms: bool, protobuf: bool) -> ResponseFormat | None:
    offered = next((name for name in OFFERED if _covers(clause.type, name)), None)
    if offered is None:
        return None
    transform = clause.parameters.get("as", "")
    if offered == PROTOBUF and not (transform in _PARTIAL or (protobuf and not transform)):
        return None
    if not transform:
        return ResponseFormat(offered)
    version = clause.parameters.get("v", "")
    known = transform in _TRANSFORMS and clause.parameters.get("g") == "meta.k8s.io" and version in _META_VERSIONS
    return ResponseFormat(offered, transform, version) if known and transforms else None


def _covers(wanted: str, offered: str) -> bool:
    return wanted in {offered, "*/*", f"{offered.partition('/')[0]}/*"}
