"""Puts requests before the rules of both engines."""

import traceback
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.policies.gatekeeper.constraints import Gatekeeper
from sextant._tools.plan.policies.gatekeeper.gator import Gator
from sextant._tools.plan.policies.kyverno import cluster_policies, validating_policies
from sextant._tools.plan.policies.kyverno.cli import KyvernoCli
from sextant._tools.plan.policies.kyverno.installation import CEL_GROUP, RULES_GROUP, Installation
from sextant._tools.plan.policies.kyverno.mutators import mutators
from sextant._tools.plan.policies.model import DELETE, Inventory, Request, Rule, UndecidedError, malformed
from sextant._tools.plan.policies.programs import PendingError
from sextant._tools.plan.policies.shapes import has_malformed

_READING_ERRORS = (AttributeError, LookupError, TypeError, ValueError)
"""What reading a malformed policy raises. So can a defect of Sextant; ``shapes`` tells the two apart."""


class Mutation(NamedTuple):
    """The policies that may change a request's object, and the reason for no verdict that names them."""

    reason: str
    policies: tuple[JSONObject, ...]


class Objection(NamedTuple):
    """A refusal with the policy's message or, if it is not ``certain``, the reason why there is no verdict."""

    rule: Rule
    request: Request
    text: str
    certain: bool
    mutation: Mutation | None = None


class Judge:
    """The enforcing policies of one state of the cluster."""

    def __init__(self, inventory: Inventory) -> None:
        self._programs = kyverno_cli, gator = KyvernoCli(), Gator()
        kyverno = Installation(inventory)
        gatekeeper = Gatekeeper(inventory, gator)
        self.rules = [*cluster_policies.rules(kyverno, kyverno_cli), *validating_policies.rules(kyverno)]
        self.rules += gatekeeper.rules()
        self._mutators = [*mutators(kyverno), *gatekeeper.mutators()]
        self._has_unread_mutators = kyverno.has_unread_mutators() or gatekeeper.has_unread_mutators()
        self.evaluated_webhooks = {*kyverno.evaluated_webhooks(), *gatekeeper.evaluated_webhooks()}
        self._settings = [
            *inventory.all(RULES_GROUP, "PolicyException"),
            *inventory.all(CEL_GROUP, "PolicyException"),
            *inventory.all("config.gatekeeper.sh", "Config"),
            *inventory.all("expansion.gatekeeper.sh", "ExpansionTemplate"),
        ]
        """The objects that the evaluation of any policy may read."""

    async def objections(self, requests: Sequence[Request]) -> list[Objection]:
        """Return all verdicts but "allowed"."""
        found: list[Objection] = []
        mutations = {request: self._mutation_of(request) for request in requests}
        pending = [(rule, request) for rule in self.rules for request in requests]
        while pending := self._judge_each(pending, mutations, found):
            for program in self._programs:
                await program.run()
        return found

    def _mutation_of(self, request: Request) -> Mutation | None:
        """Return what may change the object. Both engines mutate before either validates."""
        if request.operation == DELETE:
            return None
        policies = []
        for mutator in self._mutators:
            try:
                if any(map(mutator.matches, request.lineage)):
                    policies.append(mutator.policy)
            except UndecidedError:
                policies.append(mutator.policy)
            except _READING_ERRORS as error:
                if self._is_own_defect(error, [mutator.policy]):
                    return Mutation(_own_defect(error, ObjectRef.of(mutator.policy)), (mutator.policy,))
                policies.append(mutator.policy)
        if policies:
            return Mutation(f"{ObjectRef.of(policies[0])} may change it first", tuple(policies))
        if self._has_unread_mutators:
            return Mutation("the mutating policies, which may change it first, could not be read", ())
        return None

    def _judge_each(
        self,
        pairs: Iterable[tuple[Rule, Request]],
        mutations: Mapping[Request, Mutation | None],
        found: list[Objection],
    ) -> list[tuple[Rule, Request]]:
        """Add the objections to ``found``, and return the pairs that wait for a program."""
        pending = []
        for rule, request in pairs:
            mutation = mutations[request]
            try:
                if (message := _refusal(rule, request, mutation)) is not None:
                    found.append(Objection(rule, request, message, certain=True))
            except PendingError:
                pending.append((rule, request))
            except UndecidedError as error:
                found.append(Objection(rule, request, str(error), certain=False, mutation=mutation))
            except _READING_ERRORS as error:
                is_own = self._is_own_defect(error, rule.definition)
                reason = _own_defect(error, rule.ref) if is_own else malformed(error)
                found.append(Objection(rule, request, reason, certain=False))
        return pending

    def _is_own_defect(self, error: Exception, definition: list[JSONObject]) -> bool:
        """Whether an error is a defect of Sextant, and not caused by a malformed policy.

        A ValueError is how the parsers of selectors and of JSON refuse their input.
        """
        return not isinstance(error, ValueError) and not has_malformed([*definition, *self._settings])


def _own_defect(error: Exception, policy: ObjectRef) -> str:
    frame = traceback.extract_tb(error.__traceback__)[-1]
    place = f"{Path(frame.filename).name}, {frame.name}"
    return f"a defect of Sextant has stopped the evaluation of {policy}; please report it: {error!r} in {place}"


def _refusal(rule: Rule, request: Request, mutation: Mutation | None) -> str | None:
    """Return the message of a refusal. A request that complies is allowed even if it is unknown whether it matches.

    After a mutation, neither verdict is known: it may add a violation, remove one, or make the rule select the object.
    """
    doubt = None
    try:
        if not rule.matches(replace(request, may_be_mutated=True) if mutation else request):
            return None
    except UndecidedError as error:
        doubt = error
    message = rule.violation(request)
    if mutation:
        raise UndecidedError(mutation.reason)
    if message is None or not rule.confirm(request):
        return None
    if doubt:
        raise doubt
    return message
