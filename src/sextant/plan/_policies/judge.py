"""Puts requests before the rules of both engines."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from sextant.plan._policies.gatekeeper.constraints import Gatekeeper
from sextant.plan._policies.gatekeeper.gator import Gator
from sextant.plan._policies.kyverno import cluster_policies, validating_policies
from sextant.plan._policies.kyverno.cli import KyvernoCli
from sextant.plan._policies.kyverno.installation import Installation
from sextant.plan._policies.model import Inventory, Request, Rule, UndecidedError
from sextant.plan._policies.programs import PendingError

_MALFORMED = (AttributeError, LookupError, TypeError, ValueError)
"""What reading a malformed policy raises. The copy does not validate a policy whose CRD it lacks."""


class Objection(NamedTuple):
    """A refusal with the policy's message or, if it is not ``certain``, the reason why there is no verdict."""

    rule: Rule
    request: Request
    text: str
    certain: bool


class Judge:
    """The enforcing policies of one state of the cluster."""

    def __init__(self, inventory: Inventory) -> None:
        self._programs = kyverno_cli, gator = KyvernoCli(), Gator()
        kyverno, gatekeeper = Installation(inventory), Gatekeeper(inventory, gator)
        self.rules = [*cluster_policies.rules(kyverno, kyverno_cli), *validating_policies.rules(kyverno)]
        self.rules += gatekeeper.rules()
        self.evaluated_webhooks = {*kyverno.evaluated_webhooks(), *gatekeeper.evaluated_webhooks()}

    async def objections(self, requests: Sequence[Request]) -> list[Objection]:
        """Return all verdicts but "allowed"."""
        found: list[Objection] = []
        pending = [(rule, request) for rule in self.rules for request in requests]
        while pending := _judge_each(pending, found):
            for program in self._programs:
                await program.run()
        return found


def _judge_each(pairs: Iterable[tuple[Rule, Request]], found: list[Objection]) -> list[tuple[Rule, Request]]:
    """Add the objections to ``found``, and return the pairs that wait for a program."""
    pending = []
    for rule, request in pairs:
        try:
            if (message := _refusal(rule, request)) is not None:
                found.append(Objection(rule, request, message, certain=True))
        except PendingError:
            pending.append((rule, request))
        except UndecidedError as error:
            found.append(Objection(rule, request, str(error), certain=False))
        except _MALFORMED as error:
            found.append(Objection(rule, request, f"it is malformed ({error!r})", certain=False))
    return pending


def _refusal(rule: Rule, request: Request) -> str | None:
    """Return the message of a refusal. A request that complies is allowed even if it is unknown whether it matches."""
    doubt = None
    try:
        if not rule.matches(request):
            return None
    except UndecidedError as error:
        doubt = error
    message = rule.violation(request)
    if message is None or not rule.confirm(request):
        return None
    if doubt:
        raise doubt
    return message
