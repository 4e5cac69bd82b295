"""``promtool push metrics``: sends metrics in the text exposition format to a remote-write endpoint."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._shared.promlib.prompb import V1, V2
from sextant._shared.promlib.textparse.columns import read
from sextant._shared.promlib.textparse.dialects import TEXT
from sextant._shared.promlib.textparse.text import TextReader
from sextant._systems.prometheus.promtool.query import Server, ServerError
from sextant._systems.prometheus.remote.compression import pack

type Series = Iterable[tuple[Labels, dict[str, float]]]


def _first(series: Series) -> Any:
    rows = [
        {"labels": [{"name": name, "value": value} for name, value in labels], "samples": [sample]}
        for labels, sample in series
    ]
    return V1["WriteRequest"](timeseries=rows)


def _second(series: Series) -> Any:
    symbols = {"": 0}
    rows = [
        {
            "labels_refs": [symbols.setdefault(text, len(symbols)) for pair in labels for text in pair],
            "samples": [sample],
        }
        for labels, sample in series
    ]
    return V2["Request"](symbols=list(symbols), timeseries=rows)


FORMS: Final = {"prometheus.WriteRequest": ("0.1.0", _first), "io.prometheus.write.v2.Request": ("2.0.0", _second)}


def push(server: Server, text: bytes, labels: Mapping[str, str], message: str, now: int) -> None:
    """Send the samples of a text exposition by remote write.

    ``message`` is the name of the protobuf message, which selects the protocol version. ``labels`` are added to each
    series, and samples without a timestamp get ``now``.
    """
    columns = read(TextReader(TEXT), text)
    version, encode = FORMS[message]
    request = encode(
        (_labelled(dict(own), labels), {"value": value, "timestamp": columns.times.get(place, now)})
        for place, (own, value) in enumerate(zip(columns.series, columns.values.tolist(), strict=True))
    )
    headers = [
        ("content-type", "application/x-protobuf" + ("" if encode is _first else f";proto={message}")),
        ("content-encoding", "snappy"),
        ("x-prometheus-remote-write-version", version),
    ]
    status, body = server.fetch("", "POST", pack(request.SerializeToString()), headers)
    if status // 100 != 2:
        raise ServerError(f"server returned HTTP status {status}: {body[:1024].decode(errors='replace').strip()}")


def _labelled(own: dict[str, str], added: Mapping[str, str]) -> Labels:
    if "job" in own:
        own["exported_job"] = own.pop("job")
    return labels_of({**added, **own})
