"""Checks of dynamic resource allocation that need more than the object: CEL selectors and admin access."""

from collections.abc import Iterator
from typing import Any

from sextant._shared.kube.apimachinery import field, meta, status
from sextant._shared.kube.apimachinery.cel import CompileError
from sextant._shared.kube.apimachinery.cel.types import BOOL, DYN
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.gvk import GroupKind
from sextant._shared.kube.kinds.device_selectors import compile_selector
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister

_GROUP = "resource.k8s.io"
_ADMIN_LABEL = "resource.kubernetes.io/admin-access"


class DeviceChecks(BasePlugin):
    """Rejects device selectors that do not compile, and admin access in a namespace that is not labelled for it."""

    name = "DeviceChecks"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    async def validate(self, request: AdmissionRequest) -> None:
        resource = request.registered.resource
        if resource.group != _GROUP or request.new is None or resource.kind == "ResourceSlice":
            return
        errors = [
            error
            for source, path in _added(request, "expression")
            for error in _check_selector(source, path.child("expression"))
        ]
        if admin_paths := [path for _, path in _added(request, "adminAccess")]:
            namespace = await self._live.find("", "namespaces", "", request.namespace)
            if meta.labels(namespace or {}).get(_ADMIN_LABEL) != "true":
                text = f"admin access to devices requires the `{_ADMIN_LABEL}: true` label on the containing namespace"
                errors.append(field.forbidden(f"{str(admin_paths[0]).removesuffix('.exactly')}.adminAccess", text))
        if errors:
            raise status.invalid(GroupKind(_GROUP, resource.kind), request.name, errors)


def _added(request: AdmissionRequest, name: str) -> list[tuple[Any, Path]]:
    """Return the values of the fields called ``name`` that the request adds, with the paths of their structs."""
    known = [value for value, _ in _values(request.old, name, Path())]
    return [(value, path) for value, path in _values(request.new, name, Path()) if value not in known]


def _values(node: Any, name: str, path: Path) -> Iterator[tuple[Any, Path]]:
    if isinstance(node, list):
        for position, item in enumerate(node):
            yield from _values(item, name, path.index(position))
    elif isinstance(node, dict):
        if node.get(name):
            yield node[name], path
        for key in node.keys() - {"metadata", "opaque", "data"}:  # their keys are the user's
            yield from _values(node[key], name, path.child(key))


def _check_selector(source: str, path: Path) -> Iterator[FieldError]:
    try:
        found = compile_selector(source).type
    except CompileError as error:
        yield field.invalid(path, source, f"compilation failed: {error}")
        return
    if found not in (BOOL, DYN):
        yield field.invalid(path, source, f"must evaluate to bool or the unknown type, not {found}")
