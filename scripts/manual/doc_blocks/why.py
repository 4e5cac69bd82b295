"""The rules of `sextant why`, each with the first line of its module's docstring."""

import inspect
from collections.abc import Iterable

from doc_blocks import table
from sextant._tools.diagnosis.catalog import BUILTIN_RULES
from sextant._tools.diagnosis.rule import Rule


def rules() -> str:
    return _table(rule for rule in BUILTIN_RULES if not rule.name.startswith("compose-"))


def compose_rules() -> str:
    return _table(rule for rule in BUILTIN_RULES if rule.name.startswith("compose-"))


def _table(chosen: Iterable[Rule]) -> str:
    return table(("Rule", "Reports"), sorted((f"`{rule.name}`", _summary(rule)) for rule in chosen))


def _summary(rule: Rule) -> str:
    text = inspect.getdoc(inspect.getmodule(rule.check))
    assert text, f"the module of {rule.name} has a docstring"
    return text.splitlines()[0].replace("``", "`")
