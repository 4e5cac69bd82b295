"""Kyverno's policies that change an object during its admission. Verifying an image does: it adds the digest."""

from dataclasses import replace
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import PODS
from sextant._tools.plan.policies.kyverno.autogen import template_path
from sextant._tools.plan.policies.kyverno.filters import block_matches
from sextant._tools.plan.policies.kyverno.installation import CEL_GROUP, RULES_GROUP, Installation
from sextant._tools.plan.policies.matching import matches_constraints
from sextant._tools.plan.policies.model import Mutator, Request, all_hold, spec_of

_CEL_KINDS = ("MutatingPolicy", "NamespacedMutatingPolicy", "ImageValidatingPolicy", "NamespacedImageValidatingPolicy")


def mutators(installation: Installation) -> list[Mutator]:
    inventory = installation.inventory
    policies = [one for one in inventory.all(RULES_GROUP, "ClusterPolicy", "Policy") if _mutating_rules(one)]
    return [KyvernoMutator(policy, installation) for policy in [*policies, *inventory.all(CEL_GROUP, *_CEL_KINDS)]]


class KyvernoMutator(Mutator):
    """A Kyverno policy that may change an object during its admission.

    Autogen is taken to be on, so a mutation of pods also reaches their workloads.
    """

    def __init__(self, policy: JSONObject, installation: Installation) -> None:
        super().__init__(policy)
        self._installation = installation
        self._inventory = installation.inventory

    def matches(self, request: Request) -> bool:
        if meta.namespace(self.policy) not in ("", request.namespace):
            return False
        views = [request, replace(request, resource=PODS)] if template_path(request) else [request]
        return all_hold([partial(self._installation.sees, request), lambda: any(map(self._selects, views))])

    def _selects(self, request: Request) -> bool:
        if self.policy["kind"] in _CEL_KINDS:
            return matches_constraints(spec_of(self.policy).get("matchConstraints") or {}, request, self._inventory)
        return any(self._rule_selects(rule, request) for rule in _mutating_rules(self.policy))

    def _rule_selects(self, rule: JSONObject, request: Request) -> bool:
        return all_hold(
            [
                lambda: block_matches(rule["match"], request, self._inventory),
                lambda: not block_matches(rule.get("exclude"), request, self._inventory),
            ]
        )


def _mutating_rules(policy: JSONObject) -> list[JSONObject]:
    """Return the rules of a policy that mutate the admitted object itself.

    A rule with ``targets`` changes other objects, later. Malformed rules are reported by ``cluster_policies``.
    """
    found = []
    rules = spec_of(policy).get("rules")
    if isinstance(rules, list):
        for rule in rules:
            match rule:
                case {"mutate": {"targets": [_, *_]}}:
                    pass
                case dict() if rule.get("mutate") or rule.get("verifyImages"):
                    found.append(rule)
    return found
