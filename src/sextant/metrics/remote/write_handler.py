"""The remote write receiver, for protocol versions 1.0 and 2.0."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any, Final

from google.protobuf.message import DecodeError

from sextant.foundation.clock import Clock
from sextant.metrics.model.keyed import KeyedSamples, append_keyed
from sextant.metrics.model.storage import Appendable, Refusal, Sample
from sextant.metrics.remote.compression import LARGEST_BODY, BodyError, unpack
from sextant.metrics.remote.histograms import HistogramError, value_of
from sextant.metrics.remote.write_columns import ColumnarRequest, IrregularLabelsError
from sextant.metrics.remote.write_request import encode_labels
from sextant.prometheus.model.batch import Exemplar, Metadata
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import NAME, Labels, labels_of
from sextant.prometheus.prompb import TYPES, V1, V2
from sextant.wire.http.messages import BodyTooLargeError, Request, Response

AHEAD_MILLISECONDS: Final = 10 * 60 * 1000
"""How far in the future a sample's timestamp may be."""
LONG_BODY: Final = 256 * 1024
"""Larger bodies are decoded in a worker thread."""
LONG_COLUMNAR_BODY: Final = 4 * 1024 * 1024
"""Larger bodies do not take the fast path, which runs on the event loop."""
MAX_WAITING: Final = 10_000
"""Maximum number of series whose exemplars arrived without a sample, and are held until the next one."""
MAX_EACH: Final = 10
_MOST_TOLD: Final = 20
"""Maximum number of errors listed in a response."""
_MESSAGE_TYPES: Final = ("prometheus.WriteRequest", "io.prometheus.write.v2.Request")
_MEDIA_TYPE: Final = "application/x-protobuf"
_V1_NAME: Final = "prometheus.WriteRequest"
_V2_NAME: Final = "io.prometheus.write.v2.Request"


@dataclass(slots=True)
class DecodedRequest:
    """The decoded samples of one request, and its validation errors."""

    samples: list[Sample] = field(default_factory=list)
    exemplars: dict[Labels, list[Exemplar]] = field(default_factory=dict)
    """Exemplars by series, including series without samples in this request."""
    metadata: dict[str, Metadata] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    keyed: KeyedSamples | None = None
    """Further samples, of series that appear nowhere else in the request."""


def read_v1(body: bytes) -> DecodedRequest:
    """Decode a ``prometheus.WriteRequest``.

    Raises:
        DecodeError: the message is malformed.

    """
    request = V1["WriteRequest"].FromString(body)
    received = DecodedRequest()
    for series in request.timeseries:
        pairs = [(label.name, label.value) for label in series.labels]
        labels = _checked(pairs, received)
        if labels is None:
            continue
        if series.exemplars:
            received.exemplars.setdefault(labels, []).extend(
                Exemplar(labels_of((label.name, label.value) for label in item.labels), item.value, item.timestamp)
                for item in series.exemplars
            )
        _add(labels, series, received)
    for item in request.metadata:
        received.metadata[item.metric_family_name] = Metadata(_type(item.type), item.help, item.unit)
    return received


def read_v2(body: bytes) -> DecodedRequest:
    """Decode an ``io.prometheus.write.v2.Request``.

    Raises:
        DecodeError: the message is malformed.

    """
    request = V2["Request"].FromString(body)
    symbols = list(request.symbols)
    received = DecodedRequest()
    if symbols and symbols[0]:
        received.problems.append("the first symbol is not the empty string")
        return received
    for series in request.timeseries:
        try:
            labels = _checked(_pairs(series.labels_refs, symbols), received)
            if labels is None:
                continue
            exemplars = [
                Exemplar(labels_of(_pairs(item.labels_refs, symbols)), item.value, item.timestamp)
                for item in series.exemplars
            ]
            metadata = series.metadata
            described = Metadata(_type(metadata.type), symbols[metadata.help_ref], symbols[metadata.unit_ref])
        except IndexError:
            received.problems.append(
                f"parsing labels for series {list(series.labels_refs)}: reference beyond the symbols"
            )
            continue
        if exemplars:
            received.exemplars.setdefault(labels, []).extend(exemplars)
        elif not series.samples and not series.histograms:
            received.problems.append(
                f"TimeSeries must contain at least one sample or histogram for series {_shown(labels)}"
            )
            continue
        _add(labels, series, received)
        if described != Metadata():
            received.metadata[_family(dict(labels)[NAME], described.type)] = described
    return received


def _family(name: str, kind: str) -> str:
    """Return the metric family name for the series ``name`` of metric type ``kind``.

    For histograms and summaries, suffixes such as ``_bucket`` are removed.
    """
    if kind in {"histogram", "summary"}:
        return next((name.removesuffix(end) for end in ("_bucket", "_sum", "_count") if name.endswith(end)), name)
    return name


def _pairs(references: Sequence[int], symbols: Sequence[str]) -> list[tuple[str, str]]:
    if len(references) % 2:
        raise IndexError
    return [(symbols[name], symbols[value]) for name, value in zip(references[::2], references[1::2], strict=True)]


def _type(number: int) -> str:
    return TYPES[number] if 0 <= number < len(TYPES) else "unknown"


def _checked(pairs: list[tuple[str, str]], received: DecodedRequest) -> Labels | None:
    labels = labels_of(pairs)
    names = {name for name, _ in pairs}
    if len(names) != len(pairs):
        received.problems.append(f"invalid labels for series, a label stands in it twice: {_shown(tuple(pairs))}")
    elif "" in names or not any(name == NAME for name, _ in labels):
        received.problems.append(f"invalid metric name or labels, got {_shown(labels)}")
    else:
        return labels
    return None


def _add(labels: Labels, series: Any, received: DecodedRequest) -> None:
    """Add the samples and histograms of a protobuf ``TimeSeries`` to the decoded request."""
    received.samples += [
        Sample(labels, item.timestamp, item.value, getattr(item, "start_timestamp", 0)) for item in series.samples
    ]
    for item in series.histograms:
        try:
            value = value_of(item)
        except HistogramError as error:
            received.problems.append(f"{error} for series {_shown(labels)}")
            continue
        received.samples.append(Sample(labels, item.timestamp, value, getattr(item, "start_timestamp", 0)))


def _shown(labels: Iterable[tuple[str, str]]) -> str:
    values = dict(labels)
    name = values.pop(NAME, "")
    return name + "{" + ", ".join(f'{key}="{value}"' for key, value in values.items()) + "}"


class WriteReceiver:
    """The handler of ``/api/v1/write``. Invalid data is skipped and reported, and the rest is stored."""

    def __init__(self, storage: Appendable, clock: Clock, accepted: Sequence[str] = _MESSAGE_TYPES) -> None:
        self._accepted = accepted
        self._storage = storage
        self._clock = clock
        self._exemplars: dict[Labels, list[Exemplar]] = {}
        self._waiting_keys: dict[Labels, bytes] = {}
        """The encoded labels of the series in ``_exemplars``."""
        self._logger = logging.getLogger("sextant.metrics.remote")

    async def __call__(self, request: Request) -> Response:
        """Handle one remote write request."""
        encoding = request.headers.get("content-encoding")
        if encoding not in {"", "snappy"}:
            text = f"{encoding} encoding (compression) is not accepted by this server; only snappy is acceptable"
            return _refusal(415, text)
        try:
            is_second = _is_second(request.headers.get("content-type") or _MEDIA_TYPE)
        except ValueError as error:
            return _refusal(415, str(error))
        if (message := _MESSAGE_TYPES[is_second]) not in self._accepted:
            return _refusal(
                415,
                f"{message} protobuf message is not accepted by this server; only accepts {', '.join(self._accepted)}",
            )
        try:
            body = unpack(await request.body(LARGEST_BODY))
            if not is_second and len(body) <= LONG_COLUMNAR_BODY:
                with contextlib.suppress(IrregularLabelsError):  # nothing is stored; the general decoder follows
                    return self.store(await self._read_columns(body), tells_counts=False)
            received = await _decoded(read_v2 if is_second else read_v1, body)
        except BodyTooLargeError:
            return _refusal(413, f"request body exceeds the {LARGEST_BODY} bytes limit")
        except (BodyError, DecodeError, UnicodeDecodeError) as error:
            return _refusal(400, str(error))
        return self.store(received, tells_counts=is_second)

    async def _read_columns(self, body: bytes) -> DecodedRequest:
        """Decode a remote write 1.0 request, by the fast path wherever possible.

        All entries of a series take the same path, which keeps them in order and with their exemplars.
        """
        columnar = ColumnarRequest(body, self._latest())
        received = await _decoded(read_v1, columnar.rest())
        others = {sample.labels for sample in received.samples}.union(received.exemplars)
        keys = set(map(encode_labels, others)).union(self._waiting_keys.values())
        if keys and columnar.exclude(keys):
            received = await _decoded(read_v1, columnar.rest())
        received.keyed = columnar.plain()
        return received

    def _latest(self) -> int:
        return int(self._clock.now() * 1000) + AHEAD_MILLISECONDS

    def store(self, received: DecodedRequest, *, tells_counts: bool) -> Response:
        """Store the samples of a decoded remote-write request, and build the HTTP response.

        ``tells_counts`` adds the remote write 2.0 headers that count the written data.
        """
        latest = self._latest()
        samples = [sample for sample in received.samples if sample.time <= latest]
        problems = received.problems
        problems += [
            f"{Refusal.OUT_OF_BOUNDS}: timestamp is too far in the future for series {_shown(sample.labels)}"
            for sample in received.samples
            if sample.time > latest
        ]
        try:
            refused = [] if received.keyed is None else append_keyed(self._storage, received.keyed)
            self._join_exemplars(samples, received.exemplars)
            refused += self._storage.append(samples)
        except OSError as error:
            self._logger.error("Error while storing the remote write request", extra={"err": str(error)})  # noqa: TRY400 - the place is known
            return _refusal(500, str(error), _counts((), 0) if tells_counts else [])
        for family, metadata in received.metadata.items():
            self._storage.set_metadata(family, metadata)
        problems += [
            f"{reason} for series {_shown(sample.labels)}"
            for sample, reason in refused
            if reason is not Refusal.SUPERSEDED
        ]
        gone = {id(sample) for sample, reason in refused if reason is not Refusal.SUPERSEDED}
        taken = (sample for sample in samples if id(sample) not in gone)
        headers = _counts(taken, sum(map(len, received.exemplars.values()))) if tells_counts else []
        if not problems:
            return Response(204, headers)
        more = [f"… and {len(problems) - _MOST_TOLD} more"] if len(problems) > _MOST_TOLD else []
        return _refusal(400, "\n".join([*problems[:_MOST_TOLD], *more]), headers)

    def _join_exemplars(self, samples: list[Sample], exemplars: Mapping[Labels, list[Exemplar]]) -> None:
        """Attach exemplars to samples of their series. Exemplars sent separately wait for the next sample."""
        waiting = self._exemplars
        for labels, found in exemplars.items():
            waiting.setdefault(labels, []).extend(found)
        if not waiting:
            return
        for place in range(len(samples) - 1, -1, -1):
            sample = samples[place]
            if sample.labels in waiting:
                samples[place] = replace(sample, exemplars=tuple(waiting.pop(sample.labels)))
        for labels in list(islice(waiting, max(0, len(waiting) - MAX_WAITING))):
            del waiting[labels]
        for labels in exemplars.keys() & waiting.keys():
            del waiting[labels][:-MAX_EACH]
        self._waiting_keys = {labels: self._waiting_keys.get(labels) or encode_labels(labels) for labels in waiting}


async def _decoded(read: Callable[[bytes], DecodedRequest], body: bytes) -> DecodedRequest:
    return await asyncio.to_thread(read, body) if len(body) > LONG_BODY else read(body)


def _is_second(content_type: str) -> bool:
    """Whether a content type selects remote write 2.0.

    Raises:
        ValueError: it is not a remote write content type.

    """
    media_type, *parameters = (part.strip() for part in content_type.split(";"))
    if media_type != _MEDIA_TYPE:
        raise ValueError(f"expected {_MEDIA_TYPE} as the first (media) part, got {content_type} content-type")
    for parameter in parameters:
        name, _, value = parameter.partition("=")
        if name == "proto":
            if value not in {_V1_NAME, _V2_NAME}:
                raise ValueError(
                    f"got {content_type} content type; unknown type for remote write protobuf message {value}, "
                    f"supported: {_V1_NAME}, {_V2_NAME}"
                )
            return value == _V2_NAME
    return False


def _counts(samples: Iterable[Sample], exemplars: int) -> list[tuple[str, str]]:
    """Return the remote write 2.0 response headers that count the written data."""
    written = {"samples": 0, "histograms": 0, "exemplars": exemplars}
    for sample in samples:
        written["histograms" if isinstance(sample.value, Histogram) else "samples"] += 1
    return [(f"x-prometheus-remote-write-{kind}-written", str(count)) for kind, count in written.items()]


def _refusal(status: int, text: str, headers: Sequence[tuple[str, str]] = ()) -> Response:
    return Response(status, [("content-type", "text/plain; charset=utf-8"), *headers], f"{text}\n".encode())
