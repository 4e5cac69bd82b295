"""The extension point of the diagnosis: a rule is a pure function from a snapshot to findings."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Flag, auto

from sextant._shared.foundation.registry import Factory, Registry
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.snapshot import Snapshot

KIND = "diagnosis_rule"
type Check = Callable[[Snapshot], Iterable[Finding]]


class Trait(Flag):
    """How the engine treats a rule's findings."""

    NONE = 0
    UNEXPLAINED = auto()  # it sees how a workload fails, but not necessarily why
    MAY_BE_REMOTE = auto()  # a change to a Service that is called may explain it
    INCONCLUSIVE = auto()  # it does not rule out a finding about a Service that is called
    NOTED = auto()  # severity info makes a note: something is idle or slow, but no harm is seen
    SERVING = auto()  # severity info stays a note when its workload is asked about
    NO_UNDO = auto()  # it is not about the current template, whose rollout may be the repair
    MAY_WAIT = auto()  # a finding with depends_on only says that a workload does not serve
    WAITS = auto()  # severity info is shown as a symptom: something waits for what has failed
    APPLICATION = UNEXPLAINED | MAY_BE_REMOTE
    SYMPTOM = APPLICATION | INCONCLUSIVE


@dataclass(frozen=True, slots=True)
class Rule:
    """A named check. A fallback rule's findings are dropped where another rule has explained the same objects."""

    name: str
    check: Check
    is_fallback: bool = False
    is_advisory: bool = False
    """Whether its findings are never taken for the cause of another."""
    traits: Trait = Trait.NONE


def diagnosis_rule(check: Check) -> Factory[None, Rule]:
    """Turn a function into the factory for the entry point ``diagnosis_rule/NAME``, where NAME is the function's."""
    rule = Rule(check.__name__, check)
    return Factory(KIND, rule.name, lambda: None, lambda _config, _dependencies: rule)


def registered_rules(registry: Registry) -> list[Rule]:
    """Return the rules that other packages have added to ``registry``."""
    factories = [registry.get(KIND, name) for name in registry.types(KIND)]
    return [factory.create(factory.default_config(), {}) for factory in factories]
