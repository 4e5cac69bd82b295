"""The ``otelcol`` program: its flags, commands, messages and exit codes.

::

    otelcol --config FILE [--config …] [--set a.b=c] [--feature-gates …] [--watch SECONDS]
    otelcol validate --config FILE
    otelcol components | print-config --config FILE | featuregate [ID]
"""

import asyncio
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
import orjson

from sextant._shared.foundation import logs
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.go.flags import PFLAG, FlagParser
from sextant._shared.foundation.frontend import Serve
from sextant._shared.foundation.registry import Deps, Factory, Registry
from sextant._shared.foundation.tables import aligned_lines
from sextant._systems.collector.catalog import SECTIONS, Catalog
from sextant._systems.collector.collector import VERSION, dry_run
from sextant._systems.collector.component import TelemetryFactory
from sextant._systems.collector.config import CollectorConfig
from sextant._systems.collector.config_loader import load_config
from sextant._systems.collector.confmap.values import Duration
from sextant._systems.collector.feature_gates import GATES, Gates
from sextant._systems.collector.service import SourceConfig

_FLAGS: Final = """\
      --config locations          Locations to the config file(s), \
one per flag: --config=file:/path/to/first --config=env:SECOND.
      --feature-gates flag        Comma-delimited list of feature gate identifiers. '-' in front switches off.
      --set func                  Set a config property, --set=processors.batch.timeout=2s. It wins over the files.
"""
_HELP: Final = f"""\
Usage:
  otelcol [flags]
  otelcol [command]

Available Commands:
  components   Outputs available components in this collector distribution
  featuregate  Display feature gates information
  help         Help about any command
  print-config Prints the Collector's configuration in the specified mode
  validate     Validates the config without running the collector

Flags:
{_FLAGS}\
  -h, --help                      help for otelcol
  -v, --version                   version for otelcol
      --watch duration            Look at the config files that often and read them again when they have changed.
"""
_OF_COMMAND: Final = {
    "components": "Usage:\n  otelcol components\n",
    "featuregate": "Usage:\n  otelcol featuregate [feature-id]\n",
    "print-config": f"""\
Usage:
  otelcol print-config [flags]

Flags:
{_FLAGS}\
      --format string             Output format: yaml (default), json (default "yaml")
      --mode string               Operating mode: redacted (default), unredacted (default "redacted")
      --validate                  Has no effect: the configuration is always validated
""",
    "validate": f"Usage:\n  otelcol validate [flags]\n\nFlags:\n{_FLAGS}",
}
_ALIASES: Final = {"print-initial-config": "print-config"}
_COMMON: Final = ("config", "set", "feature-gates")
_KNOWN: Final = {
    "": (*_COMMON, "watch"),
    "components": (),
    "featuregate": (),
    "print-config": (*_COMMON, "format", "mode", "validate"),
    "validate": _COMMON,
}


class UsageError(SextantError):
    """The command line is invalid."""


@dataclass(slots=True)
class ParsedArguments:
    """A parsed command line."""

    command: str = ""
    flags: dict[str, list[str]] = field(default_factory=dict)
    arguments: list[str] = field(default_factory=list)

    def last(self, flag: str, default: str = "") -> str:
        return self.flags.get(flag, [default])[-1]

    @property
    def uris(self) -> list[str]:
        """The configuration URIs, followed by the ``--set`` overrides.

        Raises:
            UsageError: there is no configuration, or a property has no value.

        """
        places = list(self.flags.get("config", []))
        for setting in self.flags.get("set", []):
            name, equals, value = setting.partition("=")
            if not equals:
                raise UsageError(f'invalid argument "{setting}" for "--set" flag: missing equal sign')
            places.append(f"yaml:{name.strip().replace('.', '::')}: {value.strip()}")
        if not places:
            raise UsageError("at least one config flag must be provided")
        return places


def _flags_of(command: str) -> dict[str, bool]:
    """Return a command's flags, and whether each is a switch."""
    return {name: name == "validate" for name in _KNOWN.get(command, ())} | {"help": True, "version": True}


def parse_line(arguments: Sequence[str]) -> ParsedArguments:
    """Parse a command line. Flags may come before or after the command.

    Raises:
        UsageError: a command or a flag is unknown, or a value is missing.

    """
    line = ParsedArguments()
    parser = FlagParser(PFLAG, UsageError, _flags_of(""), {"h": "help", "v": "version"})
    for name, word in parser.read(arguments):
        if name in {"help", "version"}:
            line.flags[name[0]] = [""]
        elif name:
            line.flags.setdefault(name, []).append(word)
        elif not line.command:
            line.command = _ALIASES.get(word, word)
            if line.command not in (*_KNOWN, "help"):
                raise UsageError(f'unknown command "{word}" for "otelcol"')
            parser.known = _flags_of(line.command)
        else:
            line.arguments.append(word)
    return line


class Otelcol:
    """Runs the telemetry pipeline with the OpenTelemetry Collector's flags, commands and configuration files."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry

    def __call__(self, arguments: Sequence[str], serve: Serve) -> int:
        try:
            line = parse_line(arguments)
            if "h" in line.flags or line.command == "help":
                topic = line.arguments[0] if line.command == "help" and line.arguments else line.command
                _write(_OF_COMMAND.get(topic, _HELP))
                return 0
            if "v" in line.flags:
                _write(f"otelcol version {VERSION}\n")
                return 0
            gates = Gates()
            for text in line.flags.get("feature-gates", []):
                gates.parse(text)
            if line.command:
                commands: dict[str, Callable[[ParsedArguments, Gates], None]] = {
                    "components": self._components,
                    "featuregate": _featuregate,
                    "print-config": self._print_config,
                    "validate": self._validate,
                }
                commands[line.command](line, gates)
                return 0
            return self._run(line, gates, serve)
        except SextantError as error:
            sys.stderr.write(f"Error: {error}\n")
            return 1

    def _load(self, line: ParsedArguments, gates: Gates, *, is_planned: bool = True) -> CollectorConfig:
        return asyncio.run(load_config(line.uris, Catalog(self._registry), gates.on, is_planned=is_planned))

    def _run(self, line: ParsedArguments, gates: Gates, serve: Serve) -> int:
        try:
            watch = Duration.parse(line.last("watch", "0"))
        except ValueError as error:
            raise UsageError(f'invalid argument "{line.last("watch")}" for "--watch" flag: {error}') from None
        log = self._load(line, gates).service.telemetry.logs
        config = SourceConfig(tuple(line.uris), ",".join(line.flags.get("feature-gates", [])), watch)
        log_format = "json" if log.encoding == "json" else "text"
        return serve({"telemetry": config}, log_format=log_format, level=log.python_level)

    def _validate(self, line: ParsedArguments, gates: Gates) -> None:
        logs.configure(level="warning")
        asyncio.run(dry_run(self._load(line, gates)))

    def _print_config(self, line: ParsedArguments, gates: Gates) -> None:
        mode, form = line.last("mode", "redacted").lower(), line.last("format", "yaml").lower()
        if mode not in ("redacted", "unredacted"):
            raise UsageError(f'invalid mode "{mode}": modes are: redacted, unredacted')
        if form not in ("yaml", "json"):
            raise UsageError(f"unrecognized print format: {form}")
        if (validate := line.last("validate", "true")).lower() not in ("true", "t", "1"):
            sys.stderr.write(f"warning: --validate={validate} has no effect in Sextant\n")
        config = self._load(line, gates, is_planned=False).encoded(reveals_secrets=mode == "unredacted")
        if form == "json":
            _write(orjson.dumps(config, option=orjson.OPT_INDENT_2).decode() + "\n")
        else:
            _write(yamlio.dump(config) + "\n")

    def _components(self, line: ParsedArguments, gates: Gates) -> None:
        del line, gates
        catalog = Catalog(self._registry)
        found: dict[str, Any] = {"buildinfo": {"command": "otelcol", "description": "Sextant", "version": VERSION}}
        for section, kind in SECTIONS.items():
            found[section] = [_described(factory) for factory in catalog.all(kind)]
        found["providers"] = [{"scheme": scheme} for scheme in ("env", "file", "http", "https", "yaml")]
        _write("".join(yamlio.dump({key: value}) for key, value in found.items()))


def _described(factory: TelemetryFactory) -> dict[str, Any]:
    stability = {
        (f"{key[0]}-to-{key[1]}" if isinstance(key, tuple) else str(key)): value.value.capitalize()
        for key, value in factory.signals.items()
    }
    module = getattr(factory.config, "__module__", "").rpartition(".")[0]
    return {
        "name": factory.type,
        "module": module,
        "stability": stability or {"extension": factory.stability.value.capitalize()},
    }


def _featuregate(line: ParsedArguments, gates: Gates) -> None:
    if line.arguments:
        gate = next((gate for gate in GATES if gate.id == line.arguments[0]), None)
        if gate is None:
            raise UsageError(f'feature "{line.arguments[0]}" not found')
        enabled = str(gates.is_on(gate.id)).lower()
        _write(f"Feature: {gate.id}\nEnabled: {enabled}\nStage: {gate.stage}\nDescription: {gate.text}\n")
        _write(f"From Version: {gate.from_version}\n")
        return
    rows = [("ID", "Enabled", "Stage", "Description")]
    rows += [(gate.id, str(gates.is_on(gate.id)).lower(), gate.stage, gate.text) for gate in GATES]
    for row in aligned_lines(rows, min_width=0, padding=2):
        _write(f"{row}\n")


def _write(text: str) -> None:
    sys.stdout.write(text)


class ProgramConfig(msgspec.Struct, frozen=True):
    """An empty configuration, as everything comes from the command line."""


def create(config: ProgramConfig, deps: Deps) -> Otelcol:
    del config
    return Otelcol(deps["registry"])


FACTORY = Factory("program", "otelcol", ProgramConfig, create, requires=("registry",))
