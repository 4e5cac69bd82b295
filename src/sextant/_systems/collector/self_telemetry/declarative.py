"""Reads internal telemetry's resource and exporter settings, in OpenTelemetry's declarative configuration format."""

from dataclasses import replace
from typing import Final
from urllib.parse import unquote, urlsplit

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.collector.component import Settings, Signal
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.exporterhelper.exporter import ExportClient
from sextant._systems.collector.exporters.otlp.exporter import OTLPClient, OTLPExporterConfig
from sextant._systems.collector.exporters.otlphttp.exporter import OTLPHTTPClient, OTLPHTTPExporterConfig

_TLS_KEYS: Final = {
    "insecure": "insecure",
    "certificate": "ca_file",
    "client_certificate": "cert_file",
    "client_key": "key_file",
}


def resource_attributes(defaults: JSONMapping, resource: JSONMapping) -> dict[str, str]:
    """Return the collector's own resource attributes: ``service::telemetry::resource`` merged over ``defaults``.

    ``resource`` is a plain map, or has a list of name/value ``attributes``. A null value removes an attribute.
    """
    if isinstance(listed := resource.get("attributes"), list):
        resource = {entry.get("name", ""): entry.get("value") for entry in listed}
    return {key: str(value) for key, value in {**defaults, **resource}.items() if value is not None}


def client_of(exporter: JSONMapping, signal: Signal, settings: Settings) -> ExportClient:
    """Create the export client for an ``exporter::otlp`` section.

    Raises:
        SextantError: the exporter type is unknown, or its settings are invalid.

    """
    otlp = exporter.get("otlp")
    if not isinstance(otlp, dict):
        raise ConfigError(f"service::telemetry::{signal}: unknown exporter {list(exporter)} (valid values: ['otlp'])")
    pairs = (pair.partition("=") for pair in otlp.get("headers_list", "").split(",") if pair)
    given: JSONObject = {
        "headers": otlp.get("headers") or {name.strip(): unquote(value) for name, _, value in pairs},
        "compression": otlp.get("compression", "none"),
        "tls": {key: otlp[name] for name, key in _TLS_KEYS.items() if name in otlp},
    }
    settings = replace(settings, signals=frozenset({signal}))
    if otlp.get("protocol") == "grpc":
        return OTLPClient(decode({**given, "endpoint": otlp.get("endpoint")}, OTLPExporterConfig), settings)
    url = otlp.get("endpoint") or "http://localhost:4318"
    key = f"{signal}_endpoint" if urlsplit(url).path.strip("/") else "endpoint"
    return OTLPHTTPClient(decode({**given, key: url}, OTLPHTTPExporterConfig), settings)
