"""The objects that a custom resource names or selects, found by the conventions of Kubernetes' APIs.

A reference is *firm* if its field is named and shaped like one: ``secretName``, ``issuerRef``, ``services`` with a
port. Other fields only mention a kind, as ``secret`` does, whose value may as well be a password. Such a *loose*
reference matters only if it equals the name of an object that the change deletes.

The schema says which kind a reference has by default, and whether the operator creates the object that is named.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.plan.custom.schemas import child

_BUILT_IN = {
    "secret": "Secret", "credential": "Secret", "configmap": "ConfigMap", "serviceaccount": "ServiceAccount",
    "service": "Service", "backend": "Service", "claim": "PersistentVolumeClaim", "pvc": "PersistentVolumeClaim",
    "storageclass": "StorageClass", "priorityclass": "PriorityClass", "ingressclass": "IngressClass",
    "runtimeclass": "RuntimeClass",
}  # fmt: skip
"""The kinds by the last words of a field's name."""
_SUFFIX = re.compile(r"(?:Key)?(Ref|Reference|Name)?s?$")
_REFERENCE_FIELDS = {"name", "namespace", "key", "optional", "kind", "group", "apiGroup", "apiVersion", "items"}
_OWN_FIELDS = ("fieldRef", "resourceFieldRef", "fileKeyRef")
"""These name a part of the pod itself."""
_CREATED = re.compile(
    r"(?i)\b(will|to|should) be (automatically )?(created|generated|written|stored)|\b(write|store|create)s? (to|the)\b"
)
_PLACE_SELECTOR = re.compile(r"(?i)(namespace|node)\w*selector$")


@dataclass(frozen=True, slots=True)
class Named:
    """A reference by name. Without a ``kind`` it cannot be followed. A ``group`` of None is any group."""

    path: str
    kind: str
    group: str | None
    namespace: str
    name: str
    key: str = ""
    port: int | str = ""
    is_firm: bool = True
    is_required: bool = True
    """False if it is optional, or if the operator creates the object."""


@dataclass(frozen=True, slots=True)
class Selected:
    """A reference by labels."""

    path: str
    labels: tuple[tuple[str, str], ...]


class ReferenceFinder:
    """Finds the references in one custom resource.

    ``kinds`` are those of its own API group, by their names in lower case.
    """

    def __init__(self, obj: JSONObject, schema: JSONObject, kinds: Mapping[str, str]) -> None:
        self._namespace = meta.namespace(obj)
        self._group = obj["apiVersion"].rpartition("/")[0]
        self._kinds = kinds
        self._has_schema = bool(child(schema, "spec").get("properties"))
        self.named: list[Named] = []
        self.selected: list[Selected] = []
        self._walk(obj.get("spec"), child(schema, "spec"), "spec")

    def _walk(self, value: Any, schema: JSONObject, path: str) -> None:
        if isinstance(value, list):
            for item in value:
                self._walk(item, {"description": schema.get("description")} | (schema.get("items") or {}), path)
        elif isinstance(value, str) and value:
            self.named += self._of_text(value, schema, path)
        elif isinstance(value, dict):
            self.named += self._of_mapping(value, schema, path)
            self.selected += _selected(value, path)
            for key, inner in value.items():
                self._walk(inner, child(schema, key), f"{path}.{key}")

    def _of_text(self, name: str, schema: JSONObject, path: str) -> Iterator[Named]:
        stem, suffix = _split(path)
        kind, api_group = self._kind_of(stem)
        if kind:
            is_firm = bool(suffix) and kind != "Service" and self._is_described(schema)
            yield Named(path, kind, api_group, self._namespace, name, is_firm=is_firm, is_required=_is_input(schema))

    def _of_mapping(self, value: JSONObject, schema: JSONObject, path: str) -> Iterator[Named]:
        stem, suffix = _split(path)
        is_ref = suffix.startswith("Ref") and not path.endswith(_OWN_FIELDS)
        name = value.get("name")
        if not isinstance(name, str):
            if is_ref and value and not any(isinstance(inner, dict | list) for inner in value.values()):
                yield Named(path, "", None, "", str(value))
            return
        kind, api_group = self._kind_of(stem)
        if isinstance(given := value.get("kind") or child(schema, "kind").get("default"), str):
            kind = given
            api_group = _group_of(value)
        port = value.get("port") if kind == "Service" else None
        has_shape = "kind" not in value and _REFERENCE_FIELDS.issuperset(value)
        if name and (kind or is_ref):
            yield Named(
                path,
                kind,
                api_group,
                str(value.get("namespace") or self._namespace),
                name,
                key=str(value.get("key") or "") if kind in ("Secret", "ConfigMap") else "",
                port=port if isinstance(port, int | str) else "",
                is_firm=(is_ref or has_shape or bool(port)) and self._is_described(schema),
                is_required=value.get("optional") is not True and _is_input(schema),
            )

    def _is_described(self, schema: JSONObject) -> bool:
        """Whether the schema gives a field a type, or there is no schema at all.

        Below a field that a schema leaves free, such as a chart's values, the conventions need not hold.
        """
        return not self._has_schema or bool(schema.get("type"))

    def _kind_of(self, stem: str) -> tuple[str, str | None]:
        """Return the kind with the longest name in which a field's name ends, and its group if that is known."""
        words = [word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z\d]+", stem)]
        for ending in ("".join(words[start:]) for start in range(len(words))):
            if ending in _BUILT_IN:
                return _BUILT_IN[ending], None
            if ending in self._kinds:
                return self._kinds[ending], self._group
        return "", None


def _split(path: str) -> tuple[str, str]:
    """Split the name of a path's last field, such as ``secretKeyRef``, into ``secret`` and ``Ref``."""
    field = path.rpartition(".")[2]
    match = None if field.endswith("ss") else _SUFFIX.search(field)
    if not match or not match[1]:
        return field if field.endswith("ss") else field.removesuffix("s"), ""
    return field[: match.start()], match[1]


def _group_of(reference: JSONObject) -> str | None:
    given = reference.get("group") or reference.get("apiGroup") or str(reference.get("apiVersion")).rpartition("/")[0]
    return str(given) if given and given != "core" else None


def _is_input(schema: JSONObject) -> bool:
    return not _CREATED.search(str(schema.get("description")))


def _selected(value: JSONObject, path: str) -> Iterator[Selected]:
    labels = value.get("matchLabels")
    if (
        path.endswith(("selector", "Selector"))
        and not _PLACE_SELECTOR.search(path)
        and isinstance(labels, dict)
        and labels
    ):
        yield Selected(path, tuple(sorted((key, str(label)) for key, label in labels.items())))
