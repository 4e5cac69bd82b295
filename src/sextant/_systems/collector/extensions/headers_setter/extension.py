"""Sets an exporter's headers from fixed values, or from the request that brought the data."""

import re
from collections.abc import Sequence
from typing import Final, Literal

import msgspec
import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.files.credentials_file import WatchedFile
from sextant._shared.foundation.path_access import ReadPath
from sextant._systems.collector.component import Config, PermanentError, Secret, Settings
from sextant._systems.collector.interfaces import ClientAuthenticator
from sextant._systems.collector.net.client_auth import overlaid
from sextant._systems.collector.pdata.payload import Client

_NAME: Final = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


class HeaderConfig(Config, frozen=True):
    """One header, what to do with it, and the source of its value."""

    key: str = ""
    action: Literal["insert", "update", "upsert", "delete", ""] = ""
    value: Secret | None = None
    value_file: ReadPath[str | None] = None
    from_context: str | None = None
    from_attribute: str | None = None
    default_value: Secret | None = None

    def __post_init__(self) -> None:
        if not _NAME.fullmatch(self.key):
            raise ValueError(f"invalid header name {self.key!r}" if self.key else "missing header name")
        sources = sum(one is not None for one in (self.value, self.value_file, self.from_context, self.from_attribute))
        if self.action != "delete" and sources != 1:
            problem = "invalid" if sources else "missing"
            raise ValueError(
                f"{problem} header source, must be one of 'from_context', 'from_attribute', 'value' or 'value_file'"
            )


class HeadersSetterConfig(Config, frozen=True):
    """Configuration of the ``headers_setter`` extension."""

    headers: list[HeaderConfig] = msgspec.field(default_factory=list)
    additional_auth: str | None = None

    def __post_init__(self) -> None:
        if not self.headers:
            raise ValueError("missing headers configuration")


class HeadersSetter:
    """The ``headers_setter`` client authenticator. Its actions apply in order, after ``additional_auth``."""

    def __init__(self, config: HeadersSetterConfig, settings: Settings) -> None:
        self._config = config
        self._extensions = settings.extensions
        self._files = {one.value_file: WatchedFile(one.value_file) for one in config.headers if one.value_file}

    async def start(self, host: Host) -> None:
        """Read the files once, so that a missing one is reported at startup."""
        del host
        for file in self._files.values():
            file.read()

    async def stop(self) -> None:
        """Do nothing."""

    def check(self) -> None:
        self._additional()

    def _additional(self) -> ClientAuthenticator | None:
        """Look ``additional_auth`` up anew: it may start after this extension, and a reload may replace it."""
        name = self._config.additional_auth
        return self._extensions.get(name, ClientAuthenticator) if name else None  # type: ignore[type-abstract]

    async def edited(self, headers: Sequence[tuple[str, str]], client: Client) -> Sequence[tuple[str, str]]:
        if (additional := self._additional()) is not None:
            headers = overlaid(headers, [(name.lower(), value) for name, value in await additional.credentials()])
        for header in self._config.headers:
            name = header.key.lower()
            exists = any(given == name and value for given, value in headers)
            if header.action == "delete":
                headers = [pair for pair in headers if pair[0] != name]
            elif header.action != ("insert" if exists else "update"):
                value = self._value(header, client)
                if _CONTROL.search(value):
                    raise PermanentError(f"invalid header field value for {header.key!r}")
                headers = overlaid(headers, [(name, value)])
        return headers

    def _value(self, header: HeaderConfig, client: Client) -> str:
        default = str(header.default_value or "")
        if header.value_file:
            return self._files[header.value_file].read()
        if header.from_context is not None:
            values = client.metadata.get(header.from_context.lower(), ())
            if len(values) > 1:
                raise PermanentError(
                    f"{len(values)} source keys found in the context, can't determine which one to use"
                )
            return values[0] if values else default
        if header.from_attribute is not None:
            value = client.auth.get(header.from_attribute, default)
            return value if isinstance(value, str) else orjson.dumps(value).decode()
        return str(header.value or "")
