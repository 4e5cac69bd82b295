"""The plug-in graph: plug-ins, identified by type and id, start in dependency order.

A plug-in is a ``Factory`` of kind ``runtime.<type>`` whose ``requires`` lists types. ``create(config, deps)`` may be a
coroutine function; ``deps`` holds the ``context`` and a ``Plugins`` for each required type.

Promises: a failed plug-in disables only its dependents; an unknown configuration key fails the plug-in.
"""

import inspect
import logging
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any, Literal

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.config import is_configuration, with_values
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.registry import Factory
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.config_forms.plugin_names import API_PARTS, CRI, CRI_PARTS
from sextant._systems.containers.runtime.probe import HostFeatures

KIND_PREFIX = "runtime."
type Loader = Callable[[], Factory[Any, Any]]

logger = logging.getLogger("sextant.runtime.plugins")


class PluginError(SextantError):
    """A required plug-in is unavailable."""


class SkipPlugin(Exception):  # noqa: N818 - an answer, not an error
    """Raised by ``create``: the plug-in does not apply here, for the reason given."""


@dataclass(slots=True)
class Plugin:
    """A registered plug-in and the result of starting it."""

    type: str
    id: str
    requires: tuple[str, ...] = ()
    status: Literal["ok", "skip", "error"] = "ok"
    reason: str = ""
    instance: Any = None

    @property
    def uri(self) -> str:
        """The plug-in's URI, as used in the configuration file."""
        return f"io.containerd.{self.type}.v1.{self.id}"

    def to_json(self) -> JSONObject:
        own, *required = (f"io.containerd.{name}.v1" for name in (self.type, *self.requires))
        return {"type": own, "id": self.id, "requires": required, "status": self.status, "reason": self.reason}


class Plugins(dict[str, Any]):
    """The running plug-ins of one type, by id."""

    def __init__(self, type_: str, registered: list[Plugin]) -> None:
        self._type = type_
        self._members = [plugin for plugin in registered if plugin.type == type_]
        super().__init__({plugin.id: plugin.instance for plugin in self._members if plugin.status == "ok"})

    @property
    def failures(self) -> dict[str, str]:
        return {plugin.id: plugin.reason for plugin in self._members if plugin.status == "error"}

    def single(self, id_: str = "") -> Any:
        """Return the running plug-in with this id or, if ``id_`` is "", the only one of the type.

        Raises:
            PluginError: there is none, or several.

        """
        found = [instance for name, instance in self.items() if id_ in ("", name)]
        if len(found) != 1:
            states = "; ".join(f"{member.id}: {member.reason or member.status}" for member in self._members)
            wanted = f"the {self._type} plug-in {id_!r}" if id_ else f"exactly one {self._type} plug-in"
            raise PluginError(f"{wanted} is needed ({states or 'none is registered'})")
        return found[0]


@dataclass(frozen=True, slots=True)
class Context:
    """The context passed to every plug-in. ``cleanup`` callbacks run in reverse order when the runtime stops."""

    config: RuntimeConfig
    clock: Clock
    host: Host
    findings: HostFeatures
    cgroups: CgroupTree
    cleanup: AsyncExitStack
    plugins: list[Plugin] = field(default_factory=list)


async def start_plugins(loaders: Mapping[tuple[str, str], Loader], context: Context) -> None:
    """Start the plug-ins of ``loaders`` and record them in ``context.plugins``.

    Raises:
        PluginError: the dependencies form a cycle, or one of ``required_plugins`` did not start.

    """
    loaded: dict[tuple[str, str], tuple[Plugin, Factory[Any, Any]]] = {}
    for key, load in loaders.items():
        plugin = Plugin(*key)
        try:
            factory = _enabled(plugin, load, context.config)
            plugin.requires = factory.requires
            loaded[key] = plugin, factory
        except Exception as error:  # noqa: BLE001 - another package's code; kept as the plug-in's state
            context.plugins.append(_ended(plugin, error))
    for key in _order({key: plugin.requires for key, (plugin, _) in loaded.items()}):
        context.plugins.append(await _started(*loaded[key], context))
    reasons = {plugin.uri: plugin.reason for plugin in context.plugins}
    _check_lists(context.config, reasons)
    for uri in context.config.plugins.keys() - reasons.keys():
        if ".image-verifier." in uri:
            raise PluginError(f"plugin {uri} is configured but not installed: images would go unverified")
        logger.warning("the settings of plugin %s are without effect: it is not installed", uri)


def _check_lists(config: RuntimeConfig, reasons: Mapping[str, str]) -> None:
    """Check the required and disabled plug-ins. ``reasons`` says why each plug-in does not run, or "" if it does."""
    absent = "it is not installed"
    parts = dict.fromkeys(API_PARTS, "") | dict.fromkeys(CRI_PARTS, reasons.get(CRI, absent))
    for uri in config.required_plugins:
        if reason := reasons.get(uri, parts.get(uri, absent)):
            raise PluginError(f"load required plugin {uri}: {reason}")
    for uri in config.disabled_plugins:
        if parts.get(uri) == "":
            logger.warning("disabling plugin %s is without effect: it is part of another", uri)
        elif "." not in uri:
            logger.warning("disabling plugin %s is without effect: write its URI, such as %s", uri, CRI)


def _enabled(plugin: Plugin, load: Loader, config: RuntimeConfig) -> Factory[Any, Any]:
    if plugin.uri in config.disabled_plugins:
        raise SkipPlugin("it is listed in disabled_plugins")
    return load()


def _order(requires: Mapping[tuple[str, str], tuple[str, ...]]) -> list[tuple[str, str]]:
    edges = {
        key: [other for other in requires if other[0] in types and other != key] for key, types in requires.items()
    }
    try:
        return list(TopologicalSorter(edges).static_order())
    except CycleError as error:
        raise PluginError(f"plug-ins require each other: {' -> '.join(map('.'.join, error.args[1]))}") from error


async def _started(plugin: Plugin, factory: Factory[Any, Any], context: Context) -> Plugin:
    deps = {"context": context, **{type_: Plugins(type_, context.plugins) for type_ in plugin.requires}}
    try:
        default, given = factory.default_config(), context.config.plugins.get(plugin.uri, {})
        is_typed = is_configuration(type(default))
        made = factory.create(with_values(default, given, plugin.uri) if is_typed else {**default, **given}, deps)
        plugin.instance = await made if inspect.isawaitable(made) else made
    except Exception as error:  # noqa: BLE001 - as above
        return _ended(plugin, error)
    return plugin


def _ended(plugin: Plugin, error: Exception) -> Plugin:
    if isinstance(error, SkipPlugin):
        plugin.status, plugin.reason = "skip", str(error) or "it does not apply"
    else:
        plugin.status, plugin.reason = "error", one_sentence(error)
        trace = None if isinstance(error, SextantError | OSError) else error
        logger.warning("failed to load plugin %s: %s", plugin.uri, plugin.reason, exc_info=trace)
    return plugin
