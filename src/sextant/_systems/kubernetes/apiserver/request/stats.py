"""Request count and latency metrics, with kube-apiserver's names and labels."""

from typing import Final

from sextant._shared.foundation.instruments import Meter
from sextant._systems.kubernetes.apiserver.request.classes import MUTATING, READ_ONLY
from sextant._systems.kubernetes.apiserver.request.path import RequestInfo

_VERBS: Final = {"create": "POST", "update": "PUT", "deletecollection": "DELETE"} | {
    verb: verb.upper()
    for verb in ("get", "list", "watch", "post", "put", "patch", "delete", "head", "options", "proxy")
}
_BOUNDS: Final = (0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 1, 2, 5, 10, 30, 60)
_LABELS: Final = ("group", "version", "resource", "subresource", "scope", "verb")
_DURATION: Final = "apiserver_request_duration_seconds"


class RequestStats:
    """Request metrics. A resource is used as a label only after a successful request, which bounds cardinality."""

    def __init__(self, requests: dict[tuple[str, str, int], int] | None = None) -> None:
        self.requests = {} if requests is None else requests
        """Request counts by verb, resource and status code."""
        self._served: set[tuple[str, ...]] = set()
        self._meter = Meter()
        self._total = self._meter.counter("apiserver_request_total", "Requests answered.", "code", *_LABELS)
        self._seconds = self._meter.histogram(
            _DURATION, "Time until the reply began, or a list was sent.", _BOUNDS, *_LABELS
        )
        self._terminated = self._meter.counter(
            "apiserver_request_terminations_total", "Requests given up in self-defence.", "code", *_LABELS
        )
        self.in_flight = self._meter.gauge("apiserver_current_inflight_requests", "Open requests.", "request_kind")
        for kind in (READ_ONLY, MUTATING):
            self.in_flight.set(0, kind)

    def count(self, info: RequestInfo, code: int, seconds: float = 0.0, *, is_terminated: bool = False) -> None:
        resource = (info.group, info.version, info.resource, info.subresource)
        if code < 300:
            self._served.add(resource)
        elif resource not in self._served:
            resource = ("", "", "", "")
        verb = info.verb if info.verb in _VERBS else "other"
        key = (verb, info.group_resource if resource[2] else "", code)
        self.requests[key] = self.requests.get(key, 0) + 1
        labels = (*resource, _scope(info), _VERBS.get(verb, verb))
        self._total.inc(str(code), *labels)
        if is_terminated:
            self._terminated.inc(str(code), *labels)
        if verb != "watch":
            self._seconds.observe(seconds, *labels)

    def lines(self) -> list[str]:
        """Return the request metrics in the Prometheus text format.

        The SLI duration metric equals the total duration here; upstream subtracts the time spent in webhooks.
        """
        sli = (line.replace(_DURATION, "apiserver_request_sli_duration_seconds", 1) for line in self._seconds.lines())
        return [*self._meter.lines(), *sli]


def _scope(info: RequestInfo) -> str:
    if not info.is_resource:
        return ""
    if info.name or info.verb == "create":
        return "resource"
    return "namespace" if info.namespace else "cluster"
