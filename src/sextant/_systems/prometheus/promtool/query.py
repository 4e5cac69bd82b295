"""The HTTP API client behind ``promtool query`` and ``promtool check healthy``."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TextIO
from urllib.parse import urlencode, urlsplit

import orjson

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.config.http_client import HttpClient
from sextant._shared.promlib.httpclient.client import WebClient
from sextant._shared.promlib.httpclient.errors import RequestError
from sextant._shared.promlib.httpclient.user_agent import USER_AGENT
from sextant._shared.promlib.model.labels import NAME, Labels, labels_of

type Headers = Sequence[tuple[str, str]]


class ServerError(SextantError):
    """The server returned an API error. The message has its type and text."""


class Server:
    """A client for the Prometheus HTTP API at ``url``."""

    def __init__(
        self, url: str, headers: Headers = (), settings: HttpClient | None = None, seconds: float = 120.0
    ) -> None:
        self._settings = settings or HttpClient()
        self._seconds = seconds
        self.url = (url if "://" in url else f"http://{url}").rstrip("/")
        if not urlsplit(self.url).hostname:
            raise SextantError(f"{url!r} is no URL of a server")
        self._headers = headers

    def fetch(self, path: str, method: str = "GET", body: bytes = b"", headers: Headers = ()) -> tuple[int, bytes]:
        """Send a request and return the response's status and body.

        Raises:
            RequestError: the request failed.

        """
        return asyncio.run(self._fetch(path, method, body, headers))

    async def _fetch(self, path: str, method: str, body: bytes, headers: Headers) -> tuple[int, bytes]:
        client = WebClient(self._settings, SystemClock(), USER_AGENT)
        sent = [*self._headers, *headers]
        try:
            reply = await client.request(
                method, self.url + path, headers=sent, body=body, timeout_seconds=self._seconds
            )
        finally:
            await client.close()
        return reply.status, reply.body

    def ask(self, path: str, parameters: Mapping[str, Any]) -> Any:
        """Call API v1 and return the ``data`` of the response.

        Raises:
            ServerError: the server returned an error.

        """
        kind = [("content-type", "application/x-www-form-urlencoded")]
        if path.endswith("/values"):
            status, body = self.fetch(f"/api/v1/{path}?{urlencode(parameters, doseq=True)}")
        else:
            status, body = self.fetch(f"/api/v1/{path}", "POST", urlencode(parameters, doseq=True).encode(), kind)
        try:
            answer = orjson.loads(body)
        except orjson.JSONDecodeError as error:
            raise ServerError(f"bad_response: {status}: {body[:200].decode(errors='replace')}") from error
        if answer.get("status") != "success":
            raise ServerError(f"{answer.get('errorType')}: {answer.get('error')}")
        return answer["data"]

    def range(
        self, query: str, start: float, end: float, step: float
    ) -> Iterable[tuple[Labels, Iterable[tuple[float, float]]]]:
        """Run a range query, for rule backfilling."""
        data = self.ask("query_range", {"query": query, "start": start, "end": end, "step": step})
        for timeseries in data["result"]:
            yield (
                labels_of(timeseries["metric"]),
                [(float(time), float(value)) for time, value in timeseries.get("values", ())],
            )


def braced(labels: Mapping[str, str]) -> str:
    return "{" + ", ".join(f"{name}={quote(value)}" for name, value in sorted(labels.items())) + "}"


def shown(metric: Mapping[str, str]) -> str:
    """Format a series' labels in PromQL notation: ``name{label="value"}``."""
    labels = dict(metric)
    name = labels.pop(NAME, "")
    return name + braced(labels) if labels or not name else name


def result_text(data: Any) -> str:
    """Format the ``data`` of a query API response as the plain text output of ``promtool query``."""
    kind, result = data["resultType"], data["result"]
    if kind in ("scalar", "string"):
        return f"scalar: {_sample(*result)}" if kind == "scalar" else str(result[1])
    lines = []
    for timeseries in result:
        if kind == "vector":
            lines.append(
                f"{shown(timeseries['metric'])} => {_sample(*timeseries.get('value') or timeseries['histogram'])}"
            )
        else:
            lines.append(f"{shown(timeseries['metric'])} =>")
            lines += (_sample(*sample) for sample in (*timeseries.get("values", ()), *timeseries.get("histograms", ())))
    return "\n".join(lines)


def _sample(time: float, value: str | Mapping[str, Any]) -> str:
    if not isinstance(value, str):
        buckets = " ".join(
            f"{'([(['[rule]}{format_general(float(low))},{format_general(float(high))}{']))]'[rule]}:{count}"
            for rule, low, high, count in value.get("buckets", ())
        )
        value = f"Count: {float(value['count']):f}, Sum: {float(value['sum']):f}, Buckets: [{buckets}]"
    return f"{value} @[{time}]"


def check_alive(server: Server, endpoint: str, errors: TextIO) -> int:
    """Request a server's ``/-/healthy`` or ``/-/ready``, as named by ``endpoint``, and return the exit code."""
    url = server.url
    try:
        status, body = server.fetch(f"/-/{endpoint}")
    except RequestError as error:
        errors.write(f'Get "{url}/-/{endpoint}": {error}\n')
        return 1
    if status != 200:
        errors.write(f"check failed: URL={url}/-/{endpoint}, status={status}\n")
        return 1
    errors.write(f"  SUCCESS:  {body.decode(errors='replace')}\n")
    return 0
