"""The remote read client, and a storage that merges remote results with local ones."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from google.protobuf.message import DecodeError

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.promlib.httpclient.client import WebClient
from sextant._shared.promlib.httpclient.errors import RequestError
from sextant._shared.promlib.httpclient.user_agent import USER_AGENT
from sextant._shared.promlib.model.labels import Labels, Matcher, MatchOp, labels_of
from sextant._shared.promlib.prompb import V1
from sextant._systems.prometheus.config.sections import RemoteRead
from sextant._systems.prometheus.model.samples import SeriesGroup
from sextant._systems.prometheus.model.sorting import sorted_series
from sextant._systems.prometheus.model.storage import PartialResult, Queryable
from sextant._systems.prometheus.remote.compression import pack, unpack
from sextant._systems.prometheus.remote.read_handler import OPERATORS
from sextant._systems.prometheus.remote.read_response import SAMPLES, STREAMED_CHUNKS, read_result, read_stream
from sextant._systems.prometheus.remote.rows import joined

LARGEST_ANSWER: Final = 256 * 1024 * 1024
_HEADERS: Final = (
    ("content-encoding", "snappy"),
    ("accept-encoding", "snappy"),
    ("content-type", "application/x-protobuf"),
    ("x-prometheus-remote-read-version", "0.1.0"),
)


class RemoteReader:
    """The client for one ``remote_read`` item. ``oldest`` gives the time from which the local storage is complete."""

    def __init__(
        self, settings: RemoteRead, external_labels: Mapping[str, str], clock: Clock, oldest: Callable[[], int]
    ) -> None:
        self.settings = settings
        self.external_labels = dict(external_labels)
        self.last_error = ""
        self._oldest = oldest
        self._client = WebClient(settings.http, clock, USER_AGENT)

    async def close(self) -> None:
        await self._client.close()

    async def select(self, matchers: Sequence[Matcher], start: int, end: int) -> list[SeriesGroup]:
        """Query the remote endpoint for the time range that the local storage does not cover.

        Raises:
            RequestError: there is no valid response.

        """
        if not self._is_wanted(matchers):
            return []
        if not self.settings.read_recent:
            oldest = self._oldest()
            if start > oldest:
                return []
            end = min(end, oldest)
        asked = {matcher.name for matcher in matchers}
        external = self.external_labels if self.settings.filter_external_labels else {}
        added = {name: value for name, value in external.items() if name not in asked}
        conditions = [*matchers, *(Matcher(name, MatchOp.EQUAL, value) for name, value in added.items())]
        groups = await self._ask(conditions, start, end)
        return [_without(group, added) for group in groups] if added else groups

    def _is_wanted(self, matchers: Sequence[Matcher]) -> bool:
        given = {(matcher.name, matcher.value) for matcher in matchers if matcher.op is MatchOp.EQUAL}
        return given.issuperset(self.settings.required_matchers.items())

    async def _ask(self, matchers: Sequence[Matcher], start: int, end: int) -> list[SeriesGroup]:
        query = {
            "start_timestamp_ms": start,
            "end_timestamp_ms": end,
            "matchers": [
                {"type": OPERATORS.index(matcher.op), "name": matcher.name, "value": matcher.value}
                for matcher in matchers
            ],
        }
        request = V1["ReadRequest"](queries=[query], accepted_response_types=[STREAMED_CHUNKS, SAMPLES])
        url = self.settings.url
        reply = await self._client.request(
            "POST",
            url.reveal(),
            headers=[*_HEADERS, *self.settings.headers.items()],
            body=pack(request.SerializeToString()),
            timeout_seconds=self.settings.remote_timeout,
            largest_reply=LARGEST_ANSWER,
        )
        reply.check(str(url))
        kind = reply.headers.get("content-type")
        try:
            if kind.startswith("application/x-protobuf"):
                return await asyncio.to_thread(lambda: read_result(unpack(reply.body, LARGEST_ANSWER)))
            if kind.startswith("application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse"):
                limit = self.settings.chunked_read_limit
                return await asyncio.to_thread(read_stream, reply.body, limit, start, end)
        except (DecodeError, ValueError) as error:
            raise RequestError(f"{url}: {error}") from error
        raise RequestError(f"{url}: unsupported content type: {kind}")


def _without(group: SeriesGroup, names: Mapping[str, Any]) -> SeriesGroup:
    labels = [labels_of(pair for pair in label if pair[0] not in names) for label in group.labels]
    return SeriesGroup(labels, group.times, group.values, group.histograms)


class MergedStorage:
    """A ``Queryable`` that merges the local storage with remote read endpoints.

    Label names and values come from the local storage only. If an endpoint fails, its samples are missing and the query
    gets a warning. Do not query it on the event loop's thread.
    """

    def __init__(self, local: Queryable, oldest: Callable[[], int]) -> None:
        self.readers: list[RemoteReader] = []
        self._local = local
        self._oldest = oldest
        self._settings: Sequence[RemoteRead] = ()
        self._external_labels: Mapping[str, str] = {}
        self._host: Host | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._logger = logging.getLogger("sextant.metrics.remote")

    async def start(self, host: Host) -> None:
        self._host, self._loop = host, asyncio.get_running_loop()
        await self.apply(self._settings, self._external_labels)
        host.report(Status.READY)

    async def stop(self) -> None:
        self._host = None
        readers, self.readers = self.readers, []
        for reader in readers:
            await reader.close()

    async def apply(self, settings: Sequence[RemoteRead], external_labels: Mapping[str, str]) -> None:
        """Apply a new ``remote_read`` configuration."""
        self._settings, self._external_labels = settings, dict(external_labels)
        if self._host is None:
            return
        old, clock = self.readers, self._host.clock
        self.readers = [RemoteReader(wanted, external_labels, clock, self._oldest) for wanted in settings]
        for reader in old:
            await reader.close()

    def select(self, matchers: Sequence[Matcher], start: int, end: int) -> Iterable[SeriesGroup]:
        readers, loop = self.readers, self._loop
        if not readers or loop is None:
            return self._local.select(matchers, start, end)
        answers = asyncio.run_coroutine_threadsafe(self._ask(readers, matchers, start, end), loop)
        local = self._local.select(matchers, start, end)
        others, warnings = answers.result()
        groups = joined(local, others) if others else local  # which the engine can read by columns
        return PartialResult(groups, warnings) if others or warnings else groups

    async def _ask(
        self, readers: Sequence[RemoteReader], matchers: Sequence[Matcher], start: int, end: int
    ) -> tuple[list[SeriesGroup], list[str]]:
        answers = await asyncio.gather(
            *(reader.select(matchers, start, end) for reader in readers), return_exceptions=True
        )
        found: list[SeriesGroup] = []
        warnings: list[str] = []
        for reader, answer in zip(readers, answers, strict=True):
            if isinstance(answer, RequestError):
                reader.last_error = one_sentence(answer)
                warnings.append(f"remote_read: {reader.last_error}")
                self._logger.warning("remote_read: %s", answer)
            elif isinstance(answer, BaseException):
                raise answer
            else:
                reader.last_error = ""
                found += answer
        return found, warnings

    def series(self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0) -> list[Labels]:
        local = self._local.series(matcher_sets, start, end, limit)
        readers, loop = self.readers, self._loop
        if not readers or loop is None:
            return local
        found = list(local)
        for matchers in matcher_sets:
            others, _ = asyncio.run_coroutine_threadsafe(self._ask(readers, matchers, start, end), loop).result()
            found.extend(labels for group in others for labels in group.labels)
        return sorted_series(found, limit)

    def label_names(self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0) -> list[str]:
        return self._local.label_names(matcher_sets, start, end, limit)

    def label_values(
        self, name: str, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0
    ) -> list[str]:
        return self._local.label_values(name, matcher_sets, start, end, limit)
