"""Generates the project of a new component: configuration, code, entry point and a passing test."""

import re
from pathlib import Path
from string import Template
from typing import Final, Literal, get_args

from sextant._shared.foundation.errors import SextantError

Kind = Literal["receiver", "processor", "exporter", "connector", "extension"]

_PYPROJECT: Final = """\
[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"

[project]
name = "$project"
version = "0.1.0"
description = "The $kind $name for Sextant's telemetry pipeline."
readme = "README.md"
requires-python = ">=3.14"
dependencies = []  # it is installed beside Sextant, which is not on PyPI

[project.optional-dependencies]
dev = ["pytest", "pytest-asyncio"]

[project.entry-points."sextant.factories"]
"telemetry.$kind/$name" = "$name.factory:FACTORY"

[tool.pytest.ini_options]
asyncio_mode = "auto"
pythonpath = ["src"]
"""
_README: Final = """\
# $name

A $kind for Sextant's telemetry pipeline.

```yaml
$section
```

Change it and see it work, in the environment that Sextant is installed in:

    pip install -e '.[dev]'
    pytest
    sextant run otelcol components
"""
_CONFIG: Final = '''\
"""What ``$name`` may be told."""

from sextant.telemetry import Config


class $Config(Config, frozen=True):
    """Its keys in the configuration file."""

    $field
'''
_TEST: Final = """\
from pathlib import Path

from sextant.plugins import Registry
from sextant.testing.telemetry import Sink, settings_for, spans
from sextant.testing.telemetry_conformance import cases
$imports

async def test_it_does_what_every_component_must_do(tmp_path: Path) -> None:
    registry = Registry()
    registry.add(FACTORY)
    for case in cases(registry):
        await case.check(tmp_path)


$test"""
_FIELDS: Final = {
    "processor": 'prefix: str = "my "',
    "exporter": 'path: str = "/dev/null"',
    "receiver": "interval: Duration = Duration(10)",
    "connector": 'prefix: str = "my "',
    "extension": 'greeting: str = "hello"',
}
_CODE: Final = {
    "processor": '''\
"""Puts a prefix before the names of spans."""

from sextant.telemetry import Consumer, Level, Payload, Processor, Settings, Signal, Stability, processor

from $name.config import $Config


class $Class(Processor):
    needs = Level.FULL
    mutates = True

    def __init__(self, config: $Config, next_: Consumer) -> None:
        super().__init__(next_)
        self._prefix = config.prefix

    async def consume(self, payload: Payload) -> None:
        message = payload.editable()
        for resource in message.resource_spans:
            for scope in resource.scope_spans:
                for span in scope.spans:
                    span.name = self._prefix + span.name
        await self.next.consume(payload.replaced(message))


def build(signal: Signal, config: $Config, settings: Settings, next_: Consumer) -> $Class:
    return $Class(config, next_)


FACTORY = processor("$name", $Config, build, {Signal.TRACES: Stability.ALPHA})
''',
    "exporter": '''\
"""Writes how much arrives to a file."""

from pathlib import Path

from sextant.plugins import Host
from sextant.telemetry import Payload, QueueConfig, RetryConfig, SendingExporter, Settings, Signal, Stability, exporter

from $name.config import $Config


class $Class:
    """Queue, batches and further attempts are around it."""

    def __init__(self, config: $Config) -> None:
        self._path = Path(config.path)

    async def start(self, host: Host) -> None:
        """Connect here."""

    async def stop(self) -> None:
        """And disconnect here."""

    async def push(self, payload: Payload) -> None:
        with self._path.open("a") as file:
            file.write(f"{payload.signal}: {payload.item_count}\\n")


def build(config: $Config, settings: Settings) -> SendingExporter:
    return SendingExporter($Class(config), settings, QueueConfig(), RetryConfig(), 5)


FACTORY = exporter("$name", $Config, build, dict.fromkeys(Signal, Stability.ALPHA))
''',
    "receiver": '''\
"""Sends a span now and then. ``MetricsBuilder`` and ``LogsBuilder`` build the other signals."""

from collections.abc import Mapping

from sextant.telemetry import Consumer, Payload, PollingReceiver, Settings, Signal, Stability, TracesBuilder, receiver

from $name.config import $Config


class $Class(PollingReceiver):
    def __init__(self, config: $Config, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        super().__init__(settings, next_[Signal.TRACES], config.interval)

    async def collect(self) -> Payload:
        batch = TracesBuilder({"service.name": "$name"}, now=self.settings.clock.now())
        batch.span("tick", attributes={"answer": 42})
        return batch.payload()


FACTORY = receiver("$name", $Config, $Class, {Signal.TRACES: Stability.ALPHA})
''',
    "connector": '''\
"""Makes a log record of each span."""

from opentelemetry.proto.logs.v1 import logs_pb2

from sextant.plugins import Host
from sextant.telemetry import Level, Outlets, Payload, Settings, Signal, Stability, connector

from $name.config import $Config


class $Class:
    needs = Level.FULL
    mutates = False

    def __init__(self, config: $Config, next_: Outlets) -> None:
        self._prefix = config.prefix
        self._next = next_

    async def start(self, host: Host) -> None:
        """Begin."""

    async def stop(self) -> None:
        """End."""

    async def consume(self, payload: Payload) -> None:
        logs = logs_pb2.LogsData()
        records = logs.resource_logs.add().scope_logs.add().log_records
        for resource in payload.message().resource_spans:
            for scope in resource.scope_spans:
                for span in scope.spans:
                    records.add(trace_id=span.trace_id).body.string_value = self._prefix + span.name
        await self._next.consume(Payload.of(Signal.LOGS, logs, payload.client))


def build(source: Signal, target: Signal, config: $Config, settings: Settings, next_: Outlets) -> $Class:
    return $Class(config, next_)


FACTORY = connector("$name", $Config, build, {(Signal.TRACES, Signal.LOGS): Stability.ALPHA})
''',
    "extension": '''\
"""Greets at the start."""

from sextant.plugins import Host
from sextant.telemetry import Settings, Stability, extension

from $name.config import $Config


class $Class:
    def __init__(self, config: $Config, settings: Settings) -> None:
        self.greeting = config.greeting

    async def start(self, host: Host) -> None:
        host.logger.info(self.greeting)

    async def stop(self) -> None:
        """End."""


FACTORY = extension("$name", $Config, $Class, Stability.ALPHA)
''',
}
_TESTS: Final = {
    "processor": (
        "from sextant.telemetry import Signal\n",
        """\
async def test_names_have_the_prefix() -> None:
    sink = Sink()
    await build(Signal.TRACES, $Config(prefix="x-"), settings_for("$name"), sink).consume(spans("a"))
    assert sink.payloads[0].message().resource_spans[0].scope_spans[0].spans[0].name == "x-a"
""",
    ),
    "exporter": (
        "from sextant.plugins import StandaloneHost\n",
        """\
async def test_what_arrives_is_written(tmp_path: Path) -> None:
    exporter = build($Config(path=str(tmp_path / "out")), settings_for("$name"))
    async with StandaloneHost("$name") as host:
        await exporter.start(host)
        await exporter.consume(spans("a", "b"))
        await exporter.stop()
    assert (tmp_path / "out").read_text() == "traces: 2\\n"
""",
    ),
    "receiver": (
        """\
from sextant.plugins import StandaloneHost, VirtualClock
from sextant.telemetry import Signal
""",
        """\
async def test_it_ticks() -> None:
    clock, sink = VirtualClock(), Sink()
    receiver = $Class($Config(), settings_for("$name", clock=clock), {Signal.TRACES: sink})
    async with StandaloneHost("$name", clock) as host:
        await receiver.start(host)
        await clock.advance(30)
        await receiver.stop()
    assert sum(payload.item_count for payload in sink.payloads) == 4
""",
    ),
    "connector": (
        "from sextant.telemetry import Signal\nfrom sextant.testing.telemetry_conformance import SinkOutlets\n",
        """\
async def test_a_span_becomes_a_record() -> None:
    sink: Sink = SinkOutlets()
    await build(Signal.TRACES, Signal.LOGS, $Config(), settings_for("$name"), sink).consume(spans("a"))
    (record,) = sink.payloads[0].message().resource_logs[0].scope_logs[0].log_records
    assert record.body.string_value == "my a"
""",
    ),
    "extension": (
        "",
        """\
def test_it_has_a_greeting() -> None:
    assert $Class($Config(greeting="hi"), settings_for("$name")).greeting == "hi"
""",
    ),
}


class ScaffoldError(SextantError):
    """The project for a new component cannot be generated."""


def new_component(kind: str, name: str, directory: Path) -> list[Path]:
    """Generate the project of a new component in ``directory/name``, and return its files.

    Raises:
        ScaffoldError: the kind or the name is invalid, or the project already exists.

    """
    if kind not in get_args(Kind):
        raise ScaffoldError(f"unknown kind of component: {kind!r} (valid values: {list(get_args(Kind))})")
    if not re.fullmatch(r"[a-z][a-z0-9_]{0,62}", name):
        raise ScaffoldError(f"invalid name {name!r}: want small letters, digits and _, a letter first")
    folder = directory / name
    if folder.exists():
        raise ScaffoldError(f"{folder} exists")
    camel = "".join(part.capitalize() for part in name.split("_"))
    imports, test = _TESTS[kind]
    names = {"kind": kind, "name": name, "project": name.replace("_", "-"), "Class": camel, "Config": f"{camel}Config"}
    names |= {"field": _FIELDS[kind], "section": f"{kind}s:\n  {name}:"}
    code = ["FACTORY", *(["build"] if "build(" in test else []), *([camel] if "$Class" in test else [])]
    own = f"\nfrom {name}.config import {camel}Config\nfrom {name}.factory import {', '.join(sorted(code))}\n"
    config = _CONFIG.replace("import Config", "import Config, Duration") if kind == "receiver" else _CONFIG
    files = {
        "pyproject.toml": _PYPROJECT,
        "README.md": _README,
        f"src/{name}/__init__.py": '"""The $kind ``$name``."""\n',
        f"src/{name}/config.py": config,
        f"src/{name}/factory.py": _CODE[kind],
        f"src/{name}/README.md": _README,
        f"src/{name}/testdata/config.yaml": "$section\n",
        f"tests/test_{name}.py": _TEST.replace("$imports", imports + own).replace("$test", test),
    }
    written = []
    for path, text in files.items():
        file = folder / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(Template(text).substitute(names))
        written.append(file)
    return written
