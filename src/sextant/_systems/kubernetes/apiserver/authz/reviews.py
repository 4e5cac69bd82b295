"""The review resources: SelfSubjectReview, the access reviews, SelfSubjectRulesReview and TokenReview."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.gvk import GroupKind, GroupResource
from sextant._shared.kube.apimachinery.status import StatusError, bad_request, invalid, method_not_supported
from sextant._shared.kube.kinds.strategies.reviews import check_access_review
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.authn.tokens import TokenAuthenticator
from sextant._systems.kubernetes.apiserver.authz.index import RoleIndex
from sextant._systems.kubernetes.apiserver.authz.rules import Rule
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Authorizer
from sextant._systems.kubernetes.apiserver.request.body import read_typed
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import object_reply
from sextant._systems.kubernetes.apiserver.request.routes import Routes
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

AUTHENTICATION = "authentication.k8s.io"
AUTHORIZATION = "authorization.k8s.io"


class ReviewHandlers:
    """Handlers of the review resources. Reviews are never stored."""

    def __init__(
        self, authorizer: Authorizer, index: RoleIndex, tokens: TokenAuthenticator, audiences: tuple[str, ...]
    ) -> None:
        self._authorizer = authorizer
        self._index = index
        self._tokens = tokens
        self._audiences = audiences

    def install(self, routes: Routes) -> None:
        routes.resources |= {
            (AUTHENTICATION, "tokenreviews"): self.token,
            (AUTHENTICATION, "selfsubjectreviews"): self.self_subject,
            (AUTHORIZATION, "subjectaccessreviews"): self.subject_access,
            (AUTHORIZATION, "localsubjectaccessreviews"): self.local_subject_access,
            (AUTHORIZATION, "selfsubjectaccessreviews"): self.self_subject_access,
            (AUTHORIZATION, "selfsubjectrulesreviews"): self.self_subject_rules,
        }
        routes.namespaced.add((AUTHORIZATION, "localsubjectaccessreviews"))

    async def token(self, context: RequestContext) -> Reply:
        review = await _read(context, AUTHENTICATION, "TokenReview")
        spec = review.get("spec") or {}
        token, audiences = str(spec.get("token") or ""), tuple(spec.get("audiences") or ())
        if not token:
            raise bad_request("token is required for TokenReview in authentication")
        # What the token itself says is only told to its holder: the reply repeats the question without it.
        review["status"] = await self._review_token(token, audiences)
        return object_reply(context, review, 201)

    async def _review_token(self, token: str, audiences: tuple[str, ...]) -> JSONObject:
        try:
            answer = await self._tokens.authenticate_token(token, audiences)
        except StatusError:
            return {"user": {}, "error": "invalid bearer token"}
        if answer is None:
            return {"user": {}}
        return {
            "authenticated": True,
            "user": user_document(answer.user),
            "audiences": list(answer.audiences or audiences or self._audiences),
        }

    async def self_subject(self, context: RequestContext) -> Reply:
        review = await _read(context, AUTHENTICATION, "SelfSubjectReview")
        review["status"] = {"userInfo": user_document(context.user)}
        return object_reply(context, review, 201)

    async def subject_access(self, context: RequestContext) -> Reply:
        review = await _read(context, AUTHORIZATION, "SubjectAccessReview")
        return await self._answer(context, review, _subject(review))

    async def local_subject_access(self, context: RequestContext) -> Reply:
        review = await _read(context, AUTHORIZATION, "LocalSubjectAccessReview")
        return await self._answer(context, review, _subject(review))

    async def self_subject_access(self, context: RequestContext) -> Reply:
        review = await _read(context, AUTHORIZATION, "SelfSubjectAccessReview")
        return await self._answer(context, review, context.user)

    async def _answer(self, context: RequestContext, review: JSONObject, user: UserInfo) -> Reply:
        decision = await self._authorizer.authorize(attributes_of(review.get("spec") or {}, user))
        status: JSONObject = {"allowed": decision.allowed}
        review["status"] = status | ({"reason": decision.reason} if decision.reason else {})
        return object_reply(context, review, 201)

    async def self_subject_rules(self, context: RequestContext) -> Reply:
        review = await _read(context, AUTHORIZATION, "SelfSubjectRulesReview")
        namespace = str((review.get("spec") or {}).get("namespace") or "")
        if not namespace:
            raise bad_request("no namespace on request")
        rules = [granted.rule for granted in self._index.rules_for(context.user, namespace)]
        if "system:masters" in context.user.groups:
            rules.insert(0, Rule(_EVERY, _EVERY, _EVERY))
            rules.insert(1, Rule(_EVERY, urls=_EVERY))
        review["status"] = rules_status(rules)
        return object_reply(context, review, 201)


_EVERY = frozenset({"*"})
# What a client sends in these fields of the metadata is discarded, as in any object that it creates.
_SYSTEM_FIELDS = ("uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink")


async def _read(context: RequestContext, group: str, kind: str) -> JSONObject:
    if context.info.verb != "create":
        raise method_not_supported(GroupResource(group, context.info.resource), context.info.verb)
    review = await read_typed(context, f"{group}/v1", kind)
    for name in _SYSTEM_FIELDS:
        review["metadata"].pop(name, None)
    if kind.endswith("AccessReview") and (errors := list(check_access_review(review, context.info.namespace))):
        raise invalid(GroupKind(group, kind), "", errors)
    if context.info.namespace:
        review["metadata"]["namespace"] = context.info.namespace
    return review


def user_document(user: UserInfo) -> JSONObject:
    document: JSONObject = {"username": user.name}
    if user.uid:
        document["uid"] = user.uid
    if user.groups:
        document["groups"] = list(user.groups)
    if user.extra:
        document["extra"] = {key: list(values) for key, values in user.extra.items()}
    return document


def _subject(review: JSONObject) -> UserInfo:
    spec = review.get("spec") or {}
    user, groups = str(spec.get("user") or ""), tuple(spec.get("groups") or ())
    extra: Mapping[str, Sequence[str]] = spec.get("extra") or {}
    return UserInfo(user, str(spec.get("uid") or ""), groups, {key: tuple(values) for key, values in extra.items()})


def attributes_of(spec: Mapping[str, Any], user: UserInfo) -> Attributes:
    """Return the authorization attributes of an access review.

    Raises:
        StatusError: 400, not exactly one of resourceAttributes and nonResourceAttributes is set.

    """
    resource, path = spec.get("resourceAttributes"), spec.get("nonResourceAttributes")
    if (resource is None) == (path is None):
        raise bad_request("exactly one of nonResourceAttributes or resourceAttributes must be specified")
    if path is not None:
        return Attributes(user, path.get("verb", ""), path=path.get("path", ""), is_resource=False)
    assert resource is not None
    return Attributes(
        user,
        resource.get("verb", ""),
        resource.get("group", ""),
        resource.get("version", ""),
        resource.get("resource", ""),
        resource.get("subresource", ""),
        resource.get("namespace", ""),
        resource.get("name", ""),
    )


def rules_status(rules: Iterable[Rule]) -> JSONObject:
    resource_rules: list[JSONObject] = []
    path_rules: list[JSONObject] = []
    for rule in dict.fromkeys(rules):
        if rule.urls:
            path_rules.append({"verbs": sorted(rule.verbs), "nonResourceURLs": sorted(rule.urls)})
        if rule.resources:
            document: JSONObject = {
                "verbs": sorted(rule.verbs),
                "apiGroups": sorted(rule.groups),
                "resources": sorted(rule.resources),
            }
            resource_rules.append(document | ({"resourceNames": sorted(rule.names)} if rule.names else {}))
    return {"resourceRules": resource_rules, "nonResourceRules": path_rules, "incomplete": False}
