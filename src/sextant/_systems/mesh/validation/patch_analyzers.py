"""Analysis of EnvoyFilters: patches that match nothing, or whose effect depends on order or version."""

from collections.abc import Iterator
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.generate.config_generator import filtered
from sextant._systems.mesh.generate.envoyfilters import is_addition, patches_for
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.validation.messages import Finding
from sextant._systems.mesh.validation.selector_analyzers import selected
from sextant._systems.mesh.xds.resources import CLUSTER, LISTENER, ROUTES

_OF_ROUTES: Final = {
    ("ADD", "ROUTE_CONFIGURATION"): "ADD has no effect on a route configuration",
    ("REMOVE", "ROUTE_CONFIGURATION"): "REMOVE has no effect on a route configuration",
    ("ADD", "HTTP_ROUTE"): "ADD puts the route last, where a catch-all route hides it; use INSERT_FIRST",
    ("REMOVE", "HTTP_ROUTE"): "Istio's API does not define REMOVE for routes, although it takes effect",
}
_REPLACEABLE: Final = ("HTTP_FILTER", "NETWORK_FILTER", "VIRTUAL_HOST")
_RELATIVE: Final = ("INSERT_AFTER", "INSERT_BEFORE", "REMOVE", "REPLACE")


def unused_patches(world: World, config: Config) -> Iterator[Finding]:
    proxies = {replicas.workload for replicas in selected(world, config) if replicas.has_proxy}
    try:
        used = {ref for one in proxies for kind in (CLUSTER, LISTENER, ROUTES) for ref in filtered(world, one, kind)[1]}
    except SextantError as error:
        yield Finding("IneffectivePolicy", f"The configuration of a selected proxy cannot be made: {error}")
        return
    offered = {ref for proxy in proxies for ref in patches_for(world, proxy)}
    for index, patch in enumerate(config.spec.get("configPatches", ()) if proxies else ()):
        if (config, index) not in offered and "proxy" in patch.get("match", {}):
            yield Finding("IneffectivePolicy", f"spec.configPatches[{index}].match.proxy matches no selected proxy.")
        elif (config, index) not in used and not is_addition(patch):
            yield Finding("IneffectivePolicy", f"spec.configPatches[{index}] matches nothing in any proxy.")


def operations(_world: World, config: Config) -> Iterator[Finding]:
    versioned: set[str] = set()
    for index, patch in enumerate(config.spec.get("configPatches", ())):
        operation, level, path = patch["patch"]["operation"], patch["applyTo"], f"spec.configPatches[{index}]"
        if reason := _OF_ROUTES.get((operation, level)):
            yield Finding(f"EnvoyFilterUses{operation.title()}OperationIncorrectly", f"{path}: {reason}.")
        elif operation == "REPLACE" and level not in _REPLACEABLE:
            message = f"{path}: Istio's API defines REPLACE only for {', '.join(_REPLACEABLE)}. Here it takes effect."
            yield Finding("EnvoyFilterUsesReplaceOperationIncorrectly", message)
        elif operation in _RELATIVE and not config.spec.get("priority"):
            message = f"{path}: {operation} has no effect unless its target exists by then; set a priority."
            if _subject(patch) in versioned:
                message += " The target depends on the proxy's version."
                yield Finding("EnvoyFilterUsesRelativeOperationWithProxyVersion", message)
            else:
                yield Finding("EnvoyFilterUsesRelativeOperation", message)
        if patch.get("match", {}).get("proxy", {}).get("proxyVersion"):
            versioned.add(_subject(patch))


def _subject(patch: JSONMapping) -> str:
    matched = patch.get("match", {}).get("listener", {}).get("filterChain", {}).get("filter", {})
    return str(patch["patch"].get("value", {}).get("name") or matched.get("name", ""))
