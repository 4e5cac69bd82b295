"""The fetched modules of WasmPlugins. They are pseudo-objects of the model, each with the name of its plugin."""

from typing import Final, NamedTuple

from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.push_context import World

WASM_MODULE: Final = "WasmModule"
FETCHER: Final = Config(WASM_MODULE, "", "", {})
"""Is in the model while something fetches modules. Without it, waiting for a module would be waiting forever."""


class ModuleRequest(NamedTuple):
    """What a plugin asks to be fetched. The module is fetched again whenever this changes."""

    url: str
    sha256: str
    secret: str
    uid: str
    revision: int
    """The plugin's generation if every change to it pulls anew, and otherwise 0."""


class Module(NamedTuple):
    """The outcome of a request: Base64 ``code``, the ``path`` of a file in the proxy's container, or an ``error``."""

    code: str = ""
    path: str = ""
    error: str = ""


def module_request(plugin: Config) -> ModuleRequest:
    spec = plugin.spec
    url = spec["url"] if "://" in spec["url"] else f"oci://{spec['url']}"
    name = url.rpartition("/")[2]
    is_latest = url.startswith("oci://") and (name.endswith(":latest") or ":" not in name)
    policy = spec.get("imagePullPolicy")
    is_always = policy == "Always" or (is_latest and policy != "IfNotPresent")
    revision = plugin.generation if is_always else 0
    return ModuleRequest(url, spec.get("sha256", ""), spec.get("imagePullSecret", ""), plugin.uid, revision)


def module_of(world: World, plugin: Config) -> Module | None:
    """Return the outcome of a plugin's current request, or None while the first attempt is under way."""
    found = world.get(WASM_MODULE, plugin.namespace, plugin.name)
    if found is not None and found.spec["request"] == module_request(plugin):
        module: Module = found.spec["module"]
        return module
    return None if world.get(*FETCHER.key) else Module(error="no control plane fetches it")
