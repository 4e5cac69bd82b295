"""Node selectors and required node affinity. Upstream counterpart: ``component-helpers``' ``nodeaffinity``."""

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.labels import Requirement

_OPERATORS = {"In": "in", "NotIn": "notin", "Exists": "exists", "DoesNotExist": "!", "Gt": "gt", "Lt": "lt"}


def fits_node(spec: JSONMapping, node: JSONMapping) -> bool:
    """Whether a pod's node selector and required node affinity hold for a node."""
    labels = node["metadata"].get("labels") or {}
    if not (spec.get("nodeSelector") or {}).items() <= labels.items():
        return False
    affinity = ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get(
        "requiredDuringSchedulingIgnoredDuringExecution"
    )
    if not affinity:
        return True
    fields = {"metadata.name": node["metadata"]["name"]}
    return any(_term_holds(term, labels, fields) for term in affinity.get("nodeSelectorTerms") or ())


def volume_fits_node(volume: JSONMapping, node: JSONMapping) -> bool:
    """Whether a PersistentVolume's required node affinity holds for a node."""
    required = (volume["spec"].get("nodeAffinity") or {}).get("required")
    return fits_node({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}, node)


def _term_holds(term: JSONMapping, labels: dict[str, str], fields: dict[str, str]) -> bool:
    expressions, on_fields = term.get("matchExpressions") or (), term.get("matchFields") or ()
    if not expressions and not on_fields:
        return False
    return all(_requirement(expression).matches(labels) for expression in expressions) and all(
        _requirement(on_field).matches(fields) for on_field in on_fields
    )


def _requirement(expression: JSONMapping) -> Requirement:
    return Requirement(expression["key"], _OPERATORS[expression["operator"]], tuple(expression.get("values") or ()))
