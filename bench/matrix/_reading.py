"""Rows that read samples, exemplars and labels out of the metrics server."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from urllib.parse import urlencode

from bench._machine import CLOCK
from bench.matrix import _outputs as outputs
from bench.matrix._exposition import PROTOBUF
from bench.matrix._runner import Group, Outcome, timed
from bench.matrix._servers import Pair, ask
from bench.matrix._stored import END, group_of, window
from sextant._shared.promlib.prompb import V1
from sextant._systems.prometheus.remote.compression import pack

READ_FORMS = {0: ("samples", outputs.of_read_samples), 1: ("chunks", outputs.of_read_chunks)}
"""Remote read's response types, by number."""
_METRICS = ("floats", "histograms", "both", "churn")
_EQUAL, _REGEX = 0, 2
_SOME_TARGETS = "host-[01]"
"""Whole ranges are read from a fifth of the targets, since comparing takes much longer than serving."""


@dataclass(frozen=True, slots=True)
class Read:
    """``question`` gives a step's parameters, or its body."""

    target: str
    question: Callable[[int], Mapping[str, object] | bytes]
    decode: Callable[[bytes], object]
    headers: Mapping[str, str] = field(default_factory=dict)


def groups() -> Iterator[Group]:
    rows = {f"{name}/{metric}": row for metric in _METRICS for name, row in _reads(metric)}
    question = partial(_in_window, {"query": "exemplars"})
    rows["query_exemplars/exemplars"] = Read("/api/v1/query_exemplars", question, outputs.of_exemplars)
    yield group_of(dict(sorted(rows.items())), _measure)
    federated = {
        f"federate-protobuf/{metric}": _federation(metric, PROTOBUF) for metric in _METRICS if metric != "churn"
    }
    federated["federate-text/floats"] = _federation("floats", "text/plain")
    yield group_of(federated, _measure, _looking_back_to_the_samples)


def _federation(metric: str, accepted: str) -> Read:
    decode = outputs.of_protobuf_page if accepted == PROTOBUF else outputs.of_text_page
    return Read("/federate", lambda _: {"match[]": metric}, decode, {"accept": accepted})


def _reads(metric: str) -> Iterator[tuple[str, Read]]:
    some, match = f'{metric}{{instance=~"{_SOME_TARGETS}"}}', {"match[]": metric}
    yield "query", Read("/api/v1/query", partial(_at_instant, metric), outputs.of_query)
    yield "query-matrix", Read("/api/v1/query", partial(_at_instant, f"{some}[25m]"), outputs.of_query)
    yield "query_range", Read("/api/v1/query_range", partial(_in_window, {"query": some}), outputs.of_query)
    headers = {"content-type": "application/x-protobuf", "content-encoding": "snappy"}
    for form, (name, decode) in READ_FORMS.items():
        yield f"read-{name}", Read("/api/v1/read", partial(_read_request, metric, form), decode, headers)
    if metric in {"floats", "churn"}:
        for name, path in (("series", "series"), ("labels", "labels"), ("label-values", "label/pod/values")):
            yield name, Read(f"/api/v1/{path}", lambda step: {**match, "end": END + step}, outputs.of_list)


def _in_window(parameters: Mapping[str, str], step: int) -> dict[str, object]:
    return {**parameters, **window(step)}


def _at_instant(query: str, step: int) -> dict[str, object]:
    return {"query": query, "time": window(step)["end"]}


def _read_request(metric: str, form: int, step: int) -> bytes:
    request, times = V1["ReadRequest"](accepted_response_types=[form]), window(step)
    query = request.queries.add(start_timestamp_ms=times["start"] * 1000, end_timestamp_ms=times["end"] * 1000)
    query.matchers.add(type=_EQUAL, name="__name__", value=metric)
    query.matchers.add(type=_REGEX, name="instance", value=_SOME_TARGETS)
    return pack(request.SerializeToString())


def _looking_back_to_the_samples() -> list[str]:
    """Return the flags for federation, which looks back from the present. The samples end earlier."""
    return [f"--query.lookback-delta={300 + int(CLOCK.now()) - END}s"]


async def _measure(servers: Pair, row: Read) -> Outcome:
    replies: list[bytes] = []

    async def step(number: int) -> None:
        question = row.question(number)
        if isinstance(question, bytes):
            target, body = row.target, question
        else:
            target, body = f"{row.target}?{urlencode(question)}", b""
        replies[:] = [await ask(server.client, target, body, row.headers) for server in servers]

    cost = await timed(servers, step, warm_up=1)
    return cost, outputs.compared(map(row.decode, replies))
