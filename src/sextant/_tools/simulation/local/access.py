"""A local program's access to the API server: a listener of its own, which remembers the rights that it lacked."""

import re

import orjson

from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, ProtobufError, decode_envelope
from sextant._shared.wire.http.messages import Handler, Headers, Reply, Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.jws import TokenError, unverified_claims
from sextant._shared.wire.limits import Limits
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.request.path import resolve

_MISSING_RIGHT = re.compile(
    r'User "[^"]*" cannot .*|user "[^"]*" .* is attempting to grant .*|cannot set (blockOwnerDeletion|an ownerRef) .*',
    re.DOTALL,
)
_MAX_BODY_BYTES = 16 << 20


class ApiAccess:
    """Passes requests to ``upstream``, which authenticates and authorizes them."""

    def __init__(self, upstream: Handler, tls: ServerTLS) -> None:
        self.upstream = upstream
        self.server = HttpServer(self.handle, [TCPListener("127.0.0.1", 0, tls)], Limits(drain_seconds=0.1), guard=None)
        self._denials: dict[tuple[str, ...], dict[bytes | None, str]] = {}
        """By caller and action, then by the content that was refused; None stands for any content."""

    @property
    def port(self) -> int:
        return int(self.server.addresses[0][1])

    def missing_rights(self) -> list[str]:
        """Return the refusals of the requests that did not succeed later, as they do once a binding has arrived."""
        return sorted({text for denials in self._denials.values() for text in denials.values()})

    async def handle(self, request: Request) -> Reply:
        caller = _caller(request)
        reply = await self.upstream(request)
        if isinstance(reply, Response) and reply.status == 403:
            if found := _MISSING_RIGHT.search(_message(reply)):
                content = None if found[0].startswith("User ") else await _authorized_content(request)
                self._denials.setdefault(caller + _action(request), {})[content] = " ".join(found[0].split())
        elif self._denials and getattr(reply, "status", 200) in {200, 201, 202, 404, 409}:
            denials = self._denials.get(caller + _action(request), {})
            denials.pop(None, None)
            if denials:
                denials.pop(await _authorized_content(request), None)
        return reply


def _caller(request: Request) -> tuple[str, str]:
    """Return the account of a request and whom it impersonates. One program may run under several accounts."""
    token = request.headers.get("authorization").partition(" ")[2]
    try:
        account = str(unverified_claims(token).get("sub"))
    except TokenError:  # it is not a service account's
        account = token
    return account, request.headers.get("impersonate-user")


def _action(request: Request) -> tuple[str, str]:
    return resolve(request.method, request.path, request.query()).verb, request.path


async def _authorized_content(request: Request) -> bytes:
    """Return what a write and its retry have in common: the object's name, its owners, and the rights it grants."""
    body = await request.body(_MAX_BODY_BYTES)
    is_protobuf = request.headers.get("content-type").startswith(MEDIA_TYPE)
    try:
        obj = decode_envelope(body) if is_protobuf else orjson.loads(body)
    except ValueError, ProtobufError:  # YAML or CBOR
        return body
    if not isinstance(obj, dict) or not isinstance(metadata := obj.get("metadata"), dict):  # a patch
        return body
    parts = [metadata.get("name"), metadata.get("ownerReferences"), obj.get("rules"), obj.get("roleRef")]
    return orjson.dumps(parts, option=orjson.OPT_SORT_KEYS)


def _message(reply: Response) -> str:
    if not isinstance(reply.body, bytes):
        return ""
    is_protobuf = Headers(reply.headers).get("content-type").startswith(MEDIA_TYPE)
    try:
        status = decode_envelope(reply.body) if is_protobuf else orjson.loads(reply.body)
    except ValueError, ProtobufError:  # another encoding, or the answer of a proxied server
        return reply.body.decode(errors="replace")
    return str(status.get("message", "")) if isinstance(status, dict) else ""
