"""Factories for the metrics server component and the ``prometheus`` program."""

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import msgspec

from sextant._shared.foundation import logs
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.frontend import Serve
from sextant._shared.foundation.registry import Deps, Factory, Registry
from sextant._systems.prometheus.config_loader import load
from sextant._systems.prometheus.flags import FlagError, Flags, parse, usage
from sextant._systems.prometheus.functions.runner import FunctionRunner
from sextant._systems.prometheus.server import MetricsServer
from sextant._systems.prometheus.web.status import PROMETHEUS_VERSION

_LEVELS: Final = {"warn": "warning"}


class MetricsConfig(msgspec.Struct, frozen=True):
    """Configuration of the metrics server. ``flags`` holds further Prometheus flags by name."""

    config_file: Annotated[Path, msgspec.Meta(description="The prometheus.yml to load.")] = Path("prometheus.yml")
    data: Annotated[Path, msgspec.Meta(description="The TSDB directory.")] = Path("data")
    listen: Annotated[str, msgspec.Meta(description="The listen address, as HOST:PORT.")] = "127.0.0.1:9090"
    flags: Mapping[str, str] = {}


def create(config: MetricsConfig, deps: Deps) -> MetricsServer:
    """The metrics server with Sextant's own flags; 'run prometheus' takes Prometheus's."""
    own = {"config.file": config.config_file, "storage.tsdb.path": config.data, "web.listen-address": config.listen}
    words = [f"--{name}={value}" for name, value in (own | dict(config.flags)).items()]
    return MetricsServer(parse(words), deps["registry"])


class Prometheus:
    """A drop-in replacement for Prometheus, with its flags and files.

    \b
    Examples:
      sextant run prometheus --config.file=prometheus.yml --storage.tsdb.path=data
      ln -s "$(command -v sextant)" /usr/local/bin/prometheus
    """  # noqa: D301 - click needs a real backspace to keep the examples unwrapped

    def __init__(self, registry: Registry) -> None:
        self._registry = registry

    def __call__(self, arguments: Sequence[str], serve: Serve) -> int:
        if {"--help", "-h", "--help-long"} & set(arguments):
            sys.stdout.write(usage())
            return 0
        if "--version" in arguments:
            sys.stdout.write(f"prometheus, version {PROMETHEUS_VERSION} (Sextant)\n")
            return 0
        try:
            flags = parse(arguments)
        except FlagError as error:
            sys.stderr.write(f"Error parsing command line arguments: {error}\n{usage()}")
            return 2
        level = _LEVELS.get(flags.text("log.level"), flags.text("log.level"))
        form: Literal["text", "json"] = "json" if flags.text("log.format") == "json" else "text"
        logs.configure(form, level)
        return self._serve(flags, serve, form, level)

    def _serve(self, flags: Flags, serve: Serve, form: Literal["text", "json"], level: str) -> int:
        name = flags.text("config.file")
        try:
            functions = FunctionRunner(flags.texts("query.functions"), self._registry).functions()
            load(flags, flags.text("web.external-url"), self._registry, functions)
        except (SextantError, OSError) as error:
            sys.stderr.write(f"Error loading config (--config.file={name}) file={Path(name).absolute()}: {error}\n")
            return 2
        given = {key: ",".join(values) for key, values in flags.given.items()}
        known = {
            key: given.pop(key, flags.text(key)) for key in ("config.file", "storage.tsdb.path", "web.listen-address")
        }
        config = MetricsConfig(
            Path(known["config.file"]), Path(known["storage.tsdb.path"]), known["web.listen-address"], given
        )
        return serve({"metrics": config}, log_format=form, level=level)


def program(_config: Any, deps: Deps) -> Prometheus:
    return Prometheus(deps["registry"])


FACTORY: Factory[MetricsConfig, MetricsServer] = Factory("system", "metrics", MetricsConfig, create, ("registry",))
PROGRAM: Factory[Any, Prometheus] = Factory("program", "prometheus", dict, program, ("registry",))
