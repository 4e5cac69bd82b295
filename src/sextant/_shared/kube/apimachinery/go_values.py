"""JSON values as Go prints them in messages."""

from typing import Any

from sextant._shared.kube.apimachinery import field


def go_format(value: Any) -> str:
    """Go's ``%v`` of a decoded JSON document.

    >>> go_format({"b": [1, None], "a": {"c": True}})
    'map[a:map[c:true] b:[1 <nil>]]'
    """
    if isinstance(value, dict):
        return f"map[{' '.join(f'{key}:{go_format(item)}' for key, item in sorted(value.items()))}]"
    if isinstance(value, list):
        return f"[{' '.join(map(go_format, value))}]"
    if value is None:
        return "<nil>"
    return value if isinstance(value, str) else field.format_value(value)
