"""In-memory index of roles and bindings by subject, updated from watch events."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import NOTHING, Selector, SelectorError, selector_from_label_selector
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import user_name
from sextant._systems.kubernetes.apiserver.authz.rules import Rule, parse
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

GROUP = "rbac.authorization.k8s.io"
CLUSTER_ROLES = "clusterroles"
CLUSTER_ROLE_BINDINGS = "clusterrolebindings"
ROLES = "roles"
ROLE_BINDINGS = "rolebindings"


class BindingKey(NamedTuple):
    """Identifies a binding. The namespace is "" for a ClusterRoleBinding."""

    namespace: str
    name: str


@dataclass(frozen=True, slots=True)
class Binding:
    key: BindingKey
    role_kind: str
    role_name: str
    subjects: tuple[tuple[str, str], ...]

    @classmethod
    def of(cls, obj: JSONObject) -> Binding:
        namespace = meta.namespace(obj)
        reference = obj.get("roleRef") or {}
        subjects = (_subject(item, namespace) for item in obj.get("subjects") or ())
        return cls(
            BindingKey(namespace, meta.name(obj)),
            reference.get("kind", ""),
            reference.get("name", ""),
            tuple(subject for subject in subjects if subject is not None),
        )

    def describe(self, subject: tuple[str, str]) -> str:
        kind = "RoleBinding" if self.key.namespace else "ClusterRoleBinding"
        name = f"{self.key.name}/{self.key.namespace}" if self.key.namespace else self.key.name
        return f'{kind} "{name}" of {self.role_kind} "{self.role_name}" to {subject[0]} "{subject[1]}"'


@dataclass(frozen=True, slots=True)
class _ClusterRole:
    rules: tuple[Rule, ...]
    documents: tuple[JSONObject, ...]
    labels: dict[str, str]
    selectors: tuple[Selector, ...]


class GrantedRule(NamedTuple):
    """A rule that applies to a user, and the binding that grants it."""

    rule: Rule
    binding: Binding
    subject: tuple[str, str]


class RoleIndex:
    """Resolves the RBAC rules that apply to a user in a namespace."""

    def __init__(self) -> None:
        self._roles: dict[tuple[str, str], tuple[Rule, ...]] = {}
        self._cluster_roles: dict[str, _ClusterRole] = {}
        self._bindings: dict[BindingKey, Binding] = {}
        self._by_subject: dict[tuple[str, str], dict[BindingKey, Binding]] = {}
        self._aggregated: dict[str, tuple[Rule, ...]] = {}

    def observe_role(self, event: WatchEvent) -> None:
        key = (meta.namespace(event.object), meta.name(event.object))
        if event.type == "DELETED":
            self._roles.pop(key, None)
        else:
            self._roles[key] = parse(event.object.get("rules"))

    def observe_cluster_role(self, event: WatchEvent) -> None:
        self._aggregated.clear()
        name = meta.name(event.object)
        if event.type == "DELETED":
            self._cluster_roles.pop(name, None)
        else:
            self._cluster_roles[name] = _cluster_role(event.object)

    def observe_binding(self, event: WatchEvent) -> None:
        binding = Binding.of(event.object)
        self._forget(binding.key)
        if event.type != "DELETED":
            self._bindings[binding.key] = binding
            for subject in binding.subjects:
                self._by_subject.setdefault(subject, {})[binding.key] = binding

    def role_rules(self, kind: str, namespace: str, name: str) -> tuple[Rule, ...] | None:
        """Return the rules of a Role or ClusterRole, including aggregated ones, or None if the role does not exist."""
        if kind == "Role":
            return self._roles.get((namespace, name))
        role = self._cluster_roles.get(name)
        if role is None or not role.selectors:
            return None if role is None else role.rules
        if name not in self._aggregated:
            merged = dict.fromkeys(role.rules)
            for other in self._selected(name, role):
                merged.update(dict.fromkeys(other.rules))
            self._aggregated[name] = tuple(merged)
        return self._aggregated[name]

    def aggregated_documents(self, name: str) -> list[JSONObject] | None:
        """Return the ``rules`` of an aggregated ClusterRole, ordered by source role name.

        Returns None if the role has no aggregationRule.
        """
        role = self._cluster_roles.get(name)
        if role is None or not role.selectors:
            return None
        documents: list[JSONObject] = []
        for other in self._selected(name, role):
            documents.extend(document for document in other.documents if document not in documents)
        return documents

    def aggregating(self) -> list[str]:
        return [name for name, role in self._cluster_roles.items() if role.selectors]

    def rules_for(self, user: UserInfo, namespace: str) -> Iterator[GrantedRule]:
        """Yield the rules that apply to ``user`` in ``namespace`` ("" for cluster scope), cluster-wide ones first."""
        subjects = [("User", user.name), *(("Group", group) for group in user.groups)]
        for in_namespace in (False, True) if namespace else (False,):
            for subject in subjects:
                for binding in self._by_subject.get(subject, {}).values():
                    if binding.key.namespace == (namespace if in_namespace else ""):
                        rules = self.role_rules(binding.role_kind, binding.key.namespace, binding.role_name) or ()
                        for rule in rules:
                            yield GrantedRule(rule, binding, subject)

    def missing_roles(self, user: UserInfo, namespace: str) -> list[str]:
        """Return the roles that the user is bound to but that do not exist, to explain a denial."""
        subjects = [("User", user.name), *(("Group", group) for group in user.groups)]
        missing: list[str] = []
        for subject in subjects:
            for binding in self._by_subject.get(subject, {}).values():
                if binding.key.namespace not in {"", namespace}:
                    continue
                if self.role_rules(binding.role_kind, binding.key.namespace, binding.role_name) is None:
                    missing.append(f'{binding.role_kind.lower()}.{GROUP} "{binding.role_name}" not found')
        return list(dict.fromkeys(missing))

    def _selected(self, name: str, role: _ClusterRole) -> list[_ClusterRole]:
        return [
            other
            for other_name, other in sorted(self._cluster_roles.items())
            if other_name != name and any(selector.matches(other.labels) for selector in role.selectors)
        ]

    def _forget(self, key: BindingKey) -> None:
        former = self._bindings.pop(key, None)
        for subject in former.subjects if former else ():
            bindings = self._by_subject.get(subject)
            if bindings is not None:
                bindings.pop(key, None)
                if not bindings:
                    del self._by_subject[subject]


def _subject(item: JSONObject, namespace: str) -> tuple[str, str] | None:
    kind, name = item.get("kind"), str(item.get("name", ""))
    if kind == "ServiceAccount":
        # Without a namespace a service account of a RoleBinding is one of the binding's own namespace.
        return "User", user_name(item.get("namespace") or namespace, name)
    return (str(kind), name) if kind in {"User", "Group"} else None


def _cluster_role(obj: JSONObject) -> _ClusterRole:
    aggregation = (obj.get("aggregationRule") or {}).get("clusterRoleSelectors") or ()
    selectors: list[Selector] = []
    for selector in aggregation:
        try:
            selectors.append(selector_from_label_selector(selector))
        except SelectorError:
            selectors.append(NOTHING)
    documents = tuple(obj.get("rules") or ())
    return _ClusterRole(parse(documents), documents, meta.labels(obj), tuple(selectors))
