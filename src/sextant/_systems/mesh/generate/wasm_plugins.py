"""Generates WasmPlugins: a filter in each matching chain, whose configuration and module follow by ECDS.

A plugin whose module cannot be had denies all traffic of those chains, unless its ``failStrategy`` is ``FAIL_OPEN``.
"""

from collections.abc import Sequence
from typing import Final

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.generate.envoy import ADS, typed
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.policies import applying_to
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.wasm_modules import Module, module_of
from sextant._systems.mesh.model.workloads import PROXYLESS, Workload
from sextant._systems.mesh.xds.documents import document_of, resource
from sextant._systems.mesh.xds.resources import EXTENSION, LISTENER, PREFIX, Resource

_PHASES: Final = ("AUTHN", "AUTHZ", "STATS", "UNSPECIFIED_PHASE")
_FAILURE_POLICIES: Final = {"FAIL_OPEN": "FAIL_OPEN", "FAIL_RELOAD": "FAIL_RELOAD"}


def _phase(plugin: Config) -> int:
    return _PHASES.index(plugin.spec.get("phase", _PHASES[-1]))


def _layer(plugin: Config) -> str:
    return "network" if plugin.spec.get("type") == "NETWORK" else "http"


def _name(plugin: Config) -> str:
    return f"extensions.istio.io/wasmplugin/{plugin.namespace}.{plugin.name}"


@derived
def plugins_of(world: World, workload: Workload) -> tuple[Config, ...]:
    """Return a workload's WasmPlugins in the order in which they run: by phase, then by descending priority."""

    def order(plugin: Config) -> tuple[int, float]:
        priority = plugin.spec.get("priority")
        return _phase(plugin), float("inf") if priority is None else -priority

    return tuple(sorted(applying_to(world, "WasmPlugin", workload), key=order)) if workload.type != PROXYLESS else ()


def with_plugins(world: World, workload: Workload, type_url: str, found: Sequence[Resource]) -> Sequence[Resource]:
    """Return a workload's generated resources of one type, with what its WasmPlugins add."""
    if type_url not in (LISTENER, EXTENSION) or not (plugins := plugins_of(world, workload)):
        return found
    if type_url == LISTENER:
        return [_listener(world, plugins, listener) for listener in found]
    configs = (_extension(world, plugin, workload.is_authenticated) for plugin in plugins)
    return [*found, *filter(None, configs)]


def pending_extensions(world: World, workload: Workload) -> frozenset[str]:
    """Return the names of the extensions whose module is being fetched. Until then, proxies keep what they have."""
    return frozenset(_name(plugin) for plugin in plugins_of(world, workload) if module_of(world, plugin) is None)


@derived
def _listener(_world: World, plugins: tuple[Config, ...], original: Resource) -> Resource:
    listener = document_of(original)
    own_port = listener["address"].get("socket_address", {}).get("port_value", 0)
    mode = "SERVER" if listener.get("traffic_direction") == "INBOUND" else "CLIENT"
    for chain in filter(None, (*listener.get("filter_chains", ()), listener.get("default_filter_chain"))):
        is_virtual = listener["name"] in ("virtualInbound", "virtualOutbound")
        port = chain.get("filter_chain_match", {}).get("destination_port", 0) if is_virtual else own_port
        matching = [plugin for plugin in plugins if _matches(plugin, mode, port)]
        if http := chain["filters"][-1]["typed_config"].get("http_filters"):
            _insert(http, [plugin for plugin in matching if _layer(plugin) == "http"])
        _insert(chain["filters"], [plugin for plugin in matching if _layer(plugin) == "network"])
    return resource("Listener", listener)


def _matches(plugin: Config, mode: str, port: int) -> bool:
    return any(
        selector.get("mode", mode) in (mode, "CLIENT_AND_SERVER", "UNDEFINED")
        and port in [entry["number"] for entry in selector.get("ports") or [{"number": port}]]
        for selector in plugin.spec.get("match") or [{}]
    )


def _insert(filters: list[JSONObject], plugins: Sequence[Config]) -> None:
    """Insert plugins as Istio does: after external authorization, then around JWT authentication and authorization."""
    kinds = [entry["name"].rpartition(".")[2] for entry in filters]

    def after(*wanted: str) -> int:
        return max((place + 1 for place, kind in enumerate(kinds) if kind in wanted), default=0)

    last = after("ext_authz", "jwt_authn", "rbac")
    places = (after("ext_authz"), after("ext_authz", "jwt_authn"), last, last)
    for plugin in reversed(plugins):
        source: JSONObject = {
            "config_source": {**ADS, "initial_fetch_timeout": "0s"},
            "type_urls": [
                typed(f"filters.{_layer(plugin)}.{kind}")["@type"] for kind in ("wasm.v3.Wasm", "rbac.v3.RBAC")
            ],
            "default_config": _stand_in(plugin),  # for a module that the proxy rejects
        }
        filters.insert(places[_phase(plugin)], {"name": _name(plugin), "config_discovery": source})


def _stand_in(plugin: Config) -> JSONObject:
    """Return the filter that takes the place of a plugin without a module: it allows either everything or nothing."""
    rules = None if plugin.spec.get("failStrategy") == "FAIL_OPEN" else {"action": "ALLOW"}
    prefix = {"stat_prefix": "wasm."} if _layer(plugin) == "network" else {}
    return typed(f"filters.{_layer(plugin)}.rbac.v3.RBAC", rules=rules, **prefix)


@derived
def _extension(world: World, plugin: Config, is_authenticated: bool) -> Resource | None:
    """Return a plugin's extension configuration. What a pull secret fetched is not for anonymous clients."""
    if (module := module_of(world, plugin)) is None:
        return None
    config = _stand_in(plugin)
    if not module.error and (is_authenticated or "imagePullSecret" not in plugin.spec):
        config = typed(f"filters.{_layer(plugin)}.wasm.v3.Wasm", config=_plugin_config(plugin, module))
    return resource("TypedExtensionConfig", {"name": _name(plugin), "typed_config": config})


def _plugin_config(plugin: Config, module: Module) -> JSONObject:
    spec = plugin.spec
    variables: Sequence[JSONMapping] = spec.get("vmConfig", {}).get("env", ())
    inherited = [entry["name"] for entry in variables if entry.get("valueFrom") == "HOST"]
    given = {entry["name"]: entry.get("value", "") for entry in variables if entry["name"] not in inherited}
    text = orjson.dumps(spec.get("pluginConfig"), option=orjson.OPT_SORT_KEYS).decode()
    configuration = {"@type": f"{PREFIX}google.protobuf.StringValue", "value": text}
    return {
        "name": f"{plugin.namespace}.{plugin.name}",
        "root_id": spec.get("pluginName"),
        "configuration": configuration if spec.get("pluginConfig") else None,
        "failure_policy": _FAILURE_POLICIES.get(spec.get("failStrategy", ""), "FAIL_CLOSED"),
        "vm_config": {
            "runtime": "envoy.wasm.runtime.v8",
            "code": {"local": {"filename": module.path} if module.path else {"inline_bytes": module.code}},
            "environment_variables": {"host_env_keys": inherited, "key_values": given},
        },
    }
