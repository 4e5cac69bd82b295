"""Authentication and authorization that the cluster decides, asked with TokenReview and SubjectAccessReview."""

import hashlib

import orjson

from sextant.apiserver.authn.tokens import TokenAnswer
from sextant.apiserver.authz.rbac import MASTERS
from sextant.apiserver.authz.reviews import AUTHENTICATION, AUTHORIZATION, user_document
from sextant.apiserver.request.authorization import Attributes, Decision
from sextant.apiserver.request.user import UserInfo
from sextant.client.rest import RestClient
from sextant.foundation.jsonio import JSONObject

_ANSWERS_KEPT = 4096
_ANSWER_SECONDS = 10.0


class DelegatedReviews:
    """A TokenAuthenticator and an Authorizer. An answer counts for ten seconds."""

    def __init__(self, client: RestClient) -> None:
        self._client = client
        self._clock = client.clock
        self._answers: dict[bytes, tuple[float, JSONObject]] = {}

    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenAnswer | None:
        answer = await self._ask(AUTHENTICATION, "TokenReview", {"token": token, "audiences": list(audiences)})
        if answer.get("authenticated") is not True:
            return None
        user = answer["user"]
        extra = {key: tuple(values) for key, values in (user.get("extra") or {}).items()}
        info = UserInfo(user["username"], user.get("uid", ""), tuple(user.get("groups") or ()), extra)
        return TokenAnswer(info, tuple(answer.get("audiences") or ()))

    async def authorize(self, attributes: Attributes) -> Decision:
        if MASTERS in attributes.user.groups:
            return Decision(allowed=True)
        spec = user_document(attributes.user)
        spec["user"] = spec.pop("username")
        if attributes.is_resource:
            names = ("verb", "group", "version", "resource", "subresource", "namespace", "name")
            spec["resourceAttributes"] = {name: getattr(attributes, name) for name in names}
        else:
            spec["nonResourceAttributes"] = {"verb": attributes.verb, "path": attributes.path}
        answer = await self._ask(AUTHORIZATION, "SubjectAccessReview", spec)
        return Decision(answer.get("allowed") is True, answer.get("reason", ""))

    async def _ask(self, group: str, kind: str, spec: JSONObject) -> JSONObject:
        key, now = hashlib.sha256(orjson.dumps(spec)).digest(), self._clock.monotonic()
        known = self._answers.get(key)
        if known is None or known[0] <= now:
            review = await self._client.call("POST", f"/apis/{group}/v1/{kind.lower()}s", body={"spec": spec})
            if len(self._answers) >= _ANSWERS_KEPT:
                del self._answers[next(iter(self._answers))]
            known = self._answers[key] = (now + _ANSWER_SECONDS, review.get("status") or {})
        return known[1]
