"""The authenticator chain. It tries the client certificate, then the bearer token, then anonymous access."""

import hashlib
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache

from sextant._shared.wire.http.messages import Request
from sextant._shared.wire.identity import TLSIdentity
from sextant._shared.wire.jws import TokenError, decode_segment
from sextant._systems.kubernetes.apiserver.authn.certificate_expiry import observe_expiry
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import CREDENTIAL_ID
from sextant._systems.kubernetes.apiserver.authn.tokens import TokenAuthenticator, TokenResult, refused
from sextant._systems.kubernetes.apiserver.request.user import ANONYMOUS, UserInfo

AUTHENTICATED = "system:authenticated"
UNAUTHENTICATED = "system:unauthenticated"
# Browsers cannot set Authorization on a WebSocket: the token travels as one of the offered subprotocols.
_WEBSOCKET_TOKEN_PREFIX = "base64url.bearer.authorization.k8s.io."  # noqa: S105 - a protocol's name


def with_authenticated_group(user: UserInfo) -> UserInfo:
    if AUTHENTICATED in user.groups or UNAUTHENTICATED in user.groups:
        return user
    return replace(user, groups=(*user.groups, AUTHENTICATED))


class TokenChain:
    """A union of token authenticators; the first that recognizes the token decides."""

    def __init__(self, authenticators: Sequence[TokenAuthenticator]) -> None:
        self._authenticators = tuple(authenticators)

    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenResult | None:
        for authenticator in self._authenticators:
            answer = await authenticator.authenticate_token(token, audiences)
            if answer is not None:
                return replace(answer, user=with_authenticated_group(answer.user))
        return None


class AudienceAgnosticTokens:
    """Restricts audience-less tokens to the API server's own audiences, so a third party's TokenReview rejects them."""

    def __init__(self, tokens: TokenAuthenticator, audiences: tuple[str, ...]) -> None:
        self._tokens = tokens
        self._audiences = audiences

    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenResult | None:
        shared = tuple(audience for audience in audiences or self._audiences if audience in self._audiences)
        return await self._tokens.authenticate_token(token, shared) if shared else None


class RequestAuthenticator:
    """Authenticates a request. An invalid token is rejected even if anonymous requests are allowed."""

    def __init__(
        self, tokens: TokenAuthenticator, *, allow_anonymous: bool = True, anonymous_paths: Sequence[str] = ()
    ) -> None:
        self._tokens = tokens
        self._anonymous_paths = anonymous_paths
        self._allow_anonymous = allow_anonymous

    async def authenticate(self, request: Request) -> UserInfo | None:
        user = certificate_user(request)
        if user is not None:
            return user
        token = bearer_token(request)
        if token:
            answer = await self._tokens.authenticate_token(token, ())
            if answer is None:
                raise refused()
            return answer.user
        if not self._allow_anonymous or (self._anonymous_paths and request.path not in self._anonymous_paths):
            raise refused()
        return ANONYMOUS


def certificate_user(request: Request) -> UserInfo | None:
    """Authenticate a request by its verified client certificate; return None if it has none.

    The common name is the user name, and the organizations are the groups.
    """
    identity = request.peer.identity
    if identity is None or not identity.common_name:
        return None
    if identity.der:
        observe_expiry(identity.der)
    return _user_of(identity)


@lru_cache(maxsize=256)
def _user_of(identity: TLSIdentity) -> UserInfo:
    extra = {CREDENTIAL_ID: (f"X509SHA256={hashlib.sha256(identity.der).hexdigest()}",)} if identity.der else {}
    return with_authenticated_group(UserInfo(identity.common_name, groups=identity.organizations, extra=extra))


def bearer_token(request: Request) -> str:
    """Return the bearer token from the Authorization header or the WebSocket handshake, or "" if there is none."""
    scheme, _, token = request.headers.get("authorization").strip().partition(" ")
    if scheme.lower() == "bearer" and token.strip():
        return token.strip()
    return _websocket_token(request) if request.is_websocket else ""


def _websocket_token(request: Request) -> str:
    for protocol in request.websocket_protocols:
        if protocol.startswith(_WEBSOCKET_TOKEN_PREFIX):
            try:
                return decode_segment(protocol.removeprefix(_WEBSOCKET_TOKEN_PREFIX)).decode()
            except TokenError, UnicodeDecodeError:
                return protocol
    return ""
