"""Plays the same requests on both servers, and collects the differences."""

import asyncio
import http.client
import json
from collections import Counter
from contextlib import closing
from pathlib import Path
from random import Random

from google.protobuf import json_format
from google.protobuf.message import DecodeError

from sextant._shared.promlib.prompb import V1, V2
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.prometheus.remote.compression import pack
from sextant._tools.testkit.ports import free_port
from tests.support import collectors, metrics_servers
from tests.support.clusters import until
from tests.support.peers import peer
from tests.support.sequences.comparison import accepted_in
from tests.support.sloppy_telemetry import documents
from tests.support.sloppy_telemetry.variations import JSON, PROTOBUF, Sloppy, sloppy

_ACCEPTED = accepted_in(Path(__file__).with_name("accepted.txt"))
_SIGNALS = {"traces": Signal.TRACES, "metrics": Signal.METRICS, "logs": Signal.LOGS}
_WRITE_MESSAGES = {"prometheus.WriteRequest": V1["WriteRequest"], "io.prometheus.write.v2.Request": V2["Request"]}
_PROMETHEUS_FLAGS = (
    "--web.enable-otlp-receiver",
    "--web.enable-remote-write-receiver",
    "--enable-feature=exemplar-storage",
    "--query.lookback-delta=1h",  # so that /federate still has all series after a long round
    *(f"--web.remote-write-receiver.accepted-protobuf-messages={name}" for name in _WRITE_MESSAGES),
)
_OTLP_SETTINGS = {
    "default": {},
    "untranslated": {
        "translation_strategy": "NoTranslation",
        "promote_scope_metadata": True,
        "convert_histograms_to_nhcb": True,
    },
}
_STEP_MILLISECONDS = 10
_ALL_SERIES = '{__name__=~".+"}'


class Findings:
    """``unlisted`` has a line for each unlisted difference. ``accepted`` counts the listed ones by reason."""

    def __init__(self):
        self.unlisted = []
        self.accepted = Counter()
        self.codes = Counter()

    def compare(self, title, ours, theirs):
        """Compare two outcomes, each a status, the reply and what was kept. Two refusals of the sender's are alike."""
        (own_code, own_reply, own), (other_code, other_reply, other) = ours, theirs
        self.codes[other_code] += 1
        verdict = "warned" if own_code < 300 and len(own_reply) > len(b'{"partialSuccess":{}}') else "accepted"
        if own_code >= 500:
            self.record(f"{title} => failed <> {other_code}: {own_reply[:150]!r}")
        elif own_code < 300 <= other_code:
            self.record(f"{title} => {verdict} <> {other_code} {other_reply[:150]!r}")
        elif other_code < 300 <= own_code:
            self.record(f"{title} => refused <> {'kept' if other else 'dropped'}: {own_reply[:150]!r}")
        elif own_code < 300 and own != other:
            self.record(f"{title} => stored {_first_difference(own, other)}")

    def record(self, line):
        reason = next((reason for reason, pattern in _ACCEPTED.items() if pattern.search(line)), None)
        if reason is None or "=> unreadable" in line:
            self.unlisted.append(line)
        else:
            self.accepted[reason] += 1


def _first_difference(ours, theirs, path=""):
    if isinstance(ours, dict) and isinstance(theirs, dict):
        key = next(key for key in ours | theirs if ours.get(key) != theirs.get(key))
        return _first_difference(ours.get(key), theirs.get(key), f"{path}.{key}")
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        return _first_difference(*next(pair for pair in zip(ours, theirs, strict=True) if pair[0] != pair[1]), path)
    return f"{path}: {json.dumps(ours):.200} <> {json.dumps(theirs):.200}"


def _post(address, path, request):
    with closing(http.client.HTTPConnection(address, timeout=120)) as connection:
        connection.request("POST", path + request.query, request.body, request.headers)
        reply = connection.getresponse()
        return reply.status, reply.read()


async def compare_collectors(directory, seed, count):
    """Compare what both collectors answer and export. The original must also accept what Sextant has exported."""
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    async with (
        collectors.backend() as backend,
        collectors.collector_process(collectors.OURS, _relay(addresses[0], backend), directory / "ours.yaml"),
        collectors.collector_process(collectors.ORIGINAL, _relay(addresses[1], backend), directory / "theirs.yaml"),
    ):
        return await asyncio.to_thread(_play_on_collectors, addresses, backend, Random(seed), count)


def _relay(address, backend):
    exporter = {"endpoint": backend.url, "compression": "none", "sending_queue": {"enabled": False}}
    pipelines = {signal: {"receivers": ["otlp"], "exporters": ["otlphttp"]} for signal in _SIGNALS}
    return json.dumps(
        {
            "receivers": {"otlp": {"protocols": {"http": {"endpoint": address}}}},
            "exporters": {"otlphttp": exporter},
            "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines},
        }
    )


def _play_on_collectors(addresses, backend, rng, count):
    findings = Findings()
    for _ in range(count):
        signal = rng.choice([*_SIGNALS, "metrics"])
        kind, path = MESSAGE_TYPES[_SIGNALS[signal]], f"/v1/{signal}"
        document = documents.otlp(kind.DESCRIPTOR, rng, 1_700_000_000_000)
        request = sloppy(rng, kind.DESCRIPTOR, document, rng.choice([JSON, JSON, PROTOBUF]))
        outcomes, exported = [], []
        for address in addresses:
            status, reply = _post(address, path, request)
            exported.append(b"".join(backend.bodies.pop(path, [])))
            outcomes.append((status, reply, _content(kind, exported[-1])))
        title = f"collector {signal} {request.title}"
        findings.compare(title, *outcomes)
        status, reply = _post(addresses[1], path, Sloppy("", {"Content-Type": PROTOBUF}, exported[0]))
        backend.bodies.clear()
        if status != 200:
            findings.record(f"{title} => unreadable: {reply[:150]!r}")
    return findings


def _content(kind, data):
    """Return an exported request as a document, in which an empty message is the same as none."""
    try:
        return _without_empty(json_format.MessageToDict(kind.FromString(data)))
    except DecodeError:
        return {"invalid": True}


def _without_empty(value):
    if isinstance(value, list):
        return list(map(_without_empty, value))
    if not isinstance(value, dict):
        return value
    return {key: kept for key, inner in value.items() if (kept := _without_empty(inner)) != {}}


def compare_metrics_servers(directory, seed, count):
    """Compare what both servers answer and store. In the end, Prometheus scrapes Sextant's ``/federate``."""
    findings, rng = Findings(), Random(seed)
    for name, settings in _OTLP_SETTINGS.items():
        config = {"otlp": settings}
        with (
            metrics_servers.server(
                metrics_servers.OURS, directory / f"ours-{name}", config, *_PROMETHEUS_FLAGS
            ) as ours,
            metrics_servers.server([str(peer("prometheus"))], directory / name, config, *_PROMETHEUS_FLAGS) as theirs,
        ):
            _play_on_metrics_servers(findings, name, (ours, theirs), rng, count // len(_OTLP_SETTINGS))
            if error := _federation_error(ours, directory / f"reader-{name}"):
                findings.record(f"{name} /federate => unreadable: {error}")
    return findings


def _federation_error(ours, data):
    """Return why a Prometheus cannot scrape all of Sextant's series, or "" if it can."""
    settings = {"params": {"match[]": [_ALL_SERIES]}, "scrape_interval": "1s", "honor_timestamps": False}
    config = {"scrape_configs": [metrics_servers.job("ours", ours.address, "/federate", **settings)]}
    with metrics_servers.server([str(peer("prometheus"))], data, config) as reader:

        def errors():
            scraped = [one for one in _data(reader, "targets")["activeTargets"] if one["health"] != "unknown"]
            return [one["lastError"] for one in scraped if "deadline" not in one["lastError"]]

        error = until(errors, 120)[0]
        if not error:
            until(lambda: reader.query("written"), 120)
        return error


def _play_on_metrics_servers(findings, name, programs, rng, count):
    """Each request has a time of its own, by which its samples are found. The first one is valid, to set the clock."""
    time = int(metrics_servers.CLOCK.now()) * 1000
    first = V1["WriteRequest"].DESCRIPTOR
    body = documents.encoded(first, documents.remote_write(first, rng, time))
    for program in programs:
        assert _post(program.address, "/api/v1/write", Sloppy("", {}, pack(body)))[0] == 204
    for _ in range(count):
        time += _STEP_MILLISECONDS
        route, request = _metrics_request(rng, time)
        path = "/api/v1/otlp/v1/metrics" if route == "otlp" else "/api/v1/write"
        outcomes = [(*_post(program.address, path, request), _stored(program, time)) for program in programs]
        findings.compare(f"{name} {route} {request.title}", *outcomes)


def _metrics_request(rng, time):
    if rng.random() < 0.65:
        descriptor = MESSAGE_TYPES[Signal.METRICS].DESCRIPTOR
        return "otlp", sloppy(rng, descriptor, documents.otlp(descriptor, rng, time), rng.choice([JSON, PROTOBUF]))
    message = rng.choice(list(_WRITE_MESSAGES))
    descriptor = _WRITE_MESSAGES[message].DESCRIPTOR
    request = sloppy(rng, descriptor, documents.remote_write(descriptor, rng, time), f"{PROTOBUF};proto={message}")
    return "write2" if "v2" in message else "write1", request


def _stored(program, time):
    """Return the samples and exemplars around ``time``, by series."""
    start, end = (time - 4) / 1000, (time + 4) / 1000
    stored = {}
    for series in _data(program, "query", query=f"{_ALL_SERIES}[8ms]", time=end)["result"]:
        stored[json.dumps(series["metric"], sort_keys=True)] = series.get("values") or series["histograms"]
    for series in _data(program, "query_exemplars", query=_ALL_SERIES, start=start, end=end):
        stored[f"exemplars of {json.dumps(series['seriesLabels'], sort_keys=True)}"] = series["exemplars"]
    return stored


def _data(program, path, **form):
    """Query the API. Prometheus gives back the invalid UTF-8 that it has stored."""
    _, body = program.fetch(f"/api/v1/{path}", form)
    return json.loads(body.decode(errors="surrogateescape"))["data"]
