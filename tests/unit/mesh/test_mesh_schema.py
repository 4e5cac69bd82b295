"""The TypedDicts that the generators are checked against agree with Envoy's protobuf descriptors."""

import pkgutil
from collections.abc import Mapping, Sequence
from importlib import import_module
from types import UnionType
from typing import get_args, get_origin, get_type_hints, is_typeddict

from sextant.mesh.generate import schema
from sextant.mesh.generate.schema.core import Empty, Extension
from sextant.mesh.xds.types import message_class

MODULES = [import_module(f"{schema.__name__}.{module.name}") for module in pkgutil.iter_modules(schema.__path__)]
CLASSES = {value for module in MODULES for value in vars(module).values() if is_typeddict(value)}
MESSAGE_NAMES = {
    kind: kind.__doc__.split()[0] for kind in CLASSES if kind.__doc__.startswith(("envoy.", "xds.", "opentelemetry."))
}


def parts(hint):
    """Yield a type hint and all hints inside it."""
    yield hint
    for argument in get_args(hint):
        yield from parts(argument)


def is_container(hint):
    alternatives = get_args(hint) if isinstance(hint, UnionType) else [hint]
    return any(get_origin(alternative) in (Sequence, list, Mapping, dict) for alternative in alternatives)


def test_each_field_is_envoys_with_its_cardinality_and_message():
    assert len(MESSAGE_NAMES) > 100
    for kind, name in MESSAGE_NAMES.items():
        fields = message_class(name).DESCRIPTOR.fields_by_name
        for key, hint in get_type_hints(kind).items():
            assert key in fields, f"{name} has no field {key}"
            field, inner = fields[key], fields[key].message_type
            if inner is None:
                assert is_container(hint) == field.is_repeated, field.full_name
                continue
            assert is_container(hint) or not field.is_repeated, field.full_name
            if inner.GetOptions().map_entry:
                inner = inner.fields_by_name["value"].message_type
            for nested in filter(is_typeddict, parts(hint)):
                if nested is Extension:
                    assert {"name", "typed_config"} <= set(inner.fields_by_name), field.full_name
                elif nested is not Empty:
                    assert MESSAGE_NAMES[nested] == inner.full_name, field.full_name
