"""Asks ``kyverno apply`` about rules that are not in CEL, and reads the policy reports that it prints.

Each rule becomes a policy of its own that only selects by kind, since the matching is already done. One run has one
operation and one version of each object, so a plan needs a few. The program knows no old object. Whether an update
may keep an existing violation is therefore found by judging the creation of the old object, as Kyverno does.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.policies.expressions import require_no_secret_values
from sextant._tools.plan.policies.model import CREATE, DELETE, Request, UndecidedError, require_known
from sextant._tools.plan.policies.programs import Answer, PendingError, Program

_RULE_FIELDS = "name match exclude validate preconditions context skipBackgroundRequests reportProperties"
_CHECKS = ("message", "pattern", "anyPattern", "deny", "foreach", "podSecurity")
_OUTSIDE_DATA = frozenset({"apicall", "configmap", "imageregistry", "globalreference"})
_PASSING_LOOP = {"list": "['a']", "deny": {"conditions": {"all": [{"key": "a", "operator": "Equals", "value": "b"}]}}}
_VARIABLE = re.compile(r'\brequest\.(?:\\")?(\w+)|(?<![."\w])(serviceAccountName(?:space)?)\b')


class Case(NamedTuple):
    """A rule in JSON, and the request whose new or old object it judges."""

    rule: bytes
    request: Request
    is_about_old: bool = False

    @property
    def subject(self) -> JSONObject:
        return (self.request.old or {}) if self.is_about_old else self.request.latest

    @property
    def operation(self) -> str:
        return CREATE if self.is_about_old else self.request.operation


class KyvernoCli(Program[Case]):
    name = "kyverno"

    def violation(self, rule: JSONObject, kind: str, request: Request, *, may_keep_violation: bool) -> str | None:
        """Judge a request by a rule that is written for ``kind``, which is Pod where autogen applies."""
        alone = _alone(rule, kind)
        _require_known_variables(alone.decode(), request)
        was_violated = False
        if may_keep_violation:
            with suppress(PendingError):  # the next question is pending too, and both are to be in one round
                was_violated = self.ask(Case(alone, request, is_about_old=True)) is not None
        message = self.ask(Case(alone, request))
        if was_violated and message is not None and "podSecurity" in rule["validate"]:
            raise UndecidedError("the object violates it already, perhaps in other controls")
        return None if was_violated else message

    async def _answer(self, questions: Sequence[Case]) -> Mapping[Case, Answer]:
        answers: dict[Case, Answer] = {}
        for cases in _batches(questions):
            answers |= await self._apply(cases)
        return answers

    async def _apply(self, cases: Sequence[Case]) -> dict[Case, Answer]:
        names = {rule: f"policy-{number}" for number, rule in enumerate(dict.fromkeys(case.rule for case in cases))}
        objects = {ObjectRef.of(case.subject): case.subject for case in cases}
        files = {
            "policies.yaml": b"\n---\n".join(_policy(name, rule) for rule, name in names.items()),
            "resources.yaml": b"\n---\n".join(map(orjson.dumps, objects.values())),
        }
        arguments = ["apply", "policies.yaml", "--resource=resources.yaml", "--policy-report", "--output-format=json"]
        arguments += ["--continue-on-fail", f"--set=request.operation={cases[0].operation}"]
        results = {}
        for result in _results(await self._output(arguments, files)):
            ref = ObjectRef.named_by(result["resources"][0])
            results[result["policy"], ref.group, ref.kind, ref.namespace or "default", ref.name] = result
        answers = {}
        for case in cases:
            ref = ObjectRef.of(case.subject)  # the program puts a cluster-scoped object into "default"
            key = (names[case.rule], ref.group, ref.kind, ref.namespace or "default", ref.name)
            answers[case] = _answer_of(results.get(key))
        return answers


def _require_known_variables(rule: str, request: Request) -> None:
    require_no_secret_values(rule, request)
    known = {"object", "operation"}
    if request.operation == DELETE:
        known.add("oldObject")
    elif request.namespace:
        known.add("namespace")
    for field, variable in _VARIABLE.findall(rule):
        if field not in known:
            raise UndecidedError(f"it reads {variable or f'request.{field}'}, which kyverno cannot be given")


def _alone(rule: JSONObject, kind: str) -> bytes:
    """Return a rule as JSON that matches one kind. Raise UndecidedError if it needs more than the object."""
    validate = rule.get("validate") or {}
    if rule.get("verifyImages") or _OUTSIDE_DATA.intersection(_context_keys(rule)):
        raise UndecidedError("it asks the cluster, a registry or another server")
    require_known(rule, _RULE_FIELDS)
    require_known(validate, " ".join(_CHECKS) + " failureAction failureActionOverrides allowExistingViolations")
    kept = {key: rule[key] for key in ("name", "preconditions", "context") if key in rule}
    checks = {key: validate[key] for key in _CHECKS if key in validate}
    checks["allowExistingViolations"] = False
    if loops := validate.get("foreach"):  # without any element there is no result, just as for an invalid rule
        checks["foreach"] = [*loops, _PASSING_LOOP]
    return orjson.dumps(kept | {"match": {"any": [{"resources": {"kinds": [kind]}}]}, "validate": checks})


def _context_keys(part: Any, *, in_context: bool = False) -> Iterator[str]:
    """Yield the keys of the entries of every ``context``, however nested. Go reads keys in any case."""
    if isinstance(part, list):
        for item in part:
            yield from _context_keys(item, in_context=in_context)
    elif isinstance(part, dict):
        for key, value in part.items():
            if in_context:
                yield key.casefold()
            yield from _context_keys(value, in_context=key.casefold() == "context")


def _policy(name: str, rule: bytes) -> bytes:
    spec = {"background": False, "validationFailureAction": "Enforce", "rules": [orjson.loads(rule)]}
    return orjson.dumps(
        {"apiVersion": "kyverno.io/v1", "kind": "ClusterPolicy", "metadata": {"name": name}, "spec": spec}
    )


def _batches(cases: Sequence[Case]) -> list[list[Case]]:
    """Divide the cases so that each batch has one operation, and one version of each object."""
    versions: Counter[tuple[str, ObjectRef]] = Counter()
    numbers: dict[tuple[Request, bool], int] = {}
    batches = defaultdict(list)
    for case in cases:
        operation = case.operation
        version = (case.request, case.is_about_old)
        if version not in numbers:
            numbers[version] = versions[operation, ObjectRef.of(case.subject)]
            versions[operation, ObjectRef.of(case.subject)] += 1
        batches[operation, numbers[version]].append(case)
    return list(batches.values())


def _results(output: str) -> Iterator[JSONObject]:
    """Yield the results of the reports. Each report is one line, among lines of prose."""
    for line in output.splitlines():
        if line.startswith('{"kind":'):
            try:
                yield from orjson.loads(line).get("results") or ()
            except orjson.JSONDecodeError as error:
                raise UndecidedError("the report of kyverno is not in JSON") from error


def _answer_of(result: JSONObject | None) -> Answer:
    match result:
        case {"result": "pass" | "skip"}:
            return None
        case {"result": "fail", **details}:
            return str(details.get("message") or "validation failed")
        case {"message": message}:
            return UndecidedError(f"kyverno failed: {message}")
    return UndecidedError("kyverno gave no result")
