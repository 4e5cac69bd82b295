"""Finds out whether an encoded OTLP request is in today's form, and converts it if not."""

from typing import Any

from google.protobuf.unknown_fields import UnknownFieldSet

from sextant._shared.foundation.concurrency.timeslices import checkpoint, with_checkpoints
from sextant._shared.wire.otlp_compat.schemas import (
    FORMER_NUMBERS,
    ID_SIZES,
    any_text_type,
    summary_type,
    upgradable_type,
)
from sextant._shared.wire.otlp_compat.upgrade import upgrade
from sextant._shared.wire.protobuf.decode_limits import TOO_MANY_MESSAGES, exceeds_decode_limit


def conformed(descriptor: Any, data: bytes) -> bytes:
    """Return a request for traces, metrics or logs in today's form. That is ``data`` itself if it needs no change.

    Fields that no version of OTLP has are kept. Strings are not checked for UTF-8.

    Raises:
        DecodeError: the request is not protobuf.
        ValueError: a field has a wrong type, as in the request of another signal, or an item's own ID has a wrong
            length.

    """
    if not _needs_upgrade(summary_type(descriptor).FromString(data)):
        return data
    kind = upgradable_type(descriptor)
    if exceeds_decode_limit(kind.DESCRIPTOR, data):
        raise ValueError(TOO_MANY_MESSAGES)
    message = kind.FromString(data)
    upgrade(message)
    upgraded: bytes = message.SerializeToString()
    _needs_upgrade(summary_type(descriptor).FromString(upgraded))  # it checks the types in what was converted
    return upgraded


def _needs_upgrade(summary: Any) -> bool:
    """Whether a message of ``summary_type`` has a former field or an ID to correct. A wrong type is a ValueError."""
    checkpoint()
    descriptor = summary.DESCRIPTOR
    is_needed = False
    unknown_fields: Any = UnknownFieldSet(summary)
    for unknown in with_checkpoints(unknown_fields):
        if known := descriptor.fields_by_number.get(unknown.field_number):
            raise ValueError(f"proto: wrong wireType = {unknown.wire_type} for field {descriptor.name}.{known.name}")
        is_needed |= unknown.field_number in FORMER_NUMBERS.get(descriptor.name, ())
    for field, value in summary.ListFields():
        if field.message_type is not None:
            is_needed |= _needs_upgrade(value)
        elif size := ID_SIZES.get(field.name):
            ids = set(value)
            is_needed |= bytes(size) in ids or not set(map(len, ids)) <= {0, size}
    return is_needed


def with_valid_text(descriptor: Any, data: bytes) -> bytes:
    """Return a request with invalid UTF-8 replaced by U+FFFD. Anything else that is malformed is a ``DecodeError``."""
    message = any_text_type(descriptor).FromString(data)
    _repair_text(descriptor, message)
    repaired: bytes = message.SerializeToString()
    return repaired


def _repair_text(descriptor: Any, message: Any) -> None:
    checkpoint()
    for field, value in message.ListFields():
        declared = descriptor.fields_by_number[field.number]
        is_list = field.default_value == []
        if declared.message_type is not None:
            for inner in value if is_list else (value,):
                _repair_text(declared.message_type, inner)
        elif declared.type == declared.TYPE_STRING and is_list:
            value[:] = [_readable(text) for text in value]
        elif declared.type == declared.TYPE_STRING:
            setattr(message, field.name, _readable(value))


def _readable(text: bytes) -> bytes:
    return text.decode("utf-8", "replace").encode()
