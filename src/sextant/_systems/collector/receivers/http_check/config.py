"""Configuration and metrics of the ``http_check`` receiver."""

import re
from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec
import orjson

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.foundation.path_access import NoAccess
from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.net.config import Compression, HTTPClientConfig
from sextant._systems.collector.receivers.scraping.catalog import catalog
from sextant._systems.collector.receivers.scraping.settings import IntervalConfig, MetricSettings, check_measures

CATALOG: Final = catalog(
    "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/httpcheckreceiver",
    """
    httpcheck.duration | ms | gauge int | http.url | Duration of the check.
    httpcheck.error | {error} | updown int | http.url error.message | Errors of the check.
    -httpcheck.response.size | By | gauge int | http.url | Size of the response's body.
    httpcheck.status | 1 | updown int | http.url http.status_code http.method http.status_class | 1 if in the class.
    -httpcheck.tls.cert_remaining | s | gauge int | http.url http.tls.issuer http.tls.cn http.tls.san | Time to expiry.
    -httpcheck.validation.failed | {validation} | updown int | http.url validation.type | Validations that failed.
    -httpcheck.validation.passed | {validation} | updown int | http.url validation.type | Validations that passed.
    """,
)
_PHASES: Final = ("client.connection", "client.request", "dns.lookup", "response", "tls.handshake")
_JSON_PATH: Final = re.compile(r"(\$\.)?[\w-]+(\.[\w-]+)*")


class Validation(Config, frozen=True):
    """Checks of a response's body."""

    contains: str = ""
    not_contains: str = ""
    json_path: NoAccess[str] = ""
    equals: str = ""
    max_size: int | None = None
    min_size: int | None = None
    regex: str = ""

    def __post_init__(self) -> None:
        if self.json_path and not _JSON_PATH.fullmatch(self.json_path):
            raise ValueError(f"'json_path' must be keys and indexes between dots, found {self.json_path!r}")
        try:
            Regex(self.regex)
        except PatternError as error:
            raise ValueError(f"'regex': {error}") from error

    def results(self, body: bytes, size: int) -> Iterator[tuple[str, bool]]:
        """Yield the type and the outcome of each check that is set."""
        if self.contains:
            yield "contains", self.contains.encode() in body
        if self.not_contains:
            yield "not_contains", self.not_contains.encode() not in body
        if self.json_path:
            found = _lookup(body, self.json_path)
            yield "json_path", found is not None and self.equals in ("", found)
        if self.max_size is not None:
            yield "size", size <= self.max_size
        if self.min_size is not None:
            yield "size", size >= self.min_size
        if self.regex:
            yield "regex", bool(Regex(self.regex).search(body.decode(errors="replace")))


def _lookup(body: bytes, path: str) -> str | None:
    """Return the value at ``path`` of a JSON document as text, or None if there is none."""
    try:
        value: Any = orjson.loads(body)
        for step in path.removeprefix("$.").split("."):
            value = value[int(step) if isinstance(value, list) else step]
    except ValueError, LookupError, TypeError:
        return None
    return value if isinstance(value, str) else orjson.dumps(value).decode()


class Target(HTTPClientConfig, frozen=True):
    """URLs to check, with the request to send."""

    compression: Compression = ""
    timeout: Duration = Duration(0)
    method: str = "GET"
    endpoints: list[str] = msgspec.field(default_factory=list)
    body: str = ""
    auto_content_type: bool = False
    validations: list[Validation] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.urls:
            raise ValueError("at least one of 'endpoint' or 'endpoints' must be specified")
        for url in self.urls:
            if urlsplit(url).scheme not in ("http", "https") or not urlsplit(url).hostname:
                raise ValueError(f'"endpoint" must be in the form of <scheme>://<hostname>[:<port>], found "{url}"')
        if self.compression not in ("", "none") or self.cookies is not None:
            raise ValueError("'compression' and 'cookies' are not supported")

    @property
    def urls(self) -> list[str]:
        return [*self.endpoints, self.endpoint] if self.endpoint else self.endpoints

    @property
    def content_type(self) -> str:
        """The type that ``auto_content_type`` guesses for the body, if any."""
        if not self.auto_content_type or not self.body:
            return ""
        if self.body.lstrip().startswith(("{", "[")):
            return "application/json"
        return "application/x-www-form-urlencoded" if "=" in self.body else "text/plain"


class HTTPCheckConfig(IntervalConfig, frozen=True):
    """Configuration of the ``http_check`` receiver."""

    targets: list[Target] = msgspec.field(default_factory=list)
    metrics: dict[str, MetricSettings] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.targets:
            raise ValueError("no targets configured")
        phases = {f"httpcheck.{phase}.duration" for phase in _PHASES}
        for name in phases & self.metrics.keys():
            if self.metrics[name].enabled:
                raise ValueError(f"the metric {name} is not supported")
        check_measures([CATALOG], {name: one for name, one in self.metrics.items() if name not in phases})
