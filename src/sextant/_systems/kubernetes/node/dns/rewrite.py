"""Rules that rewrite the name in a query, and the names in its answer. No I/O.

Names here end in a dot, since patterns see it. Upstream counterpart: the name rules of CoreDNS's rewrite plug-in.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.corefile import CorefileError

type Substitution = Callable[[str], str | None]
"""Returns what a name becomes, or None if it does not match."""

_GROUP = re.compile(r"\{(\d{1,3})\}")


@dataclass(frozen=True, slots=True)
class AnswerRule:
    """Rewrites the owners of an answer's records, the names in their data, or both."""

    substitute: Substitution
    owners: bool = True
    values: bool = True


@dataclass(frozen=True, slots=True)
class NameRule:
    """One ``rewrite name`` directive. With ``is_reverted``, the answer gets the query's name back."""

    substitute: Substitution
    answer_rules: tuple[AnswerRule, ...] = ()
    is_reverted: bool = False
    stops: bool = True


def parse_rule(words: Sequence[str]) -> NameRule:
    """Parse the words after ``rewrite``, including those of its block.

    Raises:
        CorefileError: it is invalid, or rewrites something other than names.

    """
    mode = words[0].lower() if words else ""
    field, *arguments = (words[1:] if mode in ("stop", "continue") else words) or [""]
    if field.lower() != "name":
        raise CorefileError(f"only 'rewrite name' is supported, not {field!r}")
    if len(arguments) < 2:
        raise CorefileError("expected 'rewrite name [exact|prefix|suffix|substring|regex] FROM TO'")
    kind, old, new, *answer = ["exact", *arguments] if len(arguments) == 2 else arguments
    kind = kind.lower()
    if kind != "regex" and kind not in _MATCHERS:
        raise CorefileError(f"unknown kind of match {kind!r} (valid values: {', '.join(_MATCHERS)}, regex)")
    substitute = _by_pattern(old, new) if kind == "regex" else partial(_MATCHERS[kind], _absolute(old), _absolute(new))
    is_auto, rules = _answer_rules(answer)
    if is_auto and kind == "suffix":
        is_auto, rules = False, [AnswerRule(partial(_suffix, _absolute(new), _absolute(old))), *rules]
    return NameRule(substitute, tuple(rules), is_auto or kind == "exact", stops=mode != "continue")


def _answer_rules(words: list[str]) -> tuple[bool, list[AnswerRule]]:
    """Parse ``answer auto``, ``answer name FROM TO`` and ``answer value FROM TO``. Return first whether auto is set."""
    is_auto, rules = False, []
    if words and words[0] != "answer":
        raise CorefileError(f"expected 'answer', not {words[0]!r}")
    while words:
        match words[1:] if words[0] == "answer" else words:
            case ["auto", *words]:
                is_auto = True
            case ["name" | "value" as part, old, new, *words]:
                rules.append(AnswerRule(_by_pattern(old, new), owners=part == "name", values=part == "value"))
            case _:
                raise CorefileError("expected 'answer auto', 'answer name FROM TO' or 'answer value FROM TO'")
    return is_auto, rules


def rewrite_name(rules: Sequence[NameRule], name: str) -> tuple[str, list[AnswerRule]]:
    """Return the name to look up for ``name``, both without the final dot, and the rules for its answer."""
    name, answer_rules = f"{name}.", []
    for rule in rules:
        if (new := rule.substitute(name)) is None:
            continue
        if rule.is_reverted:
            answer_rules.append(AnswerRule(partial(_domain, new, name)))
        answer_rules += rule.answer_rules
        name = new
        if rule.stops:
            break
    return name.removesuffix("."), answer_rules


def rewrite_answer(rules: Sequence[AnswerRule], answer: dns.Answer) -> dns.Answer:
    """Apply the rules, the last one first. A result that is no valid name is not used."""

    def renamed(name: str, rule: AnswerRule) -> str:
        new = (rule.substitute(f"{name}.") or "").removesuffix(".")
        return new if new and dns.is_valid_name(new) else name

    def rewritten(record: dns.Record) -> dns.Record:
        for rule in reversed(rules):
            if rule.owners:
                record = replace(record, name=renamed(record.name, rule))
            if rule.values:
                record = dns.with_target(record, partial(renamed, rule=rule))
        return record

    return answer.mapped(rewritten) if rules else answer


def _absolute(name: str) -> str:
    return f"{name.lower().removesuffix('.')}."


def _exact(old: str, new: str, name: str) -> str | None:
    return new if name == old else None


def _prefix(old: str, new: str, name: str) -> str | None:
    return new + name.removeprefix(old) if name.startswith(old) else None


def _suffix(old: str, new: str, name: str) -> str | None:
    return name.removesuffix(old) + new if name.endswith(old) else None


def _substring(old: str, new: str, name: str) -> str | None:
    return name.replace(old, new) if old in name else None


def _domain(old: str, new: str, name: str) -> str | None:
    return name.removesuffix(old) + new if dns.is_within(name, old) else None


_MATCHERS = {"exact": _exact, "prefix": _prefix, "suffix": _suffix, "substring": _substring}


def _by_pattern(pattern: str, template: str) -> Substitution:
    """Return the substitution of a name in which ``pattern`` occurs by ``template``, where ``{1}`` is a group."""
    try:
        last_group = len(Regex(pattern).group_names)
        regex = Regex(f"(?s:.*?)({pattern})(?s:.*)")  # its groups are of a whole text
    except PatternError as error:
        raise CorefileError(str(error)) from error
    if missing := [number for number in _GROUP.findall(template) if int(number) > last_group]:
        raise CorefileError(f"{pattern!r} has no group {missing[0]}")
    template = _absolute(template)

    def substitute(name: str) -> str | None:
        groups = regex.groups(name)
        return None if groups is None else _GROUP.sub(lambda number: groups[int(number[1]) + 1] or "", template)

    return substitute
