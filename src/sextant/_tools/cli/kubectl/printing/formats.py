"""The formats of ``-o`` that print objects: json, yaml, name, jsonpath and custom-columns.

A printer turns one document (an object, or a List of them) into text; equal documents give equal bytes.
"""

import json
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.encodings import read_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.terminal import escape_terminal
from sextant._tools.cli.kubectl.printing.custom_columns import custom_columns

if TYPE_CHECKING:
    from sextant._shared.kube.apimachinery import jsonpath
else:
    jsonpath = DeferredModule("sextant._shared.kube.apimachinery.jsonpath")

type Printer = Callable[[JSONObject], str]

TABLES = ("", "wide")
PLAIN = ("json", "name", "wide", "yaml")
WITH_ARGUMENT = ("custom-columns", "custom-columns-file", "jsonpath", "jsonpath-as-json", "jsonpath-file")


def printer_for(output: str, *, headers: bool = True) -> Printer | None:
    """Return the printer for an ``-o`` value, or None for a table.

    An unknown value is an error that lists the valid ones.
    """
    if output in TABLES:
        return None
    if output in _PRINTERS:
        return _PRINTERS[output]
    name, separator, argument = output.partition("=")
    if name in WITH_ARGUMENT:
        if not separator or not argument:
            raise click.ClickException(f"template format specified but no template given: -o {name}=...")
        return _with_argument(name, argument, headers=headers)
    allowed = ",".join(sorted((*PLAIN, *WITH_ARGUMENT)))
    raise click.ClickException(
        f'unable to match a printer suitable for the output format "{output}", allowed formats are: {allowed}'
    )


def _with_argument(name: str, argument: str, *, headers: bool) -> Printer:
    if name.endswith("-file"):
        argument = read_text(Path(argument))
    if name == "custom-columns-file":
        heads, _, paths = argument.strip().partition("\n")
        argument = ",".join(f"{head}:{path}" for head, path in zip(heads.split(), paths.split(), strict=True))
    try:
        if name.startswith("custom-columns"):
            return custom_columns(argument, headers=headers)
        template = jsonpath.compile_template(_braced(argument))
    except jsonpath.JSONPathError as error:
        raise click.ClickException(f"error parsing {name} {argument}, {error}") from error
    if name == "jsonpath-as-json":
        return lambda document: _json([obj for found in template.results(document) for obj in found])
    return lambda document: _render(template, document, argument)


def _braced(text: str) -> str:
    """Wrap a JSONPath in braces if it has none, as kubectl does."""
    return text if "{" in text else jsonpath.relaxed(text)


def _render(template: jsonpath.Template, document: JSONObject, text: str) -> str:
    try:
        return template.render(document)
    except jsonpath.JSONPathError as error:
        raise click.ClickException(f"error executing jsonpath {json.dumps(text)}: {error}") from error


def _json(document: Any) -> str:
    return json.dumps(document, indent=4, sort_keys=True, ensure_ascii=False) + "\n"


def _yaml(document: JSONObject) -> str:
    return yamlio.dump(document)


def _name(document: JSONObject) -> str:
    return "".join(f"{escape_terminal(_qualified(obj))}\n" for obj in items_of(document))


def _qualified(obj: JSONObject) -> str:
    group = obj["apiVersion"].rpartition("/")[0]
    kind = obj["kind"].lower()
    return f"{kind}.{group}/{obj['metadata']['name']}" if group else f"{kind}/{obj['metadata']['name']}"


def items_of(document: JSONObject) -> list[JSONObject]:
    """Return the items of a List, or any other object as a one-item list."""
    if document.get("kind", "").endswith("List") and "items" in document:
        return list(document["items"])
    return [document]


def without_managed_fields(obj: JSONObject) -> JSONObject:
    metadata = {key: value for key, value in obj.get("metadata", {}).items() if key != "managedFields"}
    return {**obj, "metadata": metadata}


_PRINTERS: dict[str, Printer] = {"json": _json, "yaml": _yaml, "name": _name}
