"""Checks the passwords of Ingresses with basic authentication, as the gateway's external authorization service.

The hashes never leave the control plane. A call must name the UID of the password Secret, which only an authorized
gateway finds in its routes, so that other pods cannot try passwords here. An approval names the version
of the passwords. The gateway remembers it while its route has that version, and so outlasts a restart.
"""

import hmac
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.wire.grpc.calls import UnaryCall
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.http.basic_auth import parse_basic_header
from sextant._shared.wire.http.htpasswd import is_right
from sextant._shared.wire.http.passwords import PasswordVerifier, QueueFullError
from sextant._shared.wire.proto.codec import Schema
from sextant._systems.mesh.model.ingress_access import password_file, passwords_version
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.push_context import World

CHECK: Final = "/envoy.service.auth.v3.Authorization/Check"
SCHEMA: Final = Schema("""
Pair: 1 key string, 2 value string
HttpRequest: 3 headers *Pair
Request: 2 http HttpRequest
AttributeContext: 4 request Request, 10 context_extensions *Pair
CheckRequest: 1 attributes AttributeContext
Status: 1 code int32
HeaderValueOption: 1 header Pair
DeniedHttpResponse: 1 status Status, 2 headers *HeaderValueOption, 3 body string
Value: 3 string_value string
Field: 1 key string, 2 value Value
Struct: 1 fields *Field
CheckResponse: 1 status Status, 2 denied_response DeniedHttpResponse, 4 dynamic_metadata Struct
""")
_MAX_HEADER_CHARACTERS: Final = 2048


class BasicAuthService:
    """Envoy's ``Authorization`` service for the routes of Ingresses. On any error, Envoy answers 503."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._verifier = PasswordVerifier(_matches)

    async def check(self, message: bytes, _call: UnaryCall) -> bytes:
        try:
            attributes = SCHEMA["CheckRequest"].decode(message).get("attributes", {})
        except ValueError as error:
            raise GrpcError(Status.INVALID_ARGUMENT, f"not a CheckRequest: {error}") from error
        context = _map(attributes, "context_extensions")
        ingress = self._world.peek("Ingress", context.get("namespace", ""), context.get("ingress", ""))
        auth = annotations_of(self._world, ingress).basic_auth if ingress else None
        passwords = password_file(self._world, ingress.namespace, auth) if ingress and auth else None
        uid = context.get("secret_uid", "")
        if not (ingress and auth and passwords and hmac.compare_digest(uid.encode(), passwords.uid.encode())):
            raise GrpcError(Status.PERMISSION_DENIED, "no Ingress has this password Secret")
        header = _map(attributes.get("request", {}).get("http", {}), "headers").get("authorization", "")
        version = passwords_version(self._world, ingress.namespace, auth)
        credentials = _credentials(header)
        try:
            is_approved = credentials and await self._verifier.verify(passwords.hashes, *credentials, queue=ingress.key)
        except QueueFullError:  # waiting calls would use up the streams that the gateway has for all Ingresses
            return _denial(429, "Too Many Requests", "retry-after", "1")
        if is_approved:
            approval = {"fields": [{"key": "approved_passwords", "value": {"string_value": version}}]}
            return SCHEMA["CheckResponse"].encode({"status": {"code": Status.OK}, "dynamic_metadata": approval})
        realm = auth.realm.replace("\\", "\\\\").replace('"', '\\"')
        return _denial(401, "Authorization Required", "www-authenticate", f'Basic realm="{realm}"')


def _denial(code: int, reason: str, header: str, value: str) -> bytes:
    headers = [{"header": {"key": header, "value": value}}]
    denial = {"status": {"code": code}, "headers": headers, "body": f"{code} {reason}\n"}
    return SCHEMA["CheckResponse"].encode({"status": {"code": Status.UNAUTHENTICATED}, "denied_response": denial})


def _matches(password: bytes, hashed: str) -> bool:
    return is_right(password.decode(errors="surrogateescape"), hashed)


def _map(message: JSONMapping, field: str) -> dict[str, str]:
    return {pair.get("key", ""): pair.get("value", "") for pair in message.get(field, ())}


def _credentials(header: str) -> tuple[str, bytes] | None:
    """Return the user and the password of an ``Authorization`` header; None if it has none that could be right."""
    try:
        user, password = parse_basic_header(header)
    except ValueError:
        return None
    return (user.decode(errors="replace"), password) if len(header) <= _MAX_HEADER_CHARACTERS else None
