"""Service-account tokens: signed JWTs that are valid only while their bound objects exist."""

import secrets
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.wire import jws
from sextant._systems.kubernetes.apiserver.authn.tokens import TokenResult, refused
from sextant._systems.kubernetes.apiserver.objects.lookup import ObjectLookup
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

ISSUER = "https://kubernetes.default.svc.cluster.local"
USER_PREFIX = "system:serviceaccount:"
ALL_GROUP = "system:serviceaccounts"
CREDENTIAL_ID = "authentication.kubernetes.io/credential-id"
# What is being deleted stays good this long, so that a pod can finish its work (upstream's figure).
DELETION_LEEWAY_SECONDS = 60
NOT_BEFORE_LEEWAY_SECONDS = 10
_VERIFIED_TOKENS_KEPT = 1024
_BOUND_RESOURCES = {"pod": "pods", "secret": "secrets", "node": "nodes"}


def user_name(namespace: str, name: str) -> str:
    return f"{USER_PREFIX}{namespace}:{name}"


def split_user_name(user: str) -> tuple[str, str] | None:
    """Split a service account's user name into namespace and name. Returns None for other users."""
    parts = user.removeprefix(USER_PREFIX).split(":")
    if not user.startswith(USER_PREFIX) or len(parts) != 2 or not all(parts):
        return None
    return parts[0], parts[1]


def groups_of(namespace: str) -> tuple[str, ...]:
    return (ALL_GROUP, f"{ALL_GROUP}:{namespace}")


@dataclass(frozen=True, slots=True)
class BoundObjectReference:
    """A reference to the object that a service-account token is bound to. The token is valid only while it exists."""

    name: str
    uid: str

    def claim(self) -> JSONObject:
        return {"name": self.name, "uid": self.uid}


@dataclass(frozen=True, slots=True)
class TokenSpec:
    """The parameters of a service-account token to issue."""

    namespace: str
    account: BoundObjectReference
    audiences: tuple[str, ...]
    lifetime_seconds: int
    pod: BoundObjectReference | None = None
    secret: BoundObjectReference | None = None
    node: BoundObjectReference | None = None


class TokenIssuer:
    """Signs tokens with the cluster's service-account key."""

    def __init__(self, key: jws.PrivateKey, clock: Clock, issuer: str = ISSUER) -> None:
        self._key = key
        self._clock = clock
        self.issuer = issuer

    def issue(self, order: TokenSpec) -> str:
        now = int(self._clock.now())
        private: JSONObject = {"namespace": order.namespace, "serviceaccount": order.account.claim()}
        for field in ("pod", "secret", "node"):
            reference: BoundObjectReference | None = getattr(order, field)
            if reference is not None:
                private[field] = reference.claim()
        claims = {
            "aud": list(order.audiences),
            "exp": now + order.lifetime_seconds,
            "iat": now,
            "iss": self.issuer,
            "jti": str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)),
            "kubernetes.io": private,
            "nbf": now,
            "sub": user_name(order.namespace, order.account.name),
        }
        return jws.sign(claims, self._key)


class ServiceAccountTokens:
    """Authenticates the service-account tokens of one issuer."""

    def __init__(
        self,
        keys: Sequence[jws.PublicKey],
        objects: ObjectLookup,
        clock: Clock,
        issuer: str = ISSUER,
        audiences: tuple[str, ...] = (),
    ) -> None:
        self._keys = {jws.key_id(key): key for key in keys}
        self._objects = objects
        self._clock = clock
        self._issuer = issuer
        self.audiences = audiences or (issuer,)
        # A signature that held once holds always; times and bound objects are looked at on each use.
        self._verified: dict[str, dict[str, Any]] = {}

    def key_set(self) -> JSONObject:
        return jws.key_set(self._keys)

    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenResult | None:
        try:
            if jws.unverified_claims(token).get("iss") != self._issuer:
                return None
        except jws.TokenError:
            return None
        claims = self._verify(token)
        matching = _matching_audiences(claims, audiences or self.audiences)
        if not matching or not self._is_in_time(claims):
            raise refused()
        return TokenResult(await self._user(claims), matching)

    def _verify(self, token: str) -> dict[str, Any]:
        claims = self._verified.get(token)
        if claims is None:
            try:
                claims = jws.verify(token, self._keys)
            except jws.TokenError as error:
                raise refused() from error
            if len(self._verified) >= _VERIFIED_TOKENS_KEPT:
                self._verified.pop(next(iter(self._verified)))
            self._verified[token] = claims
        return claims

    def _is_in_time(self, claims: Mapping[str, Any]) -> bool:
        now = self._clock.now()
        expires, not_before = claims.get("exp"), claims.get("nbf", 0)
        if not isinstance(expires, int) or not isinstance(not_before, int):
            return False
        return not_before - NOT_BEFORE_LEEWAY_SECONDS <= now < expires

    async def _user(self, claims: Mapping[str, Any]) -> UserInfo:
        private = claims.get("kubernetes.io")
        account = private.get("serviceaccount") if isinstance(private, dict) else None
        if not isinstance(private, dict) or not isinstance(account, dict):
            raise refused()
        namespace, name = str(private.get("namespace", "")), str(account.get("name", ""))
        if claims.get("sub") != user_name(namespace, name):
            raise refused()
        uid = str(account.get("uid", ""))
        await self._require("serviceaccounts", namespace, name, uid)
        return UserInfo(
            user_name(namespace, name), uid, groups_of(namespace), await self._extra(claims, private, namespace)
        )

    async def _extra(
        self, claims: Mapping[str, Any], private: Mapping[str, Any], namespace: str
    ) -> dict[str, tuple[str, ...]]:
        extra: dict[str, tuple[str, ...]] = {}
        for field, plural in _BOUND_RESOURCES.items():
            bound = private.get(field)
            if not isinstance(bound, dict):
                continue
            name, uid = str(bound.get("name", "")), str(bound.get("uid", ""))
            # The node of a pod-bound token is information; only a token bound to the node alone dies with it.
            if field != "node" or "pod" not in private:
                await self._require(plural, "" if field == "node" else namespace, name, uid)
            if field != "secret":
                extra[f"authentication.kubernetes.io/{field}-name"] = (name,)
                extra[f"authentication.kubernetes.io/{field}-uid"] = (uid,)
        if claims.get("jti"):
            extra[CREDENTIAL_ID] = (f"JTI={claims['jti']}",)
        return extra

    async def _require(self, plural: str, namespace: str, name: str, uid: str) -> None:
        obj = await self._objects.find("", plural, namespace, name)
        if obj is None or meta.uid(obj) != uid or self._is_long_deleted(obj):
            raise refused()

    def _is_long_deleted(self, obj: JSONObject) -> bool:
        deleted = meta.deletion_timestamp(obj)
        return deleted is not None and meta.parse_rfc3339(deleted) + DELETION_LEEWAY_SECONDS < self._clock.now()


def _matching_audiences(claims: Mapping[str, Any], wanted: tuple[str, ...]) -> tuple[str, ...]:
    meant = claims.get("aud") or []
    listed = [meant] if isinstance(meant, str) else meant
    return tuple(audience for audience in wanted if audience in listed)
