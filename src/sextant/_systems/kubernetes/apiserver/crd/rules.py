"""CEL validation rules of a CRD (``x-kubernetes-validations``), compiled once and evaluated on every write."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from dataclasses import field as attribute
from typing import Any, Final, NamedTuple

from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.cel import (
    Budget,
    CompileError,
    CostLimitError,
    EvaluationError,
    Program,
    compile_expression,
    type_of_schema,
)
from sextant._shared.kube.apimachinery.cel.types import Type, optional_of
from sextant._shared.kube.apimachinery.cel.values import NONE, Optional
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._systems.kubernetes.apiserver.crd.ratcheting import ABSENT, predecessors

RULES: Final = "x-kubernetes-validations"
OBJECT_BUDGET: Final = 10_000_000
_LONGEST_MESSAGE: Final = 5 * 1024
_BLOCKING: Final = frozenset({field.NOT_SUPPORTED, field.REQUIRED, field.TOO_LONG, field.TOO_MANY, field.TYPE_INVALID})
_NOT_CHECKED: Final = (
    "some validation rules were not checked because the object was invalid; correct the existing errors to complete "
    "validation"
)
REASONS: Final = (field.DUPLICATE, field.FORBIDDEN, field.INVALID, field.REQUIRED)
_PART: Final = re.compile(r"\.([^.\[\]]+)|\['((?:[^'\\]|\\.)*)'\]")

type Schema = Mapping[str, Any]


class Rule(NamedTuple):
    """A compiled validation rule and its messageExpression."""

    raw: Schema
    program: Program
    message: Program | None

    @property
    def is_transition(self) -> bool:
        """Whether this is a transition rule, which refers to ``oldSelf``."""
        return "oldSelf" in self.program.variables

    @property
    def text(self) -> str:
        """The fallback message, used when messageExpression yields none."""
        return str(self.raw.get("message") or "").strip() or f"failed rule: {self.shown}"

    @property
    def shown(self) -> str:
        return str(self.raw.get("message") or self.raw["rule"]).strip()


def compile_rule(raw: Schema, held: Type) -> Rule:
    """Compile one ``x-kubernetes-validations`` entry, ``raw``. ``held`` is the CEL type of ``self``.

    Raises:
        CompileError: the expression is invalid or not boolean.

    """
    old = optional_of(held) if raw.get("optionalOldSelf") else held
    variables = {"self": held, "oldSelf": old}
    program = compile_expression(str(raw.get("rule", "")), variables)
    if program.type.name not in ("bool", "dyn"):
        raise CompileError(program.source, [(0, "must evaluate to a bool")])
    wording = raw.get("messageExpression")
    message = compile_expression(str(wording), variables) if wording else None
    if message is not None and message.type.name not in ("string", "dyn"):
        raise CompileError(message.source, [(0, "must evaluate to a string")])
    return Rule(raw, program, message)


@dataclass(slots=True)
class RuleNode:
    """A schema node that has validation rules, or has descendants with rules."""

    rules: list[Rule]
    schema: Schema
    properties: dict[str, RuleNode] = attribute(default_factory=dict)
    each: RuleNode | None = None
    """The rules for every list item or map value."""
    others: list[RuleNode] = attribute(default_factory=list)
    """The rules from ``allOf`` branches, which apply to the same value."""
    faults: list[str] = attribute(default_factory=list)
    """Compile errors. They occur only in CRDs stored before rules were validated."""

    @property
    def is_empty(self) -> bool:
        return not (self.rules or self.faults or self.properties or self.each or self.others)


def compile_rules(schema: Schema, *, is_root: bool = True, carrier: Schema | None = None) -> RuleNode | None:
    """Compile the CEL validation rules of a schema; return None if it has none.

    For an ``allOf`` branch, ``carrier`` is the enclosing schema, which declares the types.
    """
    typed = carrier if carrier is not None else schema
    node = RuleNode([], typed)
    if schema.get(RULES) and (held := type_of_schema(typed, is_root=is_root)) is not None:
        for raw in schema[RULES]:
            try:
                node.rules.append(compile_rule(raw, held))
            except CompileError as error:
                node.faults.append(str(error))
    for name, one in (schema.get("properties") or {}).items():
        below = (typed.get("properties") or {}).get(name)
        if below is not None and (found := _below(one, below)) is not None:
            node.properties[name] = found
    for key in ("items", "additionalProperties"):
        one, below = schema.get(key), typed.get(key)
        if isinstance(one, Mapping) and isinstance(below, Mapping):
            node.each = _below(one, below)
    for one in schema.get("allOf") or []:
        found = compile_rules(one, is_root=is_root, carrier=typed)
        if found is not None:
            node.others.append(found)
    return None if node.is_empty else node


def _below(schema: Schema, typed: Schema) -> RuleNode | None:
    return compile_rules(schema, is_root=bool(typed.get("x-kubernetes-embedded-resource")), carrier=typed)


def check(
    root: RuleNode, new: Any, old: Any, errors: list[FieldError], *, shows_type: bool = False
) -> list[FieldError]:
    """Evaluate the compiled CEL rules ``root`` against a custom resource, and return the violations.

    ``old`` is None on create; on update, violations in unchanged values are ignored (ratcheting). ``errors`` are the
    schema errors found so far. If one of them prevents evaluation, the only result says that the rules were not
    checked. With ``shows_type``, a violation shows the schema's type in place of the value.
    """
    if any(error.type in _BLOCKING for error in errors):
        return [field.invalid("<nil>", None, _NOT_CHECKED)]
    checking = _Check(Budget(OBJECT_BUDGET), shows_type=shows_type)
    return list(checking.run(root, new, ABSENT if old is None else old, Path(), is_same=False))


class _BudgetExhausted(Exception):  # noqa: N818 - it ends a check, and is no error
    """The object's CEL cost budget is exhausted."""


class _Check:
    def __init__(self, budget: Budget, *, shows_type: bool) -> None:
        self._shows_type = shows_type
        self._budget = budget

    def run(self, root: RuleNode, new: Any, old: Any, path: Path, *, is_same: bool) -> Iterator[FieldError]:
        try:
            yield from self._node(root, new, old, path, is_same=is_same)
        except _BudgetExhausted:
            return

    def _node(self, node: RuleNode, value: Any, old: Any, path: Path, *, is_same: bool) -> Iterator[FieldError]:
        if value is None:
            return
        if old is None:
            old = ABSENT
        elif old is not ABSENT:
            is_same = bool(value == old)
        for fault in () if is_same else node.faults:
            yield field.invalid(path, str(node.schema.get("type") or ""), f"rule compile error: {fault}")
        for rule in node.rules:
            yield from self._rule(rule, value, old, path, node.schema, is_same=is_same)
        for other in node.others:
            yield from self._node(other, value, old, path, is_same=is_same)
        if isinstance(value, dict):
            before = old if isinstance(old, dict) else {}
            for name, one in value.items():
                below = node.properties.get(name) or node.each
                if below is not None and (name in node.properties or name not in (node.schema.get("properties") or {})):
                    place = path.child(name) if name in node.properties else path.key(name)
                    yield from self._node(below, one, before.get(name, ABSENT), place, is_same=is_same)
        elif isinstance(value, list) and node.each is not None:
            for position, match in enumerate(predecessors(value, old, node.schema)):
                yield from self._node(node.each, value[position], match, path.index(position), is_same=is_same)

    def _rule(
        self, rule: Rule, value: Any, old: Any, path: Path, schema: Schema, *, is_same: bool
    ) -> Iterator[FieldError]:
        is_optional = bool(rule.raw.get("optionalOldSelf"))
        if rule.is_transition and old is ABSENT and not is_optional:
            return
        before = Optional(old, has_value=True) if is_optional and old is not ABSENT else NONE if is_optional else old
        variables = {"self": value, "oldSelf": before}
        kind = str(schema.get("type") or "")
        is_ratcheted = is_same and not rule.is_transition
        try:
            holds = rule.program.evaluate(variables, self._budget, must_hold=not is_ratcheted)
        except CostLimitError as error:
            text = (
                f"'{error}': no further validation rules will be run due to call cost exceeds limit for rule: "
                f"{rule.shown}"
            )
            yield field.invalid(path, kind, text)
            raise _BudgetExhausted from error
        except EvaluationError as error:
            mismatch = f"'{error}': call arguments did not match a supported operator, function or macro signature for"
            text = mismatch if str(error).startswith("no such overload") else f"{error} evaluating"
            yield field.invalid(path, kind, f"{text} rule: {rule.shown}")
            return
        if holds is True or is_ratcheted:
            return
        text = self._message(rule, variables)
        shown = field.OMITTED if kind in ("object", "array") else value
        if self._shows_type:
            shown = kind
        type_ = rule.raw.get("reason") or field.INVALID
        place = (path.prefix + field_path(str(rule.raw.get("fieldPath") or ""), schema)).removeprefix(".") or "<nil>"
        detail = "" if type_ == field.DUPLICATE else text
        yield FieldError(type_, place, shown if type_ in (field.INVALID, field.DUPLICATE) else "", detail)

    def _message(self, rule: Rule, variables: Mapping[str, Any]) -> str:
        if rule.message is None:
            return rule.text
        try:
            found = rule.message.evaluate(variables, self._budget)
        except EvaluationError:
            return rule.text
        text = found.strip() if isinstance(found, str) else ""
        return text if text and "\n" not in text and len(text.encode()) <= _LONGEST_MESSAGE else rule.text


def field_path(text: str, schema: Any) -> str:
    """Convert a CEL rule's ``fieldPath`` to a field error path: ``.name`` for a property, ``[name]`` for a map key.

    Returns "" if ``text`` is malformed or names no field of ``schema``.
    """
    found, place = "", 0
    while place < len(text):
        part = _PART.match(text, place)
        if part is None:
            return ""
        name, properties = part[1] or part[2], schema.get("properties") or {}
        found += f".{name}" if name in properties else f"[{name}]"
        schema, place = properties.get(name) or schema.get("additionalProperties"), part.end()
        if not isinstance(schema, Mapping):
            return ""
    return found
