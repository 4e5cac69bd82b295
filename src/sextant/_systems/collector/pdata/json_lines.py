"""OTLP/JSON requests that are carried as the bodies of log records."""

import re
from collections.abc import Iterator
from typing import Any, Final

from sextant._systems.collector.pdata.otlp_json import from_json
from sextant._systems.collector.pdata.payload import Payload
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.pdata.validation import MalformedError, received

_TOP_KEY: Final = re.compile(r'[{,]\s*"resource_?(spans|metrics|logs|profiles)"\s*:', re.IGNORECASE | re.ASCII)
_SIGNALS: Final = {"spans": Signal.TRACES, "metrics": Signal.METRICS, "logs": Signal.LOGS, "profiles": Signal.PROFILES}


def records_of(logs: Payload) -> Iterator[Any]:
    """Yield the log records of a payload."""
    for resource in logs.message().resource_logs:
        for scope in resource.scope_logs:
            yield from scope.log_records


def signal_of(text: str) -> Signal:
    """Tell the signal of an OTLP/JSON request without parsing it.

    Raises:
        MalformedError: the text is no such request.

    """
    found = _TOP_KEY.search(text)
    if found is None:
        raise MalformedError("it has none of the keys resourceSpans, resourceMetrics and resourceLogs")
    return _SIGNALS[found[1].casefold()]


def payload_of(signal: Signal, text: str) -> Payload:
    """Parse and validate an OTLP/JSON request.

    Raises:
        MalformedError: it is not valid.

    """
    return received(signal, from_json(signal, text.encode()))
