"""What helm's errors leave out, found in a second rendering. That holds secret values, so it is never quoted."""

import re
from collections.abc import Sequence

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.chart_values import Chart
from sextant._tools.plan.model import Refusal, Snapshot

YAML_ERROR = re.compile(r"YAML parse error on (\S+): error converting YAML to JSON: yaml: line (\d+): .*")
_SEPARATOR = re.compile(r"(?m)^---")
_WORD = re.compile(r"[\w./-]+")


def place_of_error(output: str, template: str, number: int, chart: Chart) -> list[str]:
    """Describe a line of a template's first invalid document, with only those words that the chart itself has."""
    rendered = output.partition(f"# Source: {template}\n")[2]
    rendered = re.split(r"(?m)^(?:# Source|Error): ", rendered)[0]
    document = next((text for text in _SEPARATOR.split(rendered) if _parsed(text) is None), "").strip()
    lines = document.split("\n")
    if not 1 < number <= len(lines):
        return []
    public = _words(chart)
    ancestors: list[str] = []
    for line in reversed(lines[: number - 1]):
        if line.partition("#")[0].strip() and (not ancestors or _indent(line) < _indent(ancestors[-1])):
            ancestors.append(line)
    if not ancestors:
        return []
    keys = (line.lstrip(" -").partition(":") for line in reversed(ancestors))
    path = ".".join(key if colon and key in public else "*" for key, colon, _ in keys)
    kind = next((word for word in re.findall(r"(?m)^kind: (\w+)", document) if word in public), "document")
    place = f"line {number} of the rendered {kind} is indented by {_indent(lines[number - 1])}"
    return [f"({place}, after {path}, which is indented by {_indent(ancestors[0])}; see helm template --debug)"]


def foreign_objects(output: str, snapshot: Snapshot, release: ObjectRef, known: Sequence[Refusal]) -> list[Refusal]:
    """Return the other objects of a dry run that the release does not own: helm stops at the first.

    There are none if the dry run has failed, as it does before Helm 3.17.
    """
    record = re.search(r'(?m)^\{"name":.*\}$', output)
    manifest = orjson.loads(record[0]).get("manifest", "") if record else ""
    wanted = set()
    for text in _SEPARATOR.split(manifest):
        match _parsed(text):
            case {"apiVersion": str(version), "kind": str(kind), "metadata": {"name": str(name), **metadata}}:
                namespaces = ("", str(metadata.get("namespace") or release.namespace))
                wanted |= {ObjectRef(kind, namespace, name, version.rpartition("/")[0]) for namespace in namespaces}
    said = {(one.object.kind, one.object.namespace, one.object.name) for one in known}
    existing = {ObjectRef.of(obj): obj for found in snapshot.objects.values() for obj in found}
    refusals = []
    for ref in sorted(wanted & existing.keys()):
        owner = [meta.annotations(existing[ref]).get(f"meta.helm.sh/release-{key}") for key in ("name", "namespace")]
        if owner != [release.name, release.namespace] and (ref.kind, ref.namespace, ref.name) not in said:
            whose = f"release {owner[0]} in {owner[1]}" if all(owner) else "no Helm release"
            refusals.append(Refusal(ref, "release ownership", f"it exists and belongs to {whose}"))
    return refusals


def _parsed(document: str) -> object:
    """Parse a YAML document. Return None if it is invalid."""
    try:
        return yamlio.load(document, duplicates=[]) or {}
    except yamlio.YAMLError:
        return None


def _words(chart: Chart) -> set[str]:
    own = {word for text in chart.texts for word in _WORD.findall(text)}
    return own.union(*map(_words, chart.subcharts.values()))


def _indent(line: str) -> int:
    return len(line) - len(line.lstrip(" -"))
