"""Asks ``gator verify`` about constraints in Rego. Unlike ``gator test``, it takes whole admission requests.

Each constraint is a test, and each request one of its cases, which expects no violation. The program prints::

    === RUN   TEST
        === RUN   CASE
        --- FAIL: CASE (0.003s)
            unexpected number of violations: got 1 violations but want none: got messages [MESSAGE]
    --- FAIL: TEST (0.003s)

If the template or the constraint is invalid, no case runs, and the error follows the test's result.
"""

import re
import secrets
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.plan.flattening import flattened
from sextant._tools.plan.policies.expressions import require_no_secret_values
from sextant._tools.plan.policies.gatekeeper.rego import require_self_contained
from sextant._tools.plan.policies.model import Request, UndecidedError
from sextant._tools.plan.policies.programs import Answer, Program

_MAX_CASES = 2_000
_VIOLATIONS = re.compile(r"got \d+ violations but want none: got messages \[(.*)\]", re.DOTALL)


class Case(NamedTuple):
    """A template, a constraint, and an AdmissionReview that the constraint matches, all in JSON."""

    template: bytes
    constraint: bytes
    review: bytes


class Gator(Program[Case]):
    name = "gator"

    def violation(self, template: JSONObject, constraint: JSONObject, request: Request) -> str | None:
        sources = [text for _, text in flattened(template["spec"]["targets"])]
        require_self_contained(*sources)
        require_no_secret_values(re.sub(r"\bdata\.lib\b", "", "\n".join(sources)), request)
        # Without ``match`` and the enforcement actions: those have been compared, with more facts than gator has.
        parameters = {key: value for key, value in (constraint.get("spec") or {}).items() if key == "parameters"}
        case = Case(_document(template, template["spec"]), _document(constraint, parameters), _review(request))
        return self.ask(case)

    async def _answer(self, questions: Sequence[Case]) -> Mapping[Case, Answer]:
        if len(questions) > _MAX_CASES:
            raise UndecidedError(f"gator would have more than {_MAX_CASES:,} cases to judge")
        prefix = secrets.token_hex(8)  # so that no policy's message can pass for another one's result
        names = {case: f"{prefix}-case-{number}" for number, case in enumerate(questions)}
        tests = defaultdict(list)
        for case in questions:
            tests[case.template, case.constraint].append(case)
        suite = {f"{prefix}-test-{number}": cases for number, cases in enumerate(tests.values())}
        output = await self._output(["verify", "--verbose", "suite.yaml"], _files(suite, names))
        results = _results(output, prefix)
        answers = {}
        for test, cases in suite.items():
            failure = results.get(test) or UndecidedError("gator gave no result")
            for case in cases:
                answers[case] = results.get(names[case], failure)
        return answers


def _files(suite: Mapping[str, Sequence[Case]], names: Mapping[Case, str]) -> dict[str, bytes]:
    """Return ``suite.yaml`` and the files that it names. The cases of a test share their template and constraint."""
    files: dict[str, bytes] = {}
    tests = []
    for test, cases in suite.items():
        template = f"{test}-template.json"
        constraint = f"{test}-constraint.json"
        files |= {template: cases[0].template, constraint: cases[0].constraint}
        checks = []
        for case in cases:
            review = f"{names[case]}.json"
            files[review] = case.review
            checks.append({"name": names[case], "object": review, "assertions": [{"violations": "no"}]})
        tests.append({"name": test, "template": template, "constraint": constraint, "cases": checks})
    files["suite.yaml"] = orjson.dumps({"apiVersion": "test.gatekeeper.sh/v1alpha1", "kind": "Suite", "tests": tests})
    return files


def _document(obj: JSONObject, spec: JSONObject) -> bytes:
    metadata = {"name": meta.name(obj)}
    return orjson.dumps({"apiVersion": obj["apiVersion"], "kind": obj["kind"], "metadata": metadata, "spec": spec})


def _review(request: Request) -> bytes:
    objects = {key: obj for key, obj in (("object", request.new), ("oldObject", request.old)) if obj}
    review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request.attributes() | objects}
    return orjson.dumps(review)


def _results(output: str, prefix: str) -> dict[str, Answer]:
    """Read the results of cases and tests. Each ends at the next line that names one, or at the suite's result."""
    answers: dict[str, Answer] = {}
    end = rf"^ *(?:=== RUN|--- \w+:) +{prefix}|^(?:ok|FAIL)\tsuite\.yaml\t"
    result = rf"--- (PASS|FAIL): ({prefix}-\w+-\d+)\t.*?\n(.*?)(?={end})"
    for status, name, text in re.findall(result, output, re.DOTALL | re.MULTILINE):
        if status == "PASS":
            answers[name] = None
        elif "-case-" in name and (violations := _VIOLATIONS.search(text)):
            answers[name] = violations[1]
        else:
            answers[name] = UndecidedError(f"gator failed: {' '.join(text.split())[:300]}")
    return answers
