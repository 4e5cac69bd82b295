"""Semantic equality of built-in objects: quantities count by amount, so ``1Gi`` equals ``1073741824``.

Upstream has ``equality.Semantic.DeepEqual``. Here one side takes the other's spelling, and ``==`` does the rest.
"""

from typing import Any

from sextant._shared.kube.apimachinery.quantity import Quantity, QuantityError
from sextant._shared.kube.apimachinery.schema import Schema
from sextant._shared.kube.apimachinery.steps import count_step


def respelled(old: Any, new: Any, schema: Schema | None) -> Any:
    """Return ``old``, with each quantity whose amount is the same in ``new`` written as it is there.

    Neither is modified. The result shares with ``old`` the parts in which they agree.
    """
    if schema is None or type(old) is not type(new) or old == new:
        return old
    if schema.type_name == "ObjectMeta":  # differs in most updates, and has no quantities
        return old
    if isinstance(old, dict):
        out = dict(old)
        for name, value in old.items():
            count_step()
            if value != new.get(name):
                out[name] = respelled(value, new.get(name), schema.child(name))
        return out
    if isinstance(old, list):
        paired = [respelled(before, after, schema.items) for before, after in zip(old, new, strict=False)]
        return paired + old[len(new) :]
    return new if schema.format == "quantity" and _is_same_amount(old, new) else old


def _is_same_amount(left: Any, right: Any) -> bool:
    try:
        return Quantity.parse(left) == Quantity.parse(right)
    except QuantityError:
        return False
