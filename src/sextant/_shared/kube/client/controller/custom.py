"""Custom resources as Python classes: spec and status Structs, and the CRD generated from them."""

import logging
import re
import typing
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller.definition_checks import definition_errors, printer_warnings, unknown_paths
from sextant._shared.kube.client.controller.structural import description_of, schema_of, status_schema
from sextant._shared.kube.client.resources import ResourceType

logger = logging.getLogger("sextant.operator")

_SCALE_PATHS = ("specReplicasPath", "statusReplicasPath", "labelSelectorPath")


class CustomResource[SpecT, StatusT](
    msgspec.Struct, kw_only=True, omit_defaults=True, rename={"api_version": "apiVersion"}
):
    """Base class of custom resources: ``class Database(CustomResource[DatabaseSpec, DatabaseStatus])``.

    Use ``None`` as the second type for a kind without its own status fields; it still has conditions.
    """

    api_version: str = ""
    kind: str = ""
    metadata: JSONObject = msgspec.field(default_factory=dict)
    spec: SpecT
    status: StatusT | None = None

    @property
    def name(self) -> str:
        name: str = self.metadata["name"]
        return name

    @property
    def namespace(self) -> str:
        namespace: str = self.metadata.get("namespace", "")
        return namespace

    @property
    def uid(self) -> str:
        uid: str = self.metadata.get("uid", "")
        return uid

    @property
    def labels(self) -> dict[str, str]:
        return self.metadata.get("labels") or {}

    @property
    def annotations(self) -> dict[str, str]:
        return self.metadata.get("annotations") or {}


@dataclass(frozen=True, slots=True)
class Definition:
    """A custom resource's definition: the arguments of ``@crd`` and the class's spec and status types."""

    resource: ResourceType
    spec: Any
    status: Any
    short: tuple[str, ...] = ()
    printer: Mapping[str, str] = field(default_factory=dict)
    rules: tuple[JSONObject, ...] = ()
    scale: tuple[str, ...] | None = None
    categories: tuple[str, ...] = ()
    is_foreign: bool = False
    """Whether the kind is built in or another controller's.

    The operator then manages neither its CRD nor its status.
    """
    is_storage: bool = True
    is_served: bool = True
    deprecated: bool | str = False
    described: JSONObject = field(default_factory=dict)
    """The schema's keyword ``description``, if there is one."""

    def manifest(self) -> JSONObject:
        """Return the CustomResourceDefinition."""
        resource = self.resource
        return {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{resource.plural}.{resource.group}"},
            "spec": {
                "group": resource.group,
                "scope": "Namespaced" if resource.namespaced else "Cluster",
                "names": {
                    "kind": resource.kind,
                    "listKind": f"{resource.kind}List",
                    "plural": resource.plural,
                    "singular": resource.kind.lower(),
                    **({"shortNames": list(self.short)} if self.short else {}),
                    **({"categories": list(self.categories)} if self.categories else {}),
                },
                "versions": [self._version()],
            },
        }

    def _version(self) -> JSONObject:
        spec = schema_of(self.spec)
        if self.rules:
            spec["x-kubernetes-validations"] = list(self.rules)
        properties = {"spec": spec, "status": status_schema(self.status)}
        subresources: JSONObject = {"status": {}}
        if self.scale:
            subresources["scale"] = dict(zip(_SCALE_PATHS, self.scale, strict=False))
        schema = {**self.described, "type": "object", "required": ["spec"], "properties": properties}
        version: JSONObject = {
            "name": self.resource.version,
            "served": self.is_served,
            "storage": self.is_storage,
            "schema": {"openAPIV3Schema": schema},
            "subresources": subresources,
        }
        if self.deprecated:
            version["deprecated"] = True
            if isinstance(self.deprecated, str):
                version["deprecationWarning"] = self.deprecated
        if self.printer:
            version["additionalPrinterColumns"] = printer_columns(self.printer, properties)
        return version


def cel(rule: str, message: str = "") -> JSONObject:
    """Build a CEL validation rule for ``@crd(rules=…)``.

    In the rule, ``self`` is the spec and ``oldSelf`` the previous spec.
    """
    return {"rule": rule, **({"message": message} if message else {})}


def crd[R: CustomResource[Any, Any]](
    *,
    group: str,
    version: str = "v1",
    plural: str = "",
    scope: typing.Literal["Namespaced", "Cluster"] = "Namespaced",
    short: Sequence[str] = (),
    printer: Mapping[str, str] | None = None,
    rules: Sequence[JSONObject] = (),
    scale: tuple[str, str] | tuple[str, str, str] | None = None,
    categories: Sequence[str] = (),
    kind: str = "",
    storage: bool = True,
    served: bool = True,
    deprecated: bool | str = False,
) -> Callable[[type[R]], type[R]]:
    """Class decorator that declares a custom resource. ``definition_of(cls).manifest()`` returns its CRD.

    ``plural`` defaults to the lower-case class name plus "s", and ``short`` lists short names. ``printer`` maps column
    headings to JSON paths. ``rules`` are CEL validation rules built with ``cel``. ``scale`` holds the paths of the spec
    and status replica fields, for the scale subresource. An autoscaler needs a third, that of a string with the pods'
    label selector.

    Further versions are classes with the same ``kind``, which defaults to the class name; all but one have
    ``storage=False``. Clients of a ``deprecated`` version get a warning, with your text if you give one.
    A version with ``served=False`` answers no requests, but objects that are stored in it stay readable.

    A type without a schema, or an invalid name, default, rule or path, raises TypeError or ValueError at once.
    """

    def define(cls: type[R]) -> type[R]:
        spec, status = _parameters(cls)
        name = kind or cls.__name__
        if "." not in group or scope not in ("Namespaced", "Cluster"):
            raise ValueError(
                f"{cls.__name__}: the group must be a domain such as example.com, and the scope Namespaced or Cluster: "
                f"got {group!r} and {scope!r}"
            )
        if isinstance(categories, str) or isinstance(short, str) or any(isinstance(rule, str) for rule in rules):
            raise TypeError(f"{name}: short and categories are lists of names, and rules is a list of cel(...)")
        if scale is not None and len(scale) not in (2, 3):
            raise ValueError(f"{name}: scale has two paths of replicas, and may have one of a selector: got {scale!r}")
        if not plural and re.search(r"([^aeiou]y|s|x|ch|sh)$", name):
            logger.warning("the resource of %s is %ss: name another with @crd(plural=...)", name, name.lower())
        resource = ResourceType(group, version, plural or f"{name.lower()}s", name, namespaced=scope == "Namespaced")
        definition = Definition(
            resource,
            spec,
            status,
            tuple(short),
            printer or {},
            tuple(rules),
            scale,
            tuple(categories),
            is_storage=storage,
            is_served=served,
            deprecated=deprecated,
            described=description_of(cls),
        )
        _check(cls.__name__, definition)
        _DEFINITIONS[cls] = definition
        return cls

    return define


def _check(name: str, definition: Definition) -> None:
    """Raise TypeError or ValueError for a mistake in the definition of the class ``name``."""
    try:
        manifest = definition.manifest()
    except NameError:
        return  # an annotation names a class further down in the module: the API server will check the definition
    if errors := list(definition_errors(manifest)):
        raise ValueError(f"{name}: {'; '.join(errors)}")
    for warning in printer_warnings(manifest):
        logger.warning("%s: %s", name, warning)
    for path in unknown_paths(manifest):
        logger.warning("%s has no field %s, which @crd names in printer or scale", name, path)


def merged_manifests(definitions: Sequence[Definition]) -> list[JSONObject]:
    """Return one CustomResourceDefinition per kind, with all its versions and the names of its storage version.

    Raises:
        ValueError: a kind has no storage version, or several.

    """
    kinds: dict[str, dict[str, Definition]] = {}
    for definition in definitions:
        kinds.setdefault(definition.resource.group_resource, {})[definition.resource.version] = definition
    manifests = []
    for name, versions in kinds.items():
        stored = [version for version in versions.values() if version.is_storage]
        if len(stored) != 1:
            raise ValueError(f"{name} has {len(stored)} storage versions: give all but one @crd(storage=False)")
        manifests.append(stored[0].manifest())
        manifests[-1]["spec"]["versions"] = [version.manifest()["spec"]["versions"][0] for version in versions.values()]
    return manifests


def foreign(resource: ResourceType) -> Definition:
    """Return the Definition for a kind without a ``@crd`` class: a built-in kind or another controller's."""
    return Definition(resource, None, type(None), is_foreign=True)


def definition_of(cls: type[CustomResource[Any, Any]]) -> Definition:
    """Return the definition of a decorated class.

    Raises:
        TypeError: the class was not decorated.

    """
    try:
        return _DEFINITIONS[cls]
    except KeyError:
        raise TypeError(f"{cls.__name__} is no kind of the API: decorate it with @crd(group=…)") from None


def resource_type(kind: Any) -> ResourceType:
    """Return the ``ResourceType`` of a ``@crd`` class, which the REST client takes. A ``ResourceType`` is its own."""
    if not isinstance(kind, ResourceType | type):
        raise TypeError(f"{kind!r} is neither a ResourceType, such as resources.DEPLOYMENTS, nor a @crd class")
    return kind if isinstance(kind, ResourceType) else definition_of(kind).resource


_DEFINITIONS: dict[type[Any], Definition] = {}


def _parameters(cls: type[Any]) -> tuple[Any, Any]:
    for base in getattr(cls, "__orig_bases__", ()):
        if typing.get_origin(base) is CustomResource:
            spec, status = typing.get_args(base)
            return spec, status
    raise TypeError(f"{cls.__name__} must be a subclass of CustomResource[Spec, Status]")


def printer_columns(paths: Mapping[str, str], properties: JSONObject) -> list[JSONObject]:
    """Build a CRD's ``additionalPrinterColumns``, ending with the Age column.

    ``paths`` maps headings to JSON paths. The column types come from the schema ``properties``.
    """
    age = {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}
    return [*(_column(name, path, properties) for name, path in paths.items()), age]


def _column(name: str, path: str, properties: JSONObject) -> JSONObject:
    """Build a CRD printer column with the heading ``name`` for the JSON ``path``.

    Its type is that of the field at the path in the schema ``properties``.
    """
    schema: JSONObject = {"properties": properties}
    for part in path.strip(".").split("."):
        schema = (schema.get("properties") or {}).get(part) or {}
    kind = schema.get("type", "string")
    return {"name": name, "type": kind if kind in {"integer", "number", "boolean"} else "string", "jsonPath": path}
