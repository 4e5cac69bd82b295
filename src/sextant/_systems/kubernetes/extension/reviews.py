"""Delegated authentication and authorization, through TokenReview and SubjectAccessReview."""

from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.reviews import ReviewClient
from sextant._systems.kubernetes.apiserver.authn.tokens import TokenResult
from sextant._systems.kubernetes.apiserver.authz.rbac import MASTERS
from sextant._systems.kubernetes.apiserver.authz.reviews import user_document
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Decision
from sextant._systems.kubernetes.apiserver.request.user import UserInfo


class DelegatedReviews:
    """A TokenAuthenticator and Authorizer that delegates to the API server. Results are cached for ten seconds."""

    def __init__(self, client: RestClient) -> None:
        self._reviews = ReviewClient(client)

    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenResult | None:
        answer = await self._reviews.token({"token": token, "audiences": list(audiences)})
        if answer.get("authenticated") is not True:
            return None
        user = answer["user"]
        extra = {key: tuple(values) for key, values in (user.get("extra") or {}).items()}
        info = UserInfo(user["username"], user.get("uid", ""), tuple(user.get("groups") or ()), extra)
        return TokenResult(info, tuple(answer.get("audiences") or ()))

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
        answer = await self._reviews.access(spec)
        return Decision(answer.get("allowed") is True, answer.get("reason", ""))
