"""``--sort-by``: sorting rows and objects by a JSONPath."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

import click

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject

if TYPE_CHECKING:
    from sextant._shared.kube.apimachinery import jsonpath, quantity
else:
    jsonpath = DeferredModule("sextant._shared.kube.apimachinery.jsonpath")
    quantity = DeferredModule("sextant._shared.kube.apimachinery.quantity")


@dataclass(frozen=True, slots=True)
class Key:
    """A field's place in the order. As in kubectl, amounts count only if both fields have one."""

    is_present: bool
    amount: float | None
    words: list[tuple[int, int | str]]

    def __lt__(self, other: Key) -> bool:
        if self.amount is not None and other.amount is not None:
            return (self.amount, self.words) < (other.amount, other.words)
        return (self.is_present, self.words) < (other.is_present, other.words)


def sort_key(path: str) -> Callable[[JSONObject], Key]:
    """Return a sort key function: missing fields first, two numbers or quantities by amount, else natural order."""
    try:
        template = jsonpath.compile_template(path if "{" in path else jsonpath.relaxed(path))
    except jsonpath.JSONPathError as error:
        raise click.ClickException(f"--sort-by: {error}") from error

    def key(obj: JSONObject) -> Key:
        values = [value for found in template.results(obj) for value in found]
        if not values or values[0] is None:
            return Key(False, None, [])
        text = jsonpath.to_text(values[0])
        if isinstance(values[0], int | float):
            return Key(True, float(values[0]), _natural(text))
        try:
            return Key(True, quantity.Quantity.parse(text).as_float(), _natural(text))
        except quantity.QuantityError:
            return Key(True, None, _natural(text))

    return key


def _natural(text: str) -> list[tuple[int, int | str]]:
    return [(0, int(part)) if part.isdigit() else (1, part) for part in re.split(r"(\d+)", text) if part]
