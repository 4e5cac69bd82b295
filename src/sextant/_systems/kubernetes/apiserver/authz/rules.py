"""RBAC policy rules: matching a request against a rule, and checking that one set of rules covers another."""

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from sextant._systems.kubernetes.apiserver.request.authorization import Attributes

ALL = "*"
# A rule is a product of lists; a hostile one would multiply into billions of single grants.
MAX_SINGLE_GRANTS = 100_000


@dataclass(frozen=True, slots=True)
class Rule:
    """An RBAC PolicyRule, with its lists converted to sets."""

    verbs: frozenset[str]
    groups: frozenset[str] = frozenset()
    resources: frozenset[str] = frozenset()
    names: frozenset[str] = frozenset()
    urls: frozenset[str] = frozenset()

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Rule:
        def values(key: str) -> frozenset[str]:
            return frozenset(document.get(key) or ())

        return cls(
            values("verbs"),
            values("apiGroups"),
            values("resources"),
            values("resourceNames"),
            values("nonResourceURLs"),
        )

    def allows(self, attributes: Attributes) -> bool:
        if not (ALL in self.verbs or attributes.verb in self.verbs):
            return False
        if not attributes.is_resource:
            return any(url_matches(url, attributes.path) for url in self.urls)
        return (
            (ALL in self.groups or attributes.group in self.groups)
            and _has_resource(self.resources, attributes.resource, attributes.subresource)
            and (not self.names or attributes.name in self.names)
        )

    def covers(self, grant: Grant) -> bool:
        if not (ALL in self.verbs or grant.verb in self.verbs):
            return False
        if grant.url:
            return any(url_matches(url, grant.url) for url in self.urls)
        resource, _, subresource = grant.resource.partition("/")
        return (
            (ALL in self.groups or grant.group in self.groups)
            and _has_resource(self.resources, resource, subresource)
            and (not self.names or grant.name in self.names)
        )

    def grants(self) -> Iterator[Grant]:
        """Expand the rule into single permissions, one per combination of verb and resource (and name) or URL."""
        for verb, url in itertools.product(sorted(self.verbs), sorted(self.urls)):
            yield Grant(verb, url=url)
        names = sorted(self.names) or [""]
        for group, resource, verb, name in itertools.product(
            sorted(self.groups), sorted(self.resources), sorted(self.verbs), names
        ):
            yield Grant(verb, group, resource, name)

    def grant_count(self) -> int:
        resources = len(self.groups) * len(self.resources) * max(len(self.names), 1)
        return len(self.verbs) * (len(self.urls) + resources)


@dataclass(frozen=True, slots=True)
class Grant:
    """A single RBAC permission: one verb on one resource (optionally one named object) or on one non-resource URL."""

    verb: str
    group: str = ""
    resource: str = ""
    name: str = ""
    url: str = ""


def url_matches(pattern: str, path: str) -> bool:
    """Whether a nonResourceURLs pattern matches ``path``. Only a trailing ``*`` is a wildcard."""
    if pattern in {ALL, path}:
        return True
    return pattern.endswith(ALL) and path.startswith(pattern.rstrip(ALL))


def _has_resource(resources: frozenset[str], resource: str, subresource: str) -> bool:
    if ALL in resources:
        return True
    if not subresource:
        return resource in resources
    return f"{resource}/{subresource}" in resources or f"*/{subresource}" in resources


def parse(documents: Iterable[Mapping[str, Any]] | None) -> tuple[Rule, ...]:
    return tuple(Rule.of(document) for document in documents or ())


def uncovered(owned: Sequence[Rule], wanted: Iterable[Rule]) -> list[Grant]:
    """Return the grants of ``wanted`` that no rule of ``owned`` covers.

    Raises:
        ValueError: the rules expand into too many grants to check.

    """
    missing: list[Grant] = []
    budget = MAX_SINGLE_GRANTS
    for rule in wanted:
        if rule in owned or any(_contains(owner, rule) for owner in owned):
            continue
        budget -= rule.grant_count()
        if budget < 0:
            raise ValueError(f"the rules amount to more than {MAX_SINGLE_GRANTS} single permissions")
        missing.extend(grant for grant in rule.grants() if not any(owner.covers(grant) for owner in owned))
    return missing


def _contains(owner: Rule, rule: Rule) -> bool:
    """Fast path of the RBAC coverage check. True means that ``owner`` covers all of ``rule``; False is inconclusive."""
    return (
        (ALL in owner.verbs or rule.verbs <= owner.verbs)
        and (ALL in owner.groups or rule.groups <= owner.groups)
        and (ALL in owner.resources or rule.resources <= owner.resources)
        and (not owner.names or (bool(rule.names) and rule.names <= owner.names))
        and (ALL in owner.urls or rule.urls <= owner.urls)
    )


def describe(grants: Iterable[Grant]) -> list[str]:
    """Format permissions like RBAC rules in upstream's errors: one line per resource or URL, with its verbs merged."""
    merged: dict[tuple[str, str, str, str], list[str]] = {}
    for grant in grants:
        merged.setdefault((grant.group, grant.resource, grant.name, grant.url), []).append(grant.verb)
    return [_describe(key, verbs) for key, verbs in merged.items()]


def _describe(key: tuple[str, str, str, str], verbs: Sequence[str]) -> str:
    group, resource, name, url = key
    listed = " ".join(f'"{verb}"' for verb in verbs)
    if url:
        return f'{{NonResourceURLs:["{url}"], Verbs:[{listed}]}}'
    names = f', ResourceNames:["{name}"]' if name else ""
    return f'{{APIGroups:["{group}"], Resources:["{resource}"]{names}, Verbs:[{listed}]}}'
