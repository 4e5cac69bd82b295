"""The inference server's web page and Prometheus metrics."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from sextant._cluster.addons.inference.catalogue import Catalogue, Version
from sextant._cluster.addons.inference.protocol.http import json_reply
from sextant._cluster.addons.inference.stats import SourceStats
from sextant._shared.foundation.instruments import Meter
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import StatusPages

_FILES = {"/": ("index.html", "html"), "/page.js": ("page.js", "javascript"), "/page.css": ("page.css", "css")}


class Page:
    """The handler of all paths outside the inference protocol."""

    def __init__(self, catalogue: Catalogue, sources: Sequence[SourceStats] = ()) -> None:
        self._sources = sources
        self._catalogue = catalogue
        self._status = StatusPages(metrics=self._metrics)

    async def __call__(self, request: Request) -> Response:
        if request.path == "/figures":
            rows = [
                {"model": name, "version": one.name, "share": share, **one.figures.summary()}
                for name, one, share in self._versions()
            ]
            sources = {
                f"source {one.name}": cause for one in self._sources if (cause := one.problem or one.stage_problem)
            }
            return json_reply({"versions": rows, "problems": self._catalogue.problems | sources})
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
        inferences = meter.counter("nv_inference_count", "Inferences; a batch of n counts n times.", *labels)
        executions = meter.counter("nv_inference_exec_count", "Executions of the model.", *labels)
        queued = meter.counter("nv_inference_queue_duration_us", "Microseconds that requests waited.", *labels)
        computed = meter.counter("nv_inference_compute_infer_duration_us", "Microseconds that they ran.", *labels)
        pending = meter.gauge("nv_inference_pending_request_count", "Requests that wait for an instance.", *labels)
        for name, (version, model, figures), _ in self._versions():
            inferences.inc(name, version, by=figures.inferences)
            executions.inc(name, version, by=figures.batches.total())
            queued.inc(name, version, by=round(figures.queue_seconds * 1e6))
            computed.inc(name, version, by=round(figures.compute_seconds * 1e6))
            pending.set(self._catalogue.runners.waiting(model), name, version)
            served.inc(name, version, by=figures.served)
            failed.inc(name, version, "REJECTED", by=figures.dropped)
            failed.inc(name, version, "OTHER", by=figures.failed)
            delay.inc(name, version, by=round(figures.seconds * 1e6))
        return meter.lines() + _source_metrics(self._sources)


def _source_metrics(sources: Sequence[SourceStats]) -> list[str]:
    meter, prefix = Meter(), "sextant_inference_source"
    up = meter.gauge(f"{prefix}_up", "Whether the source's program is running and has given a frame.", "source")
    frames = meter.counter(f"{prefix}_frames_total", "Frames read, including those dropped later.", "source")
    last = meter.gauge(f"{prefix}_last_frame_timestamp_seconds", "When the last frame was read.", "source")
    restarts = meter.counter(f"{prefix}_restarts_total", "Restarts of the source's program.", "source", "reason")
    failures = meter.counter(f"{prefix}_wasm_failures_total", "Frames on which the module failed.", "source")
    for source in sources:
        up.set(int(source.is_up), source.name)
        frames.inc(source.name, by=source.frames)
        last.set(source.last_frame, source.name)
        failures.inc(source.name, by=source.stage_failures)
        for reason in ("ended", "silent", "failed"):
            restarts.inc(source.name, reason, by=source.restarts[reason])
    return meter.lines() if sources else []


def _file(name: str, kind: str) -> Response:
    headers = [("content-type", f"text/{kind}; charset=utf-8"), ("content-security-policy", "default-src 'self'")]
    return Response(200, headers, Path(__file__).with_name(name).read_bytes())
