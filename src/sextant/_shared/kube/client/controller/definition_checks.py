"""Finds the mistakes in a generated CustomResourceDefinition that an API server would refuse at installation."""

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.apimachinery.jsonpath import JSONPathError, compile_template
from sextant._shared.kube.apimachinery.schema import check_structural, compile_schema
from sextant._shared.kube.apimachinery.validation import dns1035_label, dns1123_subdomain

if TYPE_CHECKING:
    from sextant._shared.kube.apimachinery import cel
    from sextant._shared.kube.apimachinery.cel import types as cel_types
else:  # most operators have no rules
    cel = DeferredModule("sextant._shared.kube.apimachinery.cel")
    cel_types = DeferredModule("sextant._shared.kube.apimachinery.cel.types")

_SIMPLE_PATH = re.compile(r"(\.[^.\[\]\\]+)+")
_SCALE_PREFIXES = ((".spec.",), (".status.",), (".spec.", ".status."))
_MAX_WARNING_BYTES = 256


def definition_errors(manifest: JSONObject) -> Iterator[str]:
    """Yield the errors in the names, schema, defaults, CEL rules and paths of a definition with one version.

    The cost of CEL rules is left to the API server.
    """
    spec = manifest["spec"]
    names, version = spec["names"], spec["versions"][0]
    yield from (f"group {spec['group']!r}: {problem}" for problem in dns1123_subdomain(spec["group"]))
    labels = [("version", version["name"]), ("plural", names["plural"]), ("kind", names["singular"])]
    labels += [("short", name) for name in names.get("shortNames", ())]
    labels += [("categories", name) for name in names.get("categories", ())]
    for argument, name in labels:
        yield from (f"{argument} {name!r}: {problem}" for problem in dns1035_label(name))
    root = version["schema"]["openAPIV3Schema"]
    if structural := check_structural(root):
        yield from map(str, structural)
    else:
        for name, schema in root["properties"].items():
            yield from _schema_errors(schema, Path(name))
    for column in version.get("additionalPrinterColumns", ()):
        if not column["jsonPath"].startswith((".", "{.", "[")):
            yield f"printer {column['name']!r}: the path {column['jsonPath']!r} must begin with a dot"
    for path, prefixes in zip(version["subresources"].get("scale", {}).values(), _SCALE_PREFIXES, strict=False):
        if not (_SIMPLE_PATH.fullmatch(path) and path.startswith(prefixes)):
            yield f"scale: the path {path!r} must begin with {' or '.join(prefixes)} and have no index"
    warning = version.get("deprecationWarning", "")
    if len(warning.encode()) > _MAX_WARNING_BYTES or not warning.isprintable():
        yield f"deprecated: {warning!r} must be one line of at most {_MAX_WARNING_BYTES} bytes"


def printer_warnings(manifest: JSONObject) -> Iterator[str]:
    """Yield a warning for each printer column whose path is malformed."""
    for column in manifest["spec"]["versions"][0].get("additionalPrinterColumns", ()):
        path = column["jsonPath"]
        subject = f"printer {column['name']!r}: the path {path!r}"
        if not path.startswith("."):
            yield f"{subject} must begin with a dot, or an API server refuses the definition"
            continue
        try:
            compile_template(f"{{{path}}}")
        except JSONPathError as error:
            yield f"{subject} is malformed, so the column stays empty: {error}"


def unknown_paths(manifest: JSONObject) -> Iterator[str]:
    """Yield the paths of printer columns and of the scale subresource that name no field. Servers accept these."""
    version = manifest["spec"]["versions"][0]
    columns = (column["jsonPath"] for column in version.get("additionalPrinterColumns", ()))
    for path in (*columns, *version["subresources"].get("scale", {}).values()):
        if not _SIMPLE_PATH.fullmatch(path) or path.split(".")[1] in ("metadata", "apiVersion", "kind"):
            continue
        schema = version["schema"]["openAPIV3Schema"]
        for name in path.split(".")[1:]:
            if "properties" not in schema:
                break
            if (schema := schema["properties"].get(name)) is None:
                yield path
                break


def _schema_errors(schema: JSONObject, path: Path) -> Iterator[str]:
    if schema.get("default") is not None:
        yield from (f"default of {error}" for error in compile_schema(schema).validate(schema["default"], path))
    for rule in schema.get("x-kubernetes-validations", ()):
        own = cel.type_of_schema(schema, is_root=False)
        variables = {"self": own, "oldSelf": cel_types.optional_of(own) if rule.get("optionalOldSelf") else own}
        try:
            if cel.compile_expression(rule.get("rule", ""), variables).type.name not in ("bool", "dyn"):
                yield f"{path}: the rule {rule['rule']!r} must evaluate to a bool"
        except cel.CompileError as error:
            yield f"{path}: the rule does not compile: {error}"
    for name, member in schema.get("properties", {}).items():
        yield from _schema_errors(member, path.child(name))
    for keyword in ("items", "additionalProperties"):
        if isinstance(schema.get(keyword), dict):
            yield from _schema_errors(schema[keyword], path.key("*"))
