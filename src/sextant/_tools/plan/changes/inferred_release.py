"""A Helm release record, reconstructed from the release's objects for a user who may not read the real one."""

import base64
import gzip
from typing import Any

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import SECRETS, ResourceType
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.model import Snapshot

RECORD_PREFIX = "sh.helm.release.v1."


def inferred_records(snapshot: Snapshot, release: ObjectRef, storage: ResourceType) -> list[JSONObject]:
    """Return a history of one deployed revision, or an empty one if no object belongs to the release."""
    marks = {"meta.helm.sh/release-name": release.name, "meta.helm.sh/release-namespace": release.namespace}
    members = [
        (obj, _managed_by_helm(obj))
        for objects in snapshot.objects.values()
        for obj in objects
        if marks.items() <= meta.annotations(obj).items() and not meta.controller_of(obj)
    ]
    # Operators copy annotations to the objects that they create, and helm has never written those.
    members = [(obj, entry) for obj, entry in members if entry or not obj["metadata"].get("managedFields")] or members
    if not members:
        return []
    record = {
        "name": release.name,
        "namespace": release.namespace,
        "version": 1,
        "info": {"status": "deployed"},
        "chart": {"metadata": {"name": release.name}},
        "manifest": yamlio.dump_all([managed_part(obj, entry.get("fieldsV1")) for obj, entry in members]),
        "apply_method": "ssa" if any(entry.get("operation") == "Apply" for _, entry in members) else "csa",
    }
    encoded = base64.b64encode(gzip.compress(orjson.dumps(record)))
    labels = {"owner": "helm", "name": release.name, "status": "deployed", "version": "1"}
    data = {"release": (base64.b64encode(encoded) if storage == SECRETS else encoded).decode()}
    return [{"metadata": {"name": f"{RECORD_PREFIX}{release.name}.v1", "labels": labels}, "data": data}]


def _managed_by_helm(obj: JSONObject) -> JSONObject:
    entries: list[JSONObject] = obj["metadata"].get("managedFields", [])
    return next((entry for entry in entries if "helm" in entry.get("manager", "") and not entry.get("subresource")), {})


def managed_part(obj: JSONObject, fields: JSONObject | None) -> JSONObject:
    """Return the manifest of the fields that one manager owns."""
    owned = _extract(obj, fields) if fields else {}
    identity = {key: obj["metadata"][key] for key in ("name", "namespace") if key in obj["metadata"]}
    return {**owned, "apiVersion": obj["apiVersion"], "kind": obj["kind"], "metadata": meta.metadata(owned) | identity}


def _extract(value: Any, fields: JSONObject) -> Any:
    """Return the part of a value that a FieldsV1 set names."""
    if fields and isinstance(value, dict):
        return {key: _extract(item, fields[f"f:{key}"]) for key, item in value.items() if f"f:{key}" in fields}
    if fields and isinstance(value, list):
        elements = [(step[0], orjson.loads(step[2:]), below) for step, below in fields.items() if step != "."]
        return [
            _extract(item, below) | key if kind == "k" else item
            for item in value
            for kind, key, below in elements
            if (key.items() <= item.items() if kind == "k" else key == item)
        ]
    return value
