"""Scheduling profiles: the plug-ins of each ``schedulerName``, from defaults, configuration and installed packages."""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from sextant._shared.foundation.config import ConfigError, is_configuration
from sextant._shared.foundation.registry import Deps, Factory, Registry
from sextant._systems.kubernetes.scheduler.config.arguments import DefaultPreemptionArgs
from sextant._systems.kubernetes.scheduler.config.file import NamedPlugin, PluginSet, Point, ProfileConfig
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._systems.kubernetes.scheduler.framework import KIND, Plugin
from sextant._systems.kubernetes.scheduler.plugins import BUILT_IN
from sextant._systems.kubernetes.scheduler.plugins.node_resources_fit import NodeResourcesFit
from sextant._systems.kubernetes.scheduler.thirdparty import GuardedPlugin
from sextant._systems.kubernetes.scheduler.wasm.plugin import wasm_factory

GATES = "SchedulingGates"
SORT = "PrioritySort"
PREEMPTION = "DefaultPreemption"
BINDER = "DefaultBinder"
GANGS = "GangScheduling"
_STAGES: Mapping[str, Point] = {
    GATES: "preEnqueue",
    SORT: "queueSort",
    PREEMPTION: "postFilter",
    BINDER: "bind",
    GANGS: "permit",
}
"""The upstream plug-ins that are implemented in the scheduler's core, each with its extension point."""
_HOOKS: Mapping[Point, tuple[str, ...]] = {
    "filter": ("filter", "refuse"),
    "score": ("score",),
    "reserve": ("reserve", "unreserve"),
    "preBind": ("pre_bind",),
}
_FOLLOWS: Mapping[Point, Point] = {"preFilter": "filter", "preScore": "score"}
_BY_NAME = {plugin.name: plugin for plugin in BUILT_IN}

type PluginFactory = Factory[Any, Any]

_log = logging.getLogger("sextant.scheduler")


@dataclass(frozen=True, slots=True)
class Profile:
    name: str
    plugins: Mapping[str, Plugin]
    filters: Sequence[Plugin]
    scores: Sequence[Plugin]
    reservers: Sequence[Plugin]
    pre_binders: Sequence[Plugin]
    stages: frozenset[str]
    preemption: DefaultPreemptionArgs


def profiles_of(settings: SchedulerConfig, client: object = None) -> dict[str, Profile]:
    """Build the profiles. Without any configured, the default one enables all installed and given plug-ins.

    Raises:
        ConfigError: a plug-in is unknown, misplaced, or has wrong arguments.

    """
    registry, config = Registry(), settings.configuration
    registry.load_entry_points()
    known = {name: registry.get(KIND, name) for name in registry.types(KIND)} | {
        plugin.type: plugin for plugin in settings.plugins
    }
    if taken := known.keys() & {*_BY_NAME, *_STAGES}:
        raise ConfigError(f"{KIND} {min(taken)!r} has the name of a built-in plug-in")
    ignored = [
        managed_resource.name
        for extender in config.extenders
        for managed_resource in extender.managed_resources
        if managed_resource.ignored_by_scheduler
    ]
    everything = ProfileConfig(settings.name, plugins={"multiPoint": PluginSet(tuple(map(NamedPlugin, known)))})
    return {
        profile.scheduler_name: _Builder(profile, known, {"client": client}, ignored).build()
        for profile in config.profiles or (everything,)
    }


class _Builder:
    def __init__(
        self,
        config: ProfileConfig,
        factories: Mapping[str, PluginFactory],
        deps: Deps,
        ignored_resources: Sequence[str],
    ) -> None:
        modules = {entry.name: wasm_factory(entry.name) for entry in config.plugin_config if "guestURL" in entry.args}
        self._config, self._factories, self._deps = config, {**factories, **modules}, deps
        self._plugins: dict[str, Plugin] = {}
        self._arguments = {
            entry.name: {key: value for key, value in entry.args.items() if key not in ("apiVersion", "kind")}
            for entry in config.plugin_config
        }
        if ignored_resources:
            self._arguments.setdefault(NodeResourcesFit.name, {})["ignoredResources"] = ignored_resources

    def build(self) -> Profile:
        self._check_names()
        self._warn_of_idle_plugins()
        stages = frozenset(name for name, point in _STAGES.items() if name in self._enabled(point))
        for needed in {SORT, BINDER} - stages:
            raise self._error(f"{needed} cannot be disabled: it is the only plugin for {_STAGES[needed]}")
        filters, scores, reservers, pre_binders = map(self._at, _HOOKS)
        for plugin in scores:
            weight = self._enabled("score")[plugin.name]
            # upstream gives 1 to a default plug-in that is listed again without a weight
            if weight or (weight == 0 and plugin.name in _BY_NAME):
                plugin.weight = weight or 1
        preemption = self._typed_arguments(PREEMPTION, DefaultPreemptionArgs())
        return Profile(
            self._config.scheduler_name, self._plugins, filters, scores, reservers, pre_binders, stages, preemption
        )

    def _check_names(self) -> None:
        valid = sorted({*_BY_NAME, *_STAGES, *self._factories})
        for point, plugins in self._config.plugins.items():
            for name in (plugin.name for plugin in plugins.enabled):
                if name not in valid:
                    raise self._error(f'plugins.{point}: "{name}" does not exist (valid values: {valid})')
                is_checked = point in ("filter", "score") or (
                    name in self._factories and point not in ("multiPoint", "preFilter", "preScore")
                )
                if is_checked and not self._extends(name, point):
                    raise self._error(f'plugin "{name}" does not extend {point} plugin')
        for name in self._arguments.keys() - valid:
            raise self._error(f'pluginConfig: "{name}" does not exist (valid values: {valid})')

    def _warn_of_idle_plugins(self) -> None:
        """Log each plug-in that is enabled under ``preFilter`` or ``preScore`` but not at the point that it follows."""
        for early, point in _FOLLOWS.items():
            for plugin in self._config.plugins.get(early, PluginSet()).enabled:
                if plugin.name not in self._enabled(point):
                    text = 'profile "%s": plugins.%s: "%s" has no effect unless it is also enabled under %s'
                    _log.warning(text, self._config.scheduler_name, early, plugin.name, point)

    def _enabled(self, point: Point) -> dict[str, int | None]:
        """Return the plug-ins enabled at an extension point, in order, each with its configured weight or None."""
        enabled: dict[str, int | None] = dict.fromkeys((*_BY_NAME, *_STAGES))
        for layer in (self._config.plugins.get("multiPoint"), self._config.plugins.get(point)):
            if layer is not None:
                disabled = {plugin.name for plugin in layer.disabled}
                enabled = {name: weight for name, weight in enabled.items() if disabled.isdisjoint((name, "*"))}
                enabled |= {plugin.name: plugin.weight for plugin in layer.enabled}
        return enabled

    def _at(self, point: Point) -> list[Plugin]:
        return [self._plugin(name) for name in self._enabled(point) if self._extends(name, point)]

    def _extends(self, name: str, point: Point) -> bool:
        return name not in _STAGES and any(map(self._plugin(name).implements, _HOOKS.get(point, ())))

    def _plugin(self, name: str) -> Plugin:
        if name not in self._plugins:
            self._plugins[name] = self._built_in(name) if name in _BY_NAME else self._installed(self._factories[name])
        return self._plugins[name]

    def _built_in(self, name: str) -> Plugin:
        make: Callable[..., Plugin] = _BY_NAME[name]
        arguments = BUILT_IN[_BY_NAME[name]]
        return make(self._typed_arguments(name, arguments())) if arguments else make()

    def _installed(self, factory: PluginFactory) -> Plugin:
        if lacking := set(factory.requires) - self._deps.keys():
            raise self._error(f'plugin "{factory.type}" requires {sorted(lacking)} (valid values: {list(self._deps)})')
        return GuardedPlugin(
            factory.create(self._typed_arguments(factory.type, factory.default_config()), self._deps), factory.type
        )

    def _typed_arguments(self, name: str, default: Any) -> Any:
        given = self._arguments.get(name)
        if not given:
            return default
        if not is_configuration(type(default)):
            return {**(default or {}), **given}
        try:
            return msgspec.convert(msgspec.to_builtins(default) | given, type(default))
        except msgspec.ValidationError as error:
            raise self._error(f'args of plugin "{name}": {error}') from None

    def _error(self, text: str) -> ConfigError:
        return ConfigError(f'profile "{self._config.scheduler_name}": {text}')
