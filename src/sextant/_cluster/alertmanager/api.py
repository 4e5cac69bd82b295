"""A client of Alertmanager's HTTP API, and a reader of the errors in its log."""

import re
from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError

_ANSWER_SECONDS: Final = 20.0
_ERROR: Final = re.compile(r'\berr=(?:"((?:[^"\\]|\\.)*)"|(\S+))')
_ESCAPE: Final = re.compile(r"\\(.)")
_SAMPLE: Final = re.compile(r"^(alertmanager_\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)
_INTEGRATION: Final = re.compile(r'\bintegration="(\w+)"')

type Samples = Counter[tuple[str, str]]
"""Whole-numbered metrics, summed by name and by the label ``integration``, which is "" if a metric has none."""


class AlertmanagerError(SextantError):
    """Alertmanager does not answer, or refuses a request or its configuration."""


class AlertmanagerClient:
    """The requests that Sextant makes of one Alertmanager. Each raises ``AlertmanagerError`` if it fails."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._http = HttpClient(url)

    async def is_ready(self) -> bool:
        try:
            await self._request("GET", "/-/ready")
        except AlertmanagerError:
            return False
        return True

    async def reload(self) -> None:
        """Load the configuration file again. If it is invalid, the previous configuration stays in use."""
        await self._request("POST", "/-/reload")

    async def get(self, resource: str) -> Any:
        return orjson.loads(await self._request("GET", f"/api/v2/{resource}"))

    async def post_alert(self, alert: dict[str, Any]) -> None:
        await self._request("POST", "/api/v2/alerts", orjson.dumps([alert]))

    async def samples(self, *names: str) -> Samples:
        found: Samples = Counter()
        for name, labels, value in _SAMPLE.findall((await self._request("GET", "/metrics")).decode()):
            if name in names:
                found[name, "".join(_INTEGRATION.findall(labels))] += int(float(value))
        return found

    async def goroutines(self) -> list[str]:
        """Return the stack of each goroutine."""
        return (await self._request("GET", "/debug/pprof/goroutine?debug=2")).decode(errors="replace").split("\n\n")

    async def close(self) -> None:
        await self._http.close()

    async def _request(self, method: str, path: str, body: bytes = b"") -> bytes:
        headers = [("content-type", "application/json")] if body else []
        try:
            answer = await self._http.request(method, path, headers=headers, body=body, timeout_seconds=_ANSWER_SECONDS)
        except (TransportError, OSError) as error:
            raise AlertmanagerError(f"{self._url} does not answer: {str(error) or 'timed out'}") from error
        if answer.status != 200:
            raise AlertmanagerError(" ".join(answer.body.decode(errors="replace").split()) or f"status {answer.status}")
        return answer.body


def logged_errors(lines: Iterable[str]) -> list[str]:
    """Return the ``err`` fields of Alertmanager's log lines, each unquoted and on one line."""
    texts = (match[1] or match[2] or "" for line in lines if (match := _ERROR.search(line)))
    return [" ".join(_ESCAPE.sub(lambda one: " " if one[1] in "nrt" else one[1], text).split()) for text in texts]
