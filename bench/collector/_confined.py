"""Confines a public Collector configuration to loopback and a scratch directory.

The result is built from allow-lists. Nothing is taken from the file's exporters, extensions and self-telemetry.
"""

import json
import re
from pathlib import Path
from typing import Any

from sextant._shared.foundation.formats.yamlio import load

_PROCESSORS = {
    *("attributes", "batch", "cumulativetodelta", "filter", "groupbyattrs", "memorylimiter", "metricstransform"),
    *("probabilisticsampler", "redaction", "resource", "tailsampling", "transform"),
}
_CONNECTORS = {"count", "forward", "spanmetrics"}
_OPERATORS = re.compile(r"\w+_parser|add|container|copy|filter|flatten|move|noop|recombine|remove|retain|router")
_FILE_SETTINGS = re.compile(
    r"operators|encoding|fingerprint_size|force_flush_period|multiline|retry_on_failure|(include_file|preserve|max)_\w+"
)
_OVERRIDES: dict[str, dict[str, Any]] = {
    "batch": {"timeout": "200ms"},
    "memorylimiter": {"limit_mib": 4096},
    "spanmetrics": {"metrics_flush_interval": "2s"},
    "tailsampling": {"decision_wait": "1s"},
}
"""A run gets minutes of telemetry within seconds, so waits are shorter and more of it is in memory."""
_REWRITES = (
    (r"(?m)^( +)#((?:receivers|processors|exporters): \[)", r"\1optional_\2"),
    (r"ExtractPatternsRubyRegex(\(.*?), true\)", r"ExtractPatterns\1)"),
    (r"IsMatchRubyRegex", "IsMatch"),
    (r"\$\{[^{}]*:-([^{}]*)\}", r"\1"),
    (r"(?<!\$)\$\{[^{}]*\}", "bench"),
)
"""Enables the lists that a file offers in comments, replaces two functions of Google's build, and sets variables."""


def _type(name: str) -> str:
    return name.partition("/")[0].replace("_", "")


class Confined:
    """The ``config`` with some ``pipelines`` of a public file or ConfigMap, and the components that are ``left_out``.

    It receives OTLP at ``port``, reads the files below ``root/logs/RECEIVER``, and exports to ``sink``.
    """

    def __init__(self, text: str, pipelines: list[str], root: Path, port: int, sink: int) -> None:
        for pattern, replacement in _REWRITES:
            text = re.sub(pattern, replacement, text)
        document = load(text)
        self._public = load(document["data"]["relay"]) if "data" in document else document
        self._root = root
        self.left_out: set[str] = set()
        exporter = {"endpoint": f"127.0.0.1:{sink}", "tls": {"insecure": True}, "timeout": "300s"}
        self.config: dict[str, Any] = {
            "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": f"127.0.0.1:{port}"}}}},
            "processors": {},
            "connectors": {},
            "exporters": {"otlp": exporter | {"sending_queue": {"block_on_overflow": True}}},
            "extensions": {"file_storage": {"directory": str(root / f"storage-{port}"), "create_directory": True}},
            "service": {"extensions": ["file_storage"], "telemetry": {"metrics": {"level": "none"}}},
        }
        self.config["service"]["pipelines"] = {name: self._pipeline(name) for name in pipelines}
        assert not re.search(r"\$\{(?!\w+\})", json.dumps(self.config)), "a reference to a provider is left"

    def _pipeline(self, name: str) -> dict[str, list[str]]:
        given = self._public["service"]["pipelines"][name]
        receivers, processors, exporters = (
            given.get(f"optional_{key}") or given.get(key) or default
            for key, default in (("receivers", ["otlp"]), ("processors", []), ("exporters", ["otlp"]))
        )
        return {
            "receivers": sorted({self._receiver(one) for one in receivers}),
            "processors": [one for one in processors if self._keeps("processors", one, _PROCESSORS)],
            "exporters": sorted({self._exporter(one) for one in exporters}),
        }

    def _keeps(self, section: str, name: str, allowed: set[str]) -> bool:
        if _type(name) not in allowed:
            self.left_out.add(name.partition("/")[0])
            return False
        self.config[section][name] = (self._public[section][name] or {}) | _OVERRIDES.get(_type(name), {})
        return True

    def _exporter(self, name: str) -> str:
        if name in self._public.get("connectors", ()) and self._keeps("connectors", name, _CONNECTORS):
            return name
        if _type(name) == "routing":
            self.config["connectors"]["forward"] = {}
            return "forward"
        return "otlp"

    def _receiver(self, name: str) -> str:
        """Return what stands for a receiver. A connector counts only if an earlier pipeline exports to it."""
        if _type(name) != "filelog":
            name = "forward" if _type(name) == "routing" else name
            return name if name in self.config["connectors"] else "otlp"
        settings = {key: one for key, one in self._public["receivers"][name].items() if _FILE_SETTINGS.fullmatch(key)}
        for operator in settings.get("operators", ()):
            assert _OPERATORS.fullmatch(operator["type"]), f"the operator {operator['type']} is not allowed"
        files = {"include": [f"{self._root}/logs/{name}/**/*.log"], "start_at": "beginning", "storage": "file_storage"}
        self.config["receivers"][name] = settings | files
        return name
