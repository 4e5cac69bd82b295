"""The import hook that instruments a Python application. It runs in the container, on Python 3.8 or later.

Promises:

- The SDK starts when the application imports a library that has an instrumentation, so other processes pay nothing.
- The packages that OpenTelemetry needs are imported under private names, apart from the application's.
- An SDK needs the API of its release. The application's pair is used if it has one, else the distribution's.
- An application that has instrumentations of its own is left alone, and a failure here never stops one.
"""

from __future__ import annotations

import builtins
import contextlib
import marshal
import os
import sys
from _thread import get_ident
from collections.abc import Callable, Iterator, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import CodeType, ModuleType, SimpleNamespace
from typing import Any

# pathlib is avoided, since it would slow down the start of every Python process.
# ruff: noqa: PTH100, PTH103, PTH105, PTH110, PTH112, PTH118, PTH120, PTH123, PTH208
_MOUNT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
_ROOT = f"{_MOUNT}/3.10" if sys.hexversion >= 0x030A0000 else f"{_MOUNT}/3.8"
_CACHE = f"{_MOUNT}-cache"
_PRIVATE = "_otel_private"
_PRIVATE_PACKAGES: set[str] = set()
_ATTRIBUTES = "OTEL_RESOURCE_ATTRIBUTES"
_DJANGO = "django.core.handlers.base"
_INSTRUMENTORS = {
    # By the library's module: the name for OTEL_PYTHON_DISABLED_INSTRUMENTATIONS, the instrumentation and its classes.
    "aio_pika": "aio-pika aio_pika AioPikaInstrumentor",
    "aiohttp": "aiohttp-client aiohttp_client AioHttpClientInstrumentor",
    "aiohttp.web": "aiohttp-server aiohttp_server AioHttpServerInstrumentor",
    "aiokafka": "aiokafka aiokafka AIOKafkaInstrumentor",
    "asyncpg": "asyncpg asyncpg AsyncPGInstrumentor",
    "botocore.client": "botocore botocore BotocoreInstrumentor",
    "celery.app": "celery celery CeleryInstrumentor",
    "confluent_kafka": "confluent_kafka confluent_kafka ConfluentKafkaInstrumentor",
    _DJANGO: "django django DjangoInstrumentor",
    "falcon": "falcon falcon FalconInstrumentor",
    "fastapi": "fastapi fastapi FastAPIInstrumentor",
    "flask": "flask flask FlaskInstrumentor",
    "grpc": "grpc grpc GrpcInstrumentorClient GrpcInstrumentorServer "
    "GrpcAioInstrumentorClient GrpcAioInstrumentorServer",
    "httpx": "httpx httpx HTTPXClientInstrumentor",
    "kafka": "kafka kafka KafkaInstrumentor",
    "logging": "logging logging LoggingInstrumentor",
    "mysql.connector": "mysql mysql MySQLInstrumentor",
    "MySQLdb": "mysqlclient mysqlclient MySQLClientInstrumentor",
    "pika": "pika pika PikaInstrumentor",
    "psycopg": "psycopg psycopg PsycopgInstrumentor",
    "psycopg2": "psycopg2 psycopg2 Psycopg2Instrumentor",
    "pymemcache": "pymemcache pymemcache PymemcacheInstrumentor",
    "pymongo": "pymongo pymongo PymongoInstrumentor",
    "pymysql": "pymysql pymysql PyMySQLInstrumentor",
    "pyramid.config": "pyramid pyramid PyramidInstrumentor",
    "redis": "redis redis RedisInstrumentor",
    "requests": "requests requests RequestsInstrumentor",
    "sqlite3": "sqlite3 sqlite3 SQLite3Instrumentor",
    "starlette.applications": "starlette starlette StarletteInstrumentor",
    "threading": "threading threading ThreadingInstrumentor",
    "tornado.web": "tornado tornado TornadoInstrumentor",
    "urllib.request": "urllib urllib URLLibInstrumentor",
    "urllib3": "urllib3 urllib3 URLLib3Instrumentor",
}
_PASSIVE = ("logging", "threading", "urllib.request")
"""Modules that nearly every script imports. They are instrumented only once another import has started the SDK."""


def install() -> None:
    if os.environ.get("OTEL_SDK_DISABLED", "").strip().lower() != "true":
        _PRIVATE_PACKAGES.update(name.partition(".")[0] for name in os.listdir(f"{_ROOT}/private"))
        sys.meta_path.insert(0, _Finder())


def _report(message: str) -> None:
    sys.stderr.write(f"opentelemetry: {message}\n")


def _private_import(name: str, scope: Any = None, local: Any = None, fromlist: Any = (), level: int = 0) -> Any:
    """Import for the distribution's modules. An instrumentation gets the application's copy of its own library."""
    package, importer = name.partition(".")[0], (scope or {}).get("__name__", "")
    if name == "importlib" and importer.startswith((f"{_PRIVATE}.google", f"{_PRIVATE}.requests")):
        return SimpleNamespace(import_module=lambda optional: import_module(f"{_PRIVATE}.{optional}"))
    if level or package not in _PRIVATE_PACKAGES or importer.startswith(f"opentelemetry.instrumentation.{package}"):
        return builtins.__import__(name, scope, local, fromlist, level)
    module = builtins.__import__(f"{_PRIVATE}.{name}", scope, local, fromlist)
    return module if fromlist else sys.modules[f"{_PRIVATE}.{package}"]


_BUILTINS = {**vars(builtins), "__import__": _private_import}


class _DistributionLoader(SourceFileLoader):
    """Loads a module of the distribution. As that is read-only and never changes, bytecode is kept beside it."""

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__builtins__"] = _BUILTINS
        super().exec_module(module)

    def get_code(self, fullname: str) -> CodeType:
        directory = f"{_CACHE}/{os.geteuid()}"
        file = f"{directory}/{fullname}.{sys.implementation.cache_tag}"
        with contextlib.suppress(OSError, EOFError, ValueError), open(file, "rb") as cached:
            if os.fstat(cached.fileno()).st_uid == os.geteuid():
                code: CodeType = marshal.loads(cached.read())  # noqa: S302 - written below, by this user
                return code
        code = self.source_to_code(self.get_data(self.path), self.path)
        with contextlib.suppress(OSError):  # without a cache, each start compiles
            os.makedirs(directory, 0o700, exist_ok=True)
            with open(f"{file}.{os.getpid()}", "xb") as draft:
                draft.write(marshal.dumps(code))
            os.replace(draft.name, file)
        return code


class _ObservedLoader:
    """Stands in for a module's loader until the module runs, which it does within the context ``observe``."""

    def __init__(self, spec: ModuleSpec, observe: Callable[[str], contextlib.AbstractContextManager[None]]) -> None:
        self._spec, self._observe = spec, observe
        self._loader: Any = spec.loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._spec.loader = module.__loader__ = self._loader
        with self._observe(self._spec.name):
            self._loader.exec_module(module)


class _Finder:
    """Finds the distribution's modules, and instruments each library when its import has ended."""

    def __init__(self) -> None:
        self._is_active: bool | None = None
        self._has_started = False
        self._searching: set[tuple[int, str]] = set()
        self._imported: dict[int, list[str]] = {}  # by thread, during the outermost observed import
        self._instrumented: set[str] = set()

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        package = name.partition(".")[0]
        is_own = package in ("opentelemetry", _PRIVATE)
        if not is_own and (name not in _INSTRUMENTORS or (name in _PASSIVE and not self._has_started)):
            return None
        if (get_ident(), name) in self._searching or not self._activate():
            return None
        spec = self._own_spec(name, path) if is_own else self._library_spec(name, path, target)
        if spec is not None and hasattr(spec.loader, "exec_module"):
            spec.loader = _ObservedLoader(spec, self._observe)  # type: ignore[assignment]
        return spec

    def _activate(self) -> bool:
        """Decide at the first use, when ``sys.path`` is complete, whether the application instruments itself."""
        if self._is_active is None:
            self._is_active = not _application_has("instrumentation/instrumentor.py")
            if self._is_active:
                # The SDK finds its parts by entry points, and of two packages with one name the first counts.
                sys.path.insert(len(sys.path) if _application_has("sdk/trace") else 1, f"{_ROOT}/metadata")
            else:
                _report("not instrumented: the application has its own opentelemetry-instrumentation")
        return self._is_active

    def _own_spec(self, name: str, path: Sequence[str] | None) -> ModuleSpec | None:
        if name == "opentelemetry.proto" and _has_json_exporter():  # a package that does not depend on the API
            return PathFinder.find_spec(name, _application_portions())
        if "." not in name:
            namespace = ModuleSpec(name, None, is_package=True)
            namespace.submodule_search_locations = [f"{_ROOT}/private"] if name == _PRIVATE else _portions()
            return namespace
        spec = PathFinder.find_spec(name, path)
        if spec is not None and spec.origin and spec.origin.startswith(f"{_ROOT}/"):
            spec.loader = _DistributionLoader(name, spec.origin)
        return spec

    def _library_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None) -> ModuleSpec | None:
        self._searching.add((get_ident(), name))  # another hook may ask all finders too
        try:
            finders = (finder for finder in sys.meta_path if hasattr(finder, "find_spec"))
            return next(filter(None, (finder.find_spec(name, path, target) for finder in finders)), None)
        finally:
            self._searching.discard((get_ident(), name))

    @contextlib.contextmanager
    def _observe(self, name: str) -> Iterator[None]:
        """Note an import. Libraries import each other, so none is instrumented before the outermost one is whole."""
        is_outermost = get_ident() not in self._imported
        imported = self._imported.setdefault(get_ident(), [])
        try:
            yield
            imported.append(name)
            if is_outermost and self._start(imported):
                for module in imported:  # grows by what the instrumentations import
                    self._instrument_once(module)
        finally:
            if is_outermost:
                del self._imported[get_ident()]

    def _start(self, imported: list[str]) -> bool:
        if not self._has_started:
            self._has_started = True
            try:
                _start_sdk()
            except Exception as error:  # noqa: BLE001 - reported; the application must run
                _report(f"not instrumented: {error!r}")
                self._instrumented.update(_INSTRUMENTORS)
                return False
            imported += [name for name in _PASSIVE if name in sys.modules]
        return True

    def _instrument_once(self, module: str) -> None:
        if module in _INSTRUMENTORS and module not in self._instrumented and _is_wanted(module):
            self._instrumented.add(module)
            if module == _DJANGO:
                _instrument_before_middleware_loads(sys.modules[module].BaseHandler)
            else:
                _instrument(module)


def _application_portions() -> list[str]:
    """Return the application's directories of the namespace package ``opentelemetry``."""
    return [portion for entry in sys.path if os.path.isdir(portion := os.path.join(entry, "opentelemetry"))]


def _application_has(path: str) -> bool:
    return any(os.path.exists(f"{portion}/{path}") for portion in _application_portions())


def _has_json_exporter() -> bool:
    return os.path.isdir(f"{_ROOT}/opentelemetry/proto_json")


def _portions() -> list[str]:
    """Return the search path of ``opentelemetry``. An API without its SDK is left out whole: releases do not mix."""
    own, theirs = f"{_ROOT}/opentelemetry", _application_portions()
    return [*theirs, own] if _application_has("sdk/trace") else [own]


def _start_sdk() -> None:
    """Configure the SDK from the environment, with the OTLP exporter that there is."""
    if os.environ.get("OTEL_EXPORTER_OTLP_PROTOCOL") == "grpc":
        raise ValueError("OTEL_EXPORTER_OTLP_PROTOCOL is grpc, and only HTTP is supported")
    given = {
        name: os.environ.get(name, "") for name in (f"OTEL_{one}_EXPORTER" for one in ("TRACES", "METRICS", "LOGS"))
    }
    given = {name: value for name, value in given.items() if value}
    has_exporter = _application_has("sdk/trace") and _application_has("exporter/otlp/proto/http")
    otlp = "otlp_json_http" if _has_json_exporter() and not has_exporter else "otlp_proto_http"
    for name, value in given.items():
        exporters = (exporter.strip() for exporter in value.split(","))
        os.environ[name] = ",".join(otlp if one in ("otlp", "otlp_proto_http") else one for one in exporters)
    # Only this SDK gets the mark, for which the explorer asks for a sign-in: the application may have an exporter too.
    given[_ATTRIBUTES] = os.environ.get(_ATTRIBUTES, "")
    os.environ[_ATTRIBUTES] = f"{given[_ATTRIBUTES]},sextant.injected=true".lstrip(",")
    try:
        version = import_module("opentelemetry.instrumentation.version").__version__
        configurator = import_module("opentelemetry.sdk._configuration")._OTelSDKConfigurator  # noqa: SLF001 - as distros do
        configurator().configure(auto_instrumentation_version=version)
    finally:
        os.environ.update(given)


def _is_wanted(module: str) -> bool:
    disabled = {name.strip() for name in os.environ.get("OTEL_PYTHON_DISABLED_INSTRUMENTATIONS", "").split(",")}
    if module == "logging" and os.environ.get("OTEL_LOGS_EXPORTER", "none") == "none":
        return False  # its handler keeps frameworks from adding theirs, which writes to standard error
    if module == "starlette.applications" and PathFinder.find_spec("fastapi"):
        return False  # FastAPI derives from it, and each request would be counted twice
    return disabled.isdisjoint({"*", _INSTRUMENTORS[module].split()[0]})


def _instrument(module: str) -> None:
    name, instrumentation, *instrumentors = _INSTRUMENTORS[module].split()
    try:
        for instrumentor in instrumentors:
            loaded = getattr(import_module(f"opentelemetry.instrumentation.{instrumentation}"), instrumentor)
            loaded().instrument(raise_exception_on_conflict=True)
    except Exception as error:  # noqa: BLE001 - reported; the application must run
        _report(f"{name} is not instrumented: {error}")


def _instrument_before_middleware_loads(handler: Any) -> None:
    """Instrument Django at the last moment: that reads its settings, which ``wsgi.py`` names only after its imports."""
    load_middleware = handler.load_middleware

    def instrument_and_load(*arguments: Any, **keywords: Any) -> Any:
        handler.load_middleware = load_middleware
        _instrument(_DJANGO)
        return load_middleware(*arguments, **keywords)

    handler.load_middleware = instrument_and_load
