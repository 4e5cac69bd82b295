"""The inference server's web page and Prometheus metrics."""

from collections.abc import Iterator
from pathlib import Path

from sextant.addons.inference.catalogue import Catalogue, Version
from sextant.addons.inference.protocol.http import json_reply
from sextant.foundation.instruments import Meter
from sextant.wire.http.messages import Request, Response
from sextant.wire.http.pages import StatusPages

_FILES = {"/": ("index.html", "html"), "/page.js": ("page.js", "javascript"), "/page.css": ("page.css", "css")}


class Page:
    """The handler of all paths outside the inference protocol."""

    def __init__(self, catalogue: Catalogue) -> None:
        self._catalogue = catalogue
        self._status = StatusPages(metrics=self._metrics)

    async def __call__(self, request: Request) -> Response:
        if request.path == "/figures":
            rows = [
                {"model": name, "version": one.name, "share": share, **one.figures.summary()}
                for name, one, share in self._versions()
            ]
            return json_reply({"versions": rows, "problems": self._catalogue.problems})
        return _file(*_FILES[request.path]) if request.path in _FILES else await self._status(request)

    def _versions(self) -> Iterator[tuple[str, Version, int]]:
        for name, rollout in sorted(self._catalogue.rollouts.items()):
            yield from ((name, version, rollout.share(version)) for version in reversed(rollout.versions))

    def _metrics(self) -> list[str]:
        """Return the metrics under Triton's names, so that its dashboards work."""
        meter, labels = Meter(), ("model", "version")
        served = meter.counter("nv_inference_request_success", "Requests and frames served.", *labels)
        failed = meter.counter(
            "nv_inference_request_failure", "Those not served; REJECTED were dropped.", *labels, "reason"
        )
        delay = meter.counter("nv_inference_request_duration_us", "Microseconds from arrival to result.", *labels)
        for name, (version, _, figures), _ in self._versions():
            served.inc(name, version, by=figures.served)
            failed.inc(name, version, "REJECTED", by=figures.dropped)
            failed.inc(name, version, "OTHER", by=figures.failed)
            delay.inc(name, version, by=round(figures.seconds * 1e6))
        return meter.lines()


def _file(name: str, kind: str) -> Response:
    headers = [("content-type", f"text/{kind}; charset=utf-8"), ("content-security-policy", "default-src 'self'")]
    return Response(200, headers, Path(__file__).with_name(name).read_bytes())
