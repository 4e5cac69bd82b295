"""``sextant run NAME`` for registered factories.

A program parses its own flags. A system takes a configuration file and one flag per field.
"""

import inspect
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Annotated, Any, get_args, get_origin

import click
import msgspec

from sextant._cluster.installed import installed
from sextant._cluster.layout import Layout, default_data_dir
from sextant._shared.foundation import config
from sextant._shared.foundation.frontend import Program
from sextant._shared.foundation.registry import Factory
from sextant._tools.cli.conventions.no_cluster import require_kubeconfig
from sextant._tools.cli.runoptions import config_option, kubeconfig_option, log_format_option, log_level_option
from sextant._tools.cli.tools import serve_systems

PARTS = frozenset({"resource-metrics", "store-server"})
"""Systems that are run by a command with a different name."""

_RUN_AS_PROGRAMS = frozenset({"store", "metrics", "telemetry"})
"""The systems that 'run etcd', 'run prometheus' and 'run otelcol' start."""

_SCALARS = frozenset({str, int, float, bool, Path})
_EXAMPLE_FLAGS = {
    "api-balancer": "--kubeconfig admin.conf --server 192.0.2.1:6443 --state-file servers.json",
    "image-policy": "--file image-policies.json",
    "inference": "--model-repository models",
    "mesh": "--kubeconfig ~/.kube/config",
    "pipelines": "--kubeconfig ~/.kube/config",
    "policies": "--kubeconfig ~/.kube/config",
    "registry": "--directory ./registry --port 5000",
}


def names() -> list[str]:
    """Return the sorted names of the registered programs and components that ``sextant run`` can start."""
    registry = installed()
    return sorted({*registry.types("program"), *registry.types("system")} - PARTS - _RUN_AS_PROGRAMS)


def command(name: str) -> click.Command | None:
    """Return the ``sextant run`` subcommand for a registered drop-in program or component, or None."""
    registry = installed()
    if name in registry.types("program"):
        return ProgramCommand(name, registry.get("program", name))
    if name in registry.types("system") and name not in _RUN_AS_PROGRAMS:
        return system_command(registry.get("system", name))
    return None


class ProgramCommand(click.Command):
    """A command that passes all arguments, including ``--help``, to a program unparsed."""

    def __init__(self, name: str, factory: Factory[Any, Program]) -> None:
        self._program = factory.create(factory.default_config(), {"registry": installed()})
        text = inspect.getdoc(self._program) or f"A drop-in replacement for {name}."
        super().__init__(name, help=text, add_help_option=False, options_metavar="[ARGUMENTS]...")

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.args = args
        return args

    def invoke(self, ctx: click.Context) -> int:
        return self._program(ctx.args, serve_systems)


def system_command(factory: Factory[Any, Any]) -> click.Command:
    """Build the ``sextant run`` subcommand of a component.

    It takes a configuration file, and an option for each scalar, list or mapping field.
    """
    default = factory.default_config()
    paths = [path for path, _ in config.fields_of(type(default))] if config.is_configuration(type(default)) else []

    def run(**options: Any) -> int:
        from sextant._cluster.serve import serve

        # an option that may be repeated is an empty tuple when it is not given
        given = {path: value for path in paths if (value := options.get(_parameter(path))) not in (None, ())}
        settings = read_configuration(factory, default, options.get("config_file"), given)
        provided = _api_server(options.get("kubeconfig")) if "apiserver" in factory.requires else {}
        return serve(
            [lambda: {factory.type: settings}],
            provided,
            log_format=options.get("log_format", "text"),
            level=options.get("log_level", "info"),
        )

    declared = _field_options(default)
    own = {"--log-level": log_level_option, "--log-format": log_format_option, "--config": config_option}
    if "apiserver" in factory.requires:
        own["--kubeconfig"] = kubeconfig_option
    declared |= {name: option for name, option in own.items() if name not in declared}
    for declare in reversed(declared.values()):
        run = declare(run)
    text = inspect.getdoc(factory.create) or f"The system {factory.type}."
    example = f"sextant run {factory.type} {_EXAMPLE_FLAGS.get(factory.type, '')}".rstrip()
    return click.command(factory.type, help=f"{text}\n\n\b\nExamples:\n  {example}")(run)


def read_configuration(factory: Factory[Any, Any], default: Any, file: Path | None, flags: Mapping[str, Any]) -> Any:
    """Load a component's configuration from ``default``, ``file``, the environment and ``flags``.

    Later sources override earlier ones. Variables are named ``SEXTANT_NAME_FIELD``. If the configuration is a plain
    mapping, each top-level key of the file replaces the default's.
    """
    if config.is_configuration(type(default)):
        prefix = f"sextant_{factory.type}".replace("-", "_")
        return config.load(type(default), file=file, env_prefix=prefix, flags=flags, default=default).value
    if file is None:
        return default
    if not isinstance(default, Mapping):
        raise config.ConfigError(
            f"system {factory.type!r} takes no configuration file: its configuration has no fields"
        )
    return {**default, **config.read_mapping(file)}


def _field_options(default: Any) -> dict[str, Callable[[Any], Any]]:
    """Return a click option decorator, by flag, for each scalar, list or mapping field of ``default``."""
    if not config.is_configuration(type(default)):
        return {}
    options = {}
    for path, declared in config.fields_of(type(default)):
        kind, text = _described(declared)
        is_mapping = get_origin(kind) in (dict, Mapping)
        is_list = get_origin(kind) in (tuple, list, set, frozenset) and set(get_args(kind)) - {...} <= _SCALARS
        kinds = set(get_args(kind)) - {type(None)} if get_args(kind) and not is_list else {kind}
        if not is_list and not kinds <= _SCALARS:
            continue
        flag = f"--{path.replace('.', '-').replace('_', '-')}"
        is_switch = kinds == {bool}
        options[flag] = click.option(
            f"{flag}/--no-{flag[2:]}" if is_switch else flag,
            _parameter(path),
            default=None,
            multiple=is_list or is_mapping,
            callback=_pairs if is_mapping else None,
            metavar=None if is_switch else "NAME=VALUE" if is_mapping else "VALUE",
            help=text or f"Sets the configuration field {path}.",
        )
    return options


def _pairs(_context: click.Context, _option: click.Parameter, given: tuple[str, ...]) -> dict[str, str] | None:
    """Return the mapping in the values of a repeated ``NAME=VALUE`` option. Return None if it was not given."""
    if malformed := [pair for pair in given if "=" not in pair]:
        raise click.BadParameter(f"{malformed[0]!r} is not of the form NAME=VALUE")
    return dict(pair.partition("=")[::2] for pair in given) or None


def _parameter(path: str) -> str:
    """Return the unique click parameter name for a field's option."""
    return f"field_{path.replace('.', '__')}"


def _described(kind: Any) -> tuple[Any, str]:
    """Unwrap an ``Annotated`` field type. Return the plain type and its ``msgspec.Meta`` description, or ""."""
    if get_origin(kind) is not Annotated:
        return kind, ""
    plain, *notes = get_args(kind)
    return plain, next((note.description for note in notes if isinstance(note, msgspec.Meta) and note.description), "")


def _api_server(kubeconfig: Path | None) -> dict[str, Any]:
    from sextant._cluster.wiring.remote import remote_endpoint

    return {"apiserver": remote_endpoint(kubeconfig or require_kubeconfig(Layout(default_data_dir())))}
