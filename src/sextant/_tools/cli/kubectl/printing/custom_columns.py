"""The ``custom-columns`` output format, as in ``-o custom-columns=NAME:.metadata.name``."""

from collections.abc import Callable
from typing import TYPE_CHECKING

import click

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.cli.tables import Columns

if TYPE_CHECKING:
    from sextant._shared.kube.apimachinery import jsonpath
else:
    jsonpath = DeferredModule("sextant._shared.kube.apimachinery.jsonpath")


def custom_columns(spec: str, *, headers: bool = True) -> Callable[[JSONObject], str]:
    """Return a printer for a ``custom-columns`` specification. Missing values are printed as ``<none>``."""
    titles: list[str] = []
    templates: list[jsonpath.Template] = []
    for part in spec.split(","):
        title, separator, path = part.partition(":")
        if not separator or not path:
            raise click.ClickException(f"unexpected custom-columns spec: {part}, expected <header>:<json-path-expr>")
        titles.append(title)
        templates.append(jsonpath.compile_template(path if "{" in path else jsonpath.relaxed(path)))
    columns = Columns()
    pending = [titles] if headers else []

    def render(document: JSONObject) -> str:
        listed = document["items"] if "items" in document and document.get("kind", "").endswith("List") else [document]
        rows = [*pending, *([_cell(template, obj) for template in templates] for obj in listed)]
        pending.clear()
        return columns.format(rows) + "\n" if rows else ""

    return render


def _cell(template: jsonpath.Template, obj: JSONObject) -> str:
    values = [value for found in template.results(obj) for value in found]
    return ",".join(jsonpath.to_text(value) for value in values) if values else "<none>"
