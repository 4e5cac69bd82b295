"""Configuration providers: ``file``, ``env``, ``yaml``, ``http`` and ``https``."""

import logging
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from sextant._shared.foundation.formats import yamlio
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.proxies import environment_proxy
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.collector.confmap.documents import ConfmapError, Retrieved, read_document
from sextant._systems.collector.confmap.resolver import Provider

MAX_BYTES: Final = 64 << 20
_SECONDS: Final = 30.0
_NAME: Final = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")


async def from_file(path: str) -> Retrieved:
    return read_document(_read(path))


def _read(path: str) -> str:
    try:
        return yamlio.decode(Path(path).read_bytes())
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ConfmapError(f"unable to read the file file:{path}: {reason}") from error


async def from_yaml(text: str) -> Retrieved:
    return read_document(text)


def from_environment(environ: Mapping[str, str], logger: logging.Logger) -> Provider:
    """Return the provider of ``env:NAME`` and ``env:NAME:-default``."""

    async def retrieve(value: str) -> Retrieved:
        name, has_default, default = value.partition(":-")
        if not _NAME.fullmatch(name):
            raise ConfmapError(f'environment variable "{name}" has invalid name: must match regex ^{_NAME.pattern}$')
        if name in environ:
            return read_document(environ[name])
        if has_default:
            return read_document(default) if default else Retrieved("")
        logger.warning("Configuration references unset environment variable", extra={"variable": name})
        return read_document("")

    return retrieve


def from_server(scheme: str) -> Provider:
    """Return the provider of ``http://…`` or ``https://…``."""

    async def retrieve(value: str) -> Retrieved:
        uri = f"{scheme}:{value}"
        parts = urlsplit(uri)
        if not parts.hostname:
            raise ConfmapError(f'invalid uri "{uri}"')
        client = HttpClient(
            f"{scheme}://{parts.netloc}",
            ClientTLS() if scheme == "https" else None,
            limits=ClientLimits(response_bytes=MAX_BYTES),
            proxy=environment_proxy(uri),
        )
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        try:
            reply = await client.request("GET", target, timeout_seconds=_SECONDS)
        except (TransportError, TimeoutError) as error:
            raise ConfmapError(f'unable to download the file via HTTP GET for uri "{uri}": {error}') from error
        finally:
            await client.close()
        if reply.status != 200:
            raise ConfmapError(f'failed to load resource from uri "{uri}". status code: {reply.status}')
        try:
            return read_document(yamlio.decode(reply.body))
        except UnicodeDecodeError as error:
            raise ConfmapError(f'failed to load resource from uri "{uri}": {error}') from error

    return retrieve


def providers(logger: logging.Logger, environ: Mapping[str, str] | None = None) -> dict[str, Provider]:
    """Return all providers by scheme."""
    return {
        "env": from_environment(os.environ if environ is None else environ, logger),
        "file": from_file,
        "http": from_server("http"),
        "https": from_server("https"),
        "yaml": from_yaml,
    }
