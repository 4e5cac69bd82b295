"""API requests as the proxy sees them, whether they are in JSON, YAML or protobuf."""

import gzip
from dataclasses import dataclass

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, ProtobufError, decode_envelope
from sextant._shared.wire.http.messages import Headers, Reply, Request, Response
from sextant._systems.kubernetes.apiserver.request.path import RequestInfo, resolve

_MAX_BODY_BYTES = 3 * 1024 * 1024
_WRITE_VERBS = frozenset({"create", "update", "patch", "delete", "deletecollection"})
_BOOKKEEPING_GROUPS = frozenset(
    {"events.k8s.io", "coordination.k8s.io", "authentication.k8s.io", "authorization.k8s.io"}
)
_BOOKKEEPING_RESOURCES = frozenset({"events", "kopfpeerings.kopf.dev", "clusterkopfpeerings.kopf.dev"})
_CONNECTIONS = frozenset({"exec", "attach", "portforward", "proxy"})


@dataclass(frozen=True, slots=True)
class Call:
    """A parsed request. ``metadata`` is that of the object in its body, if any."""

    request: Request
    info: RequestInfo
    metadata: JSONObject

    @classmethod
    async def read(cls, request: Request) -> Call:
        info = resolve(request.method, request.path, request.query())
        has_object = info.verb in _WRITE_VERBS and info.subresource not in _CONNECTIONS
        metadata = _member(await request.body(_MAX_BODY_BYTES), request.headers, "metadata") if has_object else {}
        return cls(request, info, metadata)

    @property
    def is_bookkeeping(self) -> bool:
        """Whether it concerns events, leader election or access reviews, which are not part of the state."""
        return self.info.group in _BOOKKEEPING_GROUPS or self.info.group_resource in _BOOKKEEPING_RESOURCES

    @property
    def is_write(self) -> bool:
        is_stored = self.info.is_resource and self.info.subresource not in _CONNECTIONS and not self.parameter("dryRun")
        return self.info.verb in _WRITE_VERBS and is_stored and not self.is_bookkeeping

    @property
    def resource(self) -> str:
        return f"{self.info.group_resource}/{self.info.subresource}".rstrip("/")

    @property
    def name(self) -> str:
        """The object's namespace and name. A name that the server will generate ends in an asterisk."""
        name = self.info.name or self.metadata.get("name") or f"{self.metadata.get('generateName', '')}*"
        is_namespaced = self.info.namespace and self.info.group_resource != "namespaces"
        return f"{self.info.namespace}/{name}" if is_namespaced else str(name)

    @property
    def is_streaming_list(self) -> bool:
        return self.parameter("sendInitialEvents") == "true"

    async def describe(self) -> str:
        """Return the request line and its preconditions. The body is left out, since it may hold secrets."""
        request, guards = self.request, self.metadata
        line = f"{request.method} {request.path}?{request.raw_query}".rstrip("?")
        if self.info.verb == "delete":
            guards = _member(await request.body(_MAX_BODY_BYTES), request.headers, "preconditions")
        if named := [name for name in ("uid", "resourceVersion") if guards.get(name) and self.info.verb != "create"]:
            return f"{line} (precondition: {', '.join(named)})"
        return f"{line} (no precondition)" if self.info.verb in {"delete", "update"} else line

    def parameter(self, name: str) -> str:
        return self.request.query().get(name, [""])[0]


def is_success(reply: Reply) -> bool:
    return isinstance(reply, Response) and reply.status < 300


def resource_version(reply: Reply) -> int | None:
    """Return the resourceVersion of the object in a reply, or None if it has none."""
    version = _reply_member(reply, "metadata").get("resourceVersion")
    return int(version) if version else None


def written_uid(reply: Reply) -> str:
    """Return the UID of the object in a reply, or of the one whose deletion it confirms."""
    return str(_reply_member(reply, "metadata").get("uid") or _reply_member(reply, "details").get("uid", ""))


def _reply_member(reply: Reply, name: str) -> JSONObject:
    if not isinstance(reply, Response) or not isinstance(reply.body, bytes):
        return {}
    headers = Headers(reply.headers)
    body = gzip.decompress(reply.body) if headers.get("content-encoding") == "gzip" else reply.body
    return _member(body, headers, name)


def _member(body: bytes, headers: Headers, name: str) -> JSONObject:
    media_type = headers.get("content-type")
    document: object
    try:
        if media_type.startswith(MEDIA_TYPE):
            document = decode_envelope(body)
        else:
            document = yamlio.load(body) if "yaml" in media_type else orjson.loads(body)
    except ValueError, ProtobufError, yamlio.YAMLError:
        return {}  # the API server answers a malformed body
    member = document.get(name) if isinstance(document, dict) else None
    return member if isinstance(member, dict) else {}
