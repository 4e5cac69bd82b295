"""The RBAC authorizer and privilege escalation prevention."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.status import StatusError, forbidden, not_found
from sextant._systems.kubernetes.apiserver.authz.index import GROUP, RoleIndex
from sextant._systems.kubernetes.apiserver.authz.rules import Rule, describe, parse, uncovered
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Authorizer, Decision
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

MASTERS = "system:masters"


class RBACAuthorizer:
    """Allows requests that an RBAC rule allows; has no opinion on others."""

    def __init__(self, index: RoleIndex) -> None:
        self._index = index

    async def authorize(self, attributes: Attributes) -> Decision:
        if MASTERS in attributes.user.groups:
            return Decision(allowed=True)
        namespace = attributes.namespace if attributes.is_resource else ""
        for granted in self._index.rules_for(attributes.user, namespace):
            if granted.rule.allows(attributes):
                return Decision(allowed=True, reason=f"RBAC: allowed by {granted.binding.describe(granted.subject)}")
        missing = self._index.missing_roles(attributes.user, namespace)
        return Decision(allowed=False, reason=f"RBAC: {_aggregate(missing)}" if missing else "")


class UnionAuthorizer:
    """A union of authorizers; the first that allows decides. system:masters is always allowed."""

    def __init__(self, authorizers: Sequence[Authorizer]) -> None:
        self._authorizers = tuple(authorizers)

    async def authorize(self, attributes: Attributes) -> Decision:
        if MASTERS in attributes.user.groups:
            return Decision(allowed=True)
        reasons: list[str] = []
        for authorizer in self._authorizers:
            decision = await authorizer.authorize(attributes)
            if decision.allowed:
                return decision
            if decision.reason:
                name = type(authorizer).__name__.removesuffix("Authorizer").lower()
                reasons.append(f"{name}: {decision.reason}")
        return Decision(allowed=False, reason=", ".join(reasons))


class EscalationGuard:
    """Rejects roles and bindings that grant permissions the requesting user does not have."""

    def __init__(self, index: RoleIndex, authorizer: Authorizer) -> None:
        self._index = index
        self._authorizer = authorizer

    async def check(self, user: UserInfo, plural: str, new: JSONObject, old: JSONObject | None) -> None:
        """Check that a write of a role or binding grants no permission that ``user`` lacks.

        ``plural`` names the RBAC resource, such as "clusterroles". ``old`` is None on create.

        Raises:
            StatusError: 403, the user lacks a granted permission and the escalate or bind verb; 404, the bound role
              does not exist.

        """
        if MASTERS in user.groups:
            return
        metadata = new.get("metadata") or {}
        namespace, name = str(metadata.get("namespace") or ""), str(metadata.get("name") or "")
        if plural in {"roles", "clusterroles"}:
            await self._check_role(user, plural, namespace, name, new, old)
        elif plural in {"rolebindings", "clusterrolebindings"}:
            await self._check_binding(user, plural, namespace, name, new, old)

    async def _check_role(
        self, user: UserInfo, plural: str, namespace: str, name: str, new: JSONObject, old: JSONObject | None
    ) -> None:
        # Labels count: by them a role is aggregated into others, whose holders then get its rules.
        unchanged = (
            old is not None
            and all(old.get(key) == new.get(key) for key in ("rules", "aggregationRule"))
            and meta.labels(old) == meta.labels(new)
        )
        if unchanged or await self._may(user, "escalate", plural, namespace, name):
            return
        if new.get("aggregationRule") and (old or {}).get("aggregationRule") != new.get("aggregationRule"):
            # The rules come from roles nobody can foresee: only who has everything may aggregate.
            self._require(user, plural, namespace, name, _EVERYTHING)
        self._require(user, plural, namespace, name, parse(new.get("rules")))

    async def _check_binding(
        self, user: UserInfo, plural: str, namespace: str, name: str, new: JSONObject, old: JSONObject | None
    ) -> None:
        if old is not None and _without_metadata(old) == _without_metadata(new):
            return
        reference: Mapping[str, Any] = new.get("roleRef") or {}
        kind, role = str(reference.get("kind", "")), str(reference.get("name", ""))
        role_plural = "clusterroles" if kind == "ClusterRole" else "roles"
        if await self._may(user, "bind", role_plural, namespace, role):
            return
        rules = self._index.role_rules(kind, namespace, role)
        if rules is None:
            raise not_found(GroupResource(GROUP, role_plural), role)
        self._require(user, plural, namespace, name, rules)

    async def _may(self, user: UserInfo, verb: str, plural: str, namespace: str, name: str) -> bool:
        asked = Attributes(user, verb, GROUP, "v1", plural, namespace=namespace, name=name)
        return (await self._authorizer.authorize(asked)).allowed

    def _require(self, user: UserInfo, plural: str, namespace: str, name: str, rules: Iterable[Rule]) -> None:
        owned = list(dict.fromkeys(granted.rule for granted in self._index.rules_for(user, namespace)))
        try:
            missing = uncovered(owned, rules)
        except ValueError as error:
            raise forbidden(GroupResource(GROUP, plural), name, str(error)) from error
        if missing:
            raise self._refusal(user, plural, name, describe(missing))

    def _refusal(self, user: UserInfo, plural: str, name: str, missing: Sequence[str]) -> StatusError:
        groups = " ".join(f'"{group}"' for group in user.groups)
        text = (
            f'user "{user.name}" (groups=[{groups}]) is attempting to grant RBAC permissions not currently held:\n'
            + "\n".join(missing)
        )
        return forbidden(GroupResource(GROUP, plural), name, text)


_ALL = frozenset({"*"})
_EVERYTHING = (Rule(_ALL, _ALL, _ALL), Rule(_ALL, urls=_ALL))


def _without_metadata(obj: JSONObject) -> JSONObject:
    return {key: value for key, value in obj.items() if key != "metadata"}


def _aggregate(texts: Sequence[str]) -> str:
    return texts[0] if len(texts) == 1 else f"[{', '.join(texts)}]"
