"""The encodings of the Kafka receiver: from a record's value to a payload."""

from collections.abc import Callable
from typing import Any

import orjson

from sextant._systems.collector.component import Payload, Signal
from sextant._systems.collector.pdata.charsets import charset_named
from sextant._systems.collector.pdata.decode_limits import json_exceeds_decode_limit
from sextant._systems.collector.pdata.otlp_json import from_json
from sextant._systems.collector.pdata.validation import TOO_MANY_MESSAGES, MalformedError, received
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.records import log_records

type Decoder = Callable[[bytes, int], Payload]
"""Decodes a value that was observed at a time in Unix nanoseconds. Raises ``MalformedError``."""


def decoder(signal: Signal, encoding: str) -> Decoder:
    """Return the decoder of an encoding.

    Raises:
        ValueError: the signal has no such encoding.

    """
    if encoding == "otlp_proto":
        return lambda value, _: received(signal, value)
    if encoding == "otlp_json":
        return lambda value, _: received(signal, from_json(signal, value))
    bodies: dict[str, Callable[[bytes], Any]] = {"raw": bytes, "json": _json}
    body = bodies.get(encoding)
    if encoding == "text" or encoding.startswith("text_"):
        body = charset_named(encoding[5:] or "utf-8").decode
    if body is None or signal is not Signal.LOGS:
        valid = ["otlp_proto", "otlp_json", *(["raw", "json", "text", "text_CHARSET"] if signal is Signal.LOGS else [])]
        raise ValueError(f'{signal}: encoding "{encoding}" is not supported (valid values: {valid})')
    return lambda value, now: Payload.of(signal, log_records([Entry(body(value), observed=now)]))


def _json(value: bytes) -> Any:
    if json_exceeds_decode_limit(value):
        raise MalformedError(TOO_MANY_MESSAGES)
    try:
        return orjson.loads(value)
    except orjson.JSONDecodeError as error:
        raise MalformedError(f"cannot unmarshal JSON: {error}") from error
