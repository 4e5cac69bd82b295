"""The kinds of ``kinds.yaml``, and the definitions of the custom ones."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.formats import yamlio
from tests.support.validation_differential import valid_objects

_DATA = yamlio.load(Path(__file__).with_name("kinds.yaml").read_bytes())
METADATA_CHANGES = [{"metadata": change} for change in _DATA["metadata"]]


class Kind(NamedTuple):
    plural: str
    object: dict
    versions: Sequence[str]
    changes: Sequence[dict]
    statuses: Sequence[dict] = ()
    subresources: Sequence[str] = ()
    is_namespaced: bool = True
    weight: int = 1

    def collection(self, version, namespace):
        root = f"/apis/{version}" if "/" in version else f"/api/{version}"
        return f"{root}/namespaces/{namespace}/{self.plural}" if self.is_namespaced else f"{root}/{self.plural}"


def merged(target, patch, *, keeps_nulls=False):
    """Return ``target`` after a JSON merge patch; with ``keeps_nulls`` a null is a value like any other."""
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for key, value in patch.items():
        if value is None and not keeps_nulls:
            result.pop(key, None)
        else:
            result[key] = merged(result.get(key), value, keeps_nulls=keeps_nulls)
    return result


def all_kinds():
    objects = valid_objects()
    for plural, entry in _DATA["kinds"].items():
        fields = dict(entry)
        if title := fields.pop("like", None):
            fields["object"] = merged(objects[title], {"metadata": None, "status": None})
        fields.setdefault("versions", [fields["object"].get("apiVersion")])
        yield Kind(plural, **fields)


def definitions(converter):
    """Return the CustomResourceDefinitions. ``converter`` is the client configuration of the conversion webhook."""
    scale = {
        "specReplicasPath": ".spec.replicas",
        "statusReplicasPath": ".status.replicas",
        "labelSelectorPath": ".status.selector",
    }
    webhook = {"clientConfig": converter, "conversionReviewVersions": ["v1"]}
    return [
        _definition("Widget", "Namespaced", {"status": {}, "scale": scale}, {"strategy": "None"}),
        _definition("Gadget", "Cluster", None, {"strategy": "Webhook", "webhook": webhook}),
    ]


def _definition(kind, scope, subresources, conversion):
    plural = f"{kind.lower()}s"
    second = merged(_DATA["schema"], {"properties": {"spec": {"properties": {"mode": {"default": "slow"}}}}})
    versions = [
        {"name": "v1", "storage": True, "schema": {"openAPIV3Schema": _DATA["schema"]}},
        {"name": "v2", "storage": False, "schema": {"openAPIV3Schema": second}, "deprecated": True},
    ]
    return {
        "metadata": {"name": f"{plural}.example.com"},
        "spec": {
            "group": "example.com",
            "names": {"kind": kind, "plural": plural},
            "scope": scope,
            "conversion": conversion,
            "versions": [{**version, "served": True, "subresources": subresources} for version in versions],
        },
    }
