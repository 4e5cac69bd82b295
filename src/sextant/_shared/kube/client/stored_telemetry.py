"""Searches the logs and traces that a Sextant cluster has stored, with the rights of the client's user.

The user sees the namespaces in which they may ``get pods/log``. Every function raises ``StatusError``: 404 if the
cluster stores nothing, 403 if the user may read none of what was asked for, 503 if the collector does not answer.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError, failure
from sextant._shared.kube.client.rest import RestClient

PREFIX: Final = "/telemetry/v1/"
"""The API server's path below which the explorer's queries are, by their names."""
CLUSTER_EXPLORER: Final = "http://127.0.0.1:16686"
"""Where that explorer answers without a sign-in, and so without pods' output and injected instrumentation's data."""


@dataclass(frozen=True, slots=True)
class FailingOperation:
    """An operation of which ``failed`` of ``total`` spans have failed. The details are those of the latest failure."""

    namespace: str
    service: str
    name: str
    pod: str
    failed: int
    total: int
    first: float
    last: float
    message: str
    trace_id: str
    attributes: Mapping[str, str]


async def search(client: RestClient, name: str, /, **parameters: str | int) -> JSONObject:
    """Return the answer to one of the explorer's queries, such as ``logs``. Empty parameters are left out."""
    try:
        return await client.call(
            "GET", PREFIX + name, [(key, str(value)) for key, value in parameters.items() if value]
        )
    except StatusError as error:
        if error.code == 403 and "cannot get path" in str(error):  # how other API servers refuse an unknown path
            raise failure(404, "NotFound", "this cluster stores no logs or traces") from error
        raise


async def failing_spans(
    client: RestClient, namespace: str = "", *, pods: str = "", since_seconds: float = 300
) -> list[FailingOperation]:
    """Return the operations that have recently failed, the most failures first.

    ``pods`` is an RE2 expression for the whole name of a pod.
    """
    answer = await search(client, "failures", namespace=namespace, pods=pods, lookback=f"{since_seconds:f}s")
    return [
        FailingOperation(
            namespace=operation["resource"].get("k8s.namespace.name", ""),
            pod=operation["resource"].get("k8s.pod.name", ""),
            first=operation["first"] / 1e9,
            last=operation["last"] / 1e9,
            message=_message(operation["details"]),
            **{key: operation[key] for key in ("service", "name", "failed", "total", "trace_id", "attributes")},
        )
        for operation in answer["failures"]
    ]


def _message(details: JSONObject) -> str:
    """Return a span's last recorded exception, or else its status message."""
    fields = {key: value for event in details["events"] for key, value in event["attributes"].items()}
    return failure_message(fields, details["message"])


def failure_message(exception: Mapping[str, str], status: str) -> str:
    """Return why a span has failed. An exception without a type, as from Node.js's pg, says less than the status."""
    kind, message = exception.get("exception.type"), exception.get("exception.message", "")
    return ": ".join(filter(None, (kind, message))) if kind else status or message
