"""Asks ``gator verify`` about constraints in Rego. Unlike ``gator test``, it takes whole admission requests.

Each question is a test case that expects no violation. The program prints one of these for it::

    --- PASS: NAME (0.003s)
    --- FAIL: NAME (0.003s)
        unexpected number of violations: got 1 violations but want none: got messages [MESSAGE]
"""

import re
import secrets
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import orjson

from sextant.apimachinery import meta
from sextant.foundation.jsonio import JSONObject
from sextant.plan._policies.expressions import WHO_WRITES, require_no_secret_values
from sextant.plan._policies.model import Request, UndecidedError
from sextant.plan._policies.programs import Answer, Program
from sextant.plan.consequences._harm.settings import flattened

_MAX_CASES = 2_000
_UNAVAILABLE = {
    r"\binventory\b": "it reads Gatekeeper's inventory of the cluster",
    r"external_data|http\s*(\.\s*send|\[)|lookup_ip_addr": "it calls another server",
    r"match_schema|verify_schema|json\s*\[": "its JSON schemas may name files of this machine",
    r"\buserInfo\b|\breview\.options\b": WHO_WRITES,
    r"\bnamespaceObject\b|\b_unstable\b": "it reads the Namespace object",
    r"\bopa\.runtime\b": "it reads Gatekeeper's environment",
}
"""Rego that is not run. A network namespace keeps ``http.send`` from no Unix socket, and a ``$ref`` from no file."""
_VIOLATIONS = re.compile(r"got \d+ violations but want none: got messages \[(.*)\]", re.DOTALL)


class Case(NamedTuple):
    """A template and a constraint, both in JSON, and a request that the constraint matches."""

    template: bytes
    constraint: bytes
    request: Request


class Gator(Program[Case]):
    name = "gator"

    def violation(self, template: JSONObject, constraint: JSONObject, request: Request) -> str | None:
        code = "\n".join(text for _, text in flattened(template["spec"]["targets"]))
        for pattern, reason in _UNAVAILABLE.items():
            if re.search(pattern, code):
                raise UndecidedError(reason)
        require_no_secret_values(re.sub(r"\bdata\.lib\b", "", code), request)
        # Without ``match`` and the enforcement actions: those have been compared, with more facts than gator has.
        parameters = {key: value for key, value in (constraint.get("spec") or {}).items() if key == "parameters"}
        return self.ask(Case(_document(template, template["spec"]), _document(constraint, parameters), request))

    async def _answer(self, questions: Sequence[Case]) -> Mapping[Case, Answer]:
        if len(questions) > _MAX_CASES:
            raise UndecidedError(f"gator would have more than {_MAX_CASES:,} cases to judge")
        prefix = secrets.token_hex(8)  # so that no policy's message can pass for another one's result
        cases = {f"{prefix}-{number}": case for number, case in enumerate(questions)}
        files: dict[str, bytes] = {}
        tests = []
        for name, case in cases.items():
            template, constraint, review = (f"{name}-{part}.json" for part in ("template", "constraint", "review"))
            files |= {template: case.template, constraint: case.constraint, review: _review(case.request)}
            check = {"name": name, "object": review, "assertions": [{"violations": "no"}]}
            tests.append({"name": f"{prefix}-test", "template": template, "constraint": constraint, "cases": [check]})
        suite = {"apiVersion": "test.gatekeeper.sh/v1alpha1", "kind": "Suite", "tests": tests}
        files["suite.yaml"] = orjson.dumps(suite)
        output = await self._output(["verify", "--verbose", "suite.yaml"], files)
        answers = _answers(output, prefix)
        missing = UndecidedError("gator gave no result")
        return {case: answers.get(name, missing) for name, case in cases.items()}


def _document(obj: JSONObject, spec: JSONObject) -> bytes:
    metadata = {"name": meta.name(obj)}
    return orjson.dumps({"apiVersion": obj["apiVersion"], "kind": obj["kind"], "metadata": metadata, "spec": spec})


def _review(request: Request) -> bytes:
    objects = {key: obj for key, obj in (("object", request.new), ("oldObject", request.old)) if obj}
    review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request.attributes() | objects}
    return orjson.dumps(review)


def _answers(output: str, prefix: str) -> dict[str, Answer]:
    """Read the cases' results. Each ends where the result of its test begins."""
    answers: dict[str, Answer] = {}
    result = rf"--- (PASS|FAIL): ({prefix}-\d+)\t.*?\n(.*?)--- \w+: {prefix}-test"
    for status, name, text in re.findall(result, output, re.DOTALL):
        if status == "PASS":
            answers[name] = None
        elif violations := _VIOLATIONS.search(text):
            answers[name] = violations[1]
        else:
            answers[name] = UndecidedError(f"gator failed: {' '.join(text.split())[:300]}")
    return answers
