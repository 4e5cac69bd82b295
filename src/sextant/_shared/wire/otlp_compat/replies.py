"""The reply to an export request that was accepted, but not kept whole."""

from collections.abc import Iterable

import orjson
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsPartialSuccess,
    ExportMetricsServiceResponse,
)


def partial_success(dropped: Iterable[str], *, is_json: bool) -> bytes:
    """Return a partial success whose message tells what was dropped. The encoding is the same for all signals."""
    message = "; ".join(sorted(dropped))[:1024]
    if is_json:
        return orjson.dumps({"partialSuccess": {"errorMessage": message}})
    return ExportMetricsServiceResponse(
        partial_success=ExportMetricsPartialSuccess(error_message=message)
    ).SerializeToString()
