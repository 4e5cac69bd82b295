"""The extension point of the diagnosis: a rule is a pure function from a snapshot to findings."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from sextant._diagnosis.findings import Finding
from sextant._diagnosis.snapshot import Snapshot
from sextant.foundation.registry import Factory, Registry

KIND = "diagnosis_rule"
Check = Callable[[Snapshot], Iterable[Finding]]


@dataclass(frozen=True, slots=True)
class Rule:
    """A named check. A fallback rule's findings are dropped where another rule has explained the same objects."""

    name: str
    check: Check
    is_fallback: bool = False
    is_advisory: bool = False
    """Whether its findings are never taken for the cause of another."""


def diagnosis_rule(check: Check) -> Factory[None, Rule]:
    """Turn a function into the factory for the entry point ``diagnosis_rule/NAME``, where NAME is the function's."""
    rule = Rule(check.__name__, check)
    return Factory(KIND, rule.name, lambda: None, lambda _config, _dependencies: rule)


def registered_rules(registry: Registry) -> list[Rule]:
    """Return the rules that other packages have added to ``registry``."""
    factories = [registry.get(KIND, name) for name in registry.types(KIND)]
    return [factory.create(factory.default_config(), {}) for factory in factories]
