"""Validation of received OTLP requests, so that one client's malformed data cannot corrupt a merged batch.

Validation reads the request fully, but keeps the original bytes. Invalid UTF-8, which the Collector passes on but
strict parsers reject, is replaced with U+FFFD. Former fields are converted, and IDs of zeros are left out.
"""

from functools import cache
from typing import Any, Final

from google.protobuf.message import DecodeError

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.otlp_compat.conform import conformed, with_valid_text
from sextant._shared.wire.protobuf import decode_limits
from sextant._systems.collector.pdata.decode_limits import exceeds_decode_limit
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES, NOBODY, Client, Payload
from sextant._systems.collector.pdata.profiles import inline_strings
from sextant._systems.collector.pdata.shallow import count_decoded, count_items
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.pdata.wire_check import Checker

TOO_MANY_MESSAGES: Final = decode_limits.TOO_MANY_MESSAGES


class MalformedError(SextantError):
    """A request is not valid OTLP for its signal."""


def received(signal: Signal, data: bytes, client: Client = NOBODY, *, keeps_message: bool = False) -> Payload:
    """Validate a request and wrap it in a payload. ``keeps_message`` caches the decoded message for later use.

    Raises:
        MalformedError: the request is not valid OTLP for this signal.

    """
    kind = MESSAGE_TYPES[signal]
    if exceeds_decode_limit(kind.DESCRIPTOR, data):
        raise MalformedError(TOO_MANY_MESSAGES)
    checkpoint()
    # The checker neither counts the samples of profiles nor follows their references to the dictionary.
    if prefers_encoded() and signal is not Signal.PROFILES and (count := _checker(signal).count(data)) >= 0:
        return Payload(
            signal, (data,), client, counts=(count,), message=kind.FromString(data) if keeps_message else None
        )
    if signal is not Signal.PROFILES:
        data = _conformed(kind, data)
    try:
        message = kind.FromString(data)
    except DecodeError as error:
        data = _repaired(kind, data, error)
        message = kind.FromString(data)
    if signal is Signal.PROFILES:
        try:
            data = message.SerializeToString() if inline_strings(message) else data
        except ValueError as error:
            raise MalformedError(str(error)) from None
    checkpoint()
    count = count_items(signal, data) if signal is Signal.PROFILES else count_decoded(signal, message)
    return Payload(signal, (data,), client, counts=(count,), message=message if keeps_message else None)


@cache
def _checker(signal: Signal) -> Checker:
    return Checker(MESSAGE_TYPES[signal].DESCRIPTOR)


def _conformed(kind: Any, data: bytes) -> bytes:
    try:
        return conformed(kind.DESCRIPTOR, data)
    except DecodeError as error:
        raise MalformedError(f"proto: {error}") from None
    except ValueError as error:
        raise MalformedError(str(error)) from None


def _repaired(kind: Any, data: bytes, error: DecodeError) -> bytes:
    """Return the request with invalid UTF-8 replaced, if that is its only error."""
    try:
        return with_valid_text(kind.DESCRIPTOR, data)
    except DecodeError:
        raise MalformedError(f"proto: {error}") from None
