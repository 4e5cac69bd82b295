"""Refusals, from the API server's Statuses and from what kubectl and helm find out by themselves."""

import json
import re
from dataclasses import replace
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.schema.decoding import DecodeError
from sextant._shared.kube.apimachinery.status import StatusError, bad_request
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.versions.emulation import emulation_of
from sextant._shared.kube.kinds.versions.profile import DEFAULT_PROFILE
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.model import PlanError, Refusal, RefusedBy

_CAUSES: dict[RefusedBy, str] = {
    "policy": r"AdmissionPolicy|^policy '",
    "Pod Security": r"violates PodSecurity",
    "quota": r"(exceeded|failed|insufficient) quota",
    "limit range": r"(maximum|minimum) \S+ usage per|limit to request ratio",
    "disruption budget": r"disruption budget|more than one PodDisruptionBudget",
    "immutable field": r"immutable|may not change|cannot change|updates to statefulset spec|may not be changed",
    "field ownership": r"^Apply failed with \d+ conflict",
    "missing namespace": r'^namespaces "[^"]*" not found',
}
_BY_STATUS: dict[int, RefusedBy] = {403: "admission", 409: "conflict"}
_UNKNOWN_KIND = re.compile(
    r'name: "([^"]*)" namespace: "([^"]*)" from "[^"]*": no matches for kind "([^"]*)" in version "([^"]*)"'
)
_NOT_OWNED = re.compile(r'(\w+) "([^"]*)" in namespace "([^"]*)" (exists and cannot be imported.*)')
_NO_RELEASE = 'missing key "meta.helm.sh/release-name"'
_RENDER_INSTEAD = (
    "it exists and belongs to no Helm release. If the chart is rendered and applied, as Argo CD does, "
    "use --gitops, or: helm template ... | sextant plan -f -"
)
# JSON, Go's map[key:value] (but not the type map[string]int), or Go's package.Struct{...}
_DOCUMENT = re.compile(r'(\{\\*"|map\[(?!string\][^{\s]*+(?! ?\{))|&\{|&?\b\w++\.\w++\{)(.*[}\]]|.*)', re.DOTALL)
_QUOTED_INPUT = re.compile(
    r"(?<=anchor ')[^']*"  # an unquoted password that starts with *
    r"|(?<=cannot decode `).*(?=`)|(?<=!!str `).*(?=`)"
    r"|(?<=--set data: key ).*(?= has no value)|(?<=--set-string data: key ).*(?= has no value)"  # one with a comma
    r"|(?<=literal sources ).*",
    re.DOTALL,
)
_VALUE = re.compile(r'(Invalid value: |(?<=Duplicate value): )(?=["\[{])')
_LONGEST_LIST = 60
_LOST_CONNECTION = re.compile(
    r'\b(Get|Post|Put|Patch|Delete) "https://127\.0\.0\.1:\d+[^"]*": .*|Unable to connect to the server.*'
    r"|The connection to the server \S+ was refused|http2: (client connection lost|server sent GOAWAY)"
    r"|error when reading response body|failed to download openapi|unable to return a response in the time allotted"
)
_REFUSED_WITH_500 = re.compile(
    r"failed to create typed|merge key|setElementOrder|retainKeys|failed to allocate|more than one PodDisruptionBudget"
    r"|field not declared in schema|resourceVersion should not be set|the spec replicas field"
    r"|unable to convert unstructured object|unknown patch type|list element types|merging lists cannot"
)
"""The faults of a request that kube-apiserver too answers with status 500."""


def raise_if_internal(ref: ObjectRef, error: StatusError) -> None:
    """Raise PlanError for a failure of the copy itself, which says nothing about the change."""
    if error.code >= 500 and not _REFUSED_WITH_500.search(str(error)):
        raise PlanError(f"cannot rehearse {ref}: the copy failed: {without_documents(str(error))}") from error


def raise_if_disconnected(program: str, output: str) -> None:
    """Raise PlanError if a program has failed to reach the copy, so that a part of the change may be missing."""
    if lost := _LOST_CONNECTION.search(output):
        cause = without_documents(lost[0])
        raise PlanError(f"{program} lost its connection to the copy, perhaps on an overloaded machine: {cause}")


def with_mistyped_fields(error: StatusError, resource: ResourceType, patch: object) -> StatusError:
    """Name the fields of a patch that have the wrong type. The API server only quotes the whole patch."""
    built_in = catalog().by_gvr(resource.group, resource.version, resource.plural)
    if not built_in or not isinstance(patch, dict) or "patch: Invalid value" not in str(error):
        return error
    mistyped = emulation_of(DEFAULT_PROFILE).schema(built_in.schema).decode_errors(patch)
    causes = [f"{_by_name(one.path, patch)}: {_mismatch(one)}" for one in mistyped]
    return bad_request(", ".join(causes)) if causes else error


def _mismatch(error: DecodeError) -> str:
    return error.detail or f"expected {error.expected}, got {error.got.partition(' ')[0]}"


def _by_name(path: str, patch: Any) -> str:
    """Return a field path with names in place of indexes, since a patch's lists have only the changed items."""
    steps = []
    for step in path.split("."):
        key, _, index = step.removesuffix("]").partition("[")
        patch = patch.get(key) if isinstance(patch, dict) else None
        if isinstance(patch, list) and index.isdecimal():
            patch = patch[int(index)]
            steps.append(f"{key}[{patch.get('name', '') if isinstance(patch, dict) else index}]")
        else:
            steps.append(step)
    return ".".join(steps)


def with_fixed_fields(refusal: Refusal, live: JSONObject | None, sent: object) -> Refusal:
    """Name the immutable fields that a manifest or a patch changes in a StatefulSet. The server lists the others."""
    spec = sent.get("spec") if isinstance(sent, dict) else None
    if not live or not isinstance(spec, dict) or "updates to statefulset spec" not in refusal.message:
        return refusal
    fixed = [name for name in spec if f"'{name}'" not in refusal.message and not name.startswith("$")]
    changed = [f"spec.{name}" for name in fixed if not _is_contained(spec[name], live["spec"].get(name))]
    return replace(refusal, message=f"it changes {', '.join(changed)}: {refusal.message}") if changed else refusal


def _is_contained(sent: object, stored: object) -> bool:
    """Whether a value is the stored one, apart from the defaults that the server has added."""
    if isinstance(sent, dict) and isinstance(stored, dict):
        return all(_is_contained(value, stored.get(key)) for key, value in sent.items())
    if isinstance(sent, list) and isinstance(stored, list):
        return len(sent) == len(stored) and all(map(_is_contained, sent, stored, strict=False))
    return sent == stored or not (sent or stored)


def refusal_of(ref: ObjectRef, error: StatusError) -> Refusal:
    raise_if_internal(ref, error)
    causes = [cause["message"] for cause in error.details.get("causes") or () if error.code == 429]
    message = " ".join([_without_large_values(str(error)), *causes])
    otherwise = _BY_STATUS.get(error.code, "validation")
    by = next((by for by, pattern in _CAUSES.items() if re.search(pattern, message)), otherwise)
    return Refusal(ref, by, without_documents(message))


def _without_large_values(message: str) -> str:
    """Cut the documents and long lists out of field errors. Reading each to its end saves the reason after it."""
    pieces = []
    done = 0
    while match := _VALUE.search(message, done):
        try:
            value, end = json.JSONDecoder().raw_decode(message, match.end())
        except ValueError, RecursionError:  # Go's own notation, which without_documents cuts out
            value = ""
            end = match.end()
        text = message[match.end() : end]
        is_large = "\n" in value.strip() if isinstance(value, str) else len(text) > _LONGEST_LIST
        if is_large or _DOCUMENT.search(text):
            pieces.append(message[done : match.start()].removesuffix(": "))
        else:
            pieces.append(message[done:end])
        done = end
    return "".join([*pieces, message[done:]])


def refusals_in(output: str) -> list[Refusal]:
    """Find the objects that a program has refused without sending them."""
    unknown = [
        Refusal(
            ObjectRef(kind, namespace, name, version.rpartition("/")[0]),
            "unknown API",
            f"the cluster does not serve {kind} in version {version}",
        )
        for name, namespace, kind, version in _UNKNOWN_KIND.findall(output)
    ]
    foreign = [
        Refusal(
            ObjectRef(kind, namespace, name),
            "release ownership",
            _RENDER_INSTEAD if _NO_RELEASE in message else f"it {message}",
        )
        for kind, name, namespace, message in _NOT_OWNED.findall(output)
    ]
    return list(dict.fromkeys(unknown + foreign))


def without_documents(message: str) -> str:
    """Cut out the objects, patches and pieces of input that a message quotes. Any of them may hold a password."""
    return _DOCUMENT.sub("...", _QUOTED_INPUT.sub("...", message))
