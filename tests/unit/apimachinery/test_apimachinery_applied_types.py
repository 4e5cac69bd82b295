"""An applied custom resource is refused for a scalar of a wrong type, even in a field that the write discards."""

import pytest

from sextant._shared.kube.apimachinery.schema import compile_schema
from sextant._shared.kube.apimachinery.typed import TypedError, field_set


@pytest.mark.parametrize(
    ("declared", "right", "wrong"), [("string", "1", 1), ("integer", 1, True), ("boolean", True, 1)]
)
def test_scalars_have_their_declared_type(declared, right, wrong):
    schema = compile_schema({"type": "object", "properties": {"a": {"type": declared}}})
    assert field_set({"a": right}, schema, strict=True) == field_set({"a": wrong}, schema) == {"f:a": {}}
    with pytest.raises(TypedError, match=r"^\.a: expected "):
        field_set({"a": wrong}, schema, strict=True)
