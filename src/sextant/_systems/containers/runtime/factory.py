"""The factory of the container runtime system."""

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.registry import Deps, Factory
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.server import RuntimeServer


def create(config: RuntimeConfig, deps: Deps) -> RuntimeServer:
    return RuntimeServer(config, SystemClock(), deps.get("registry"))


def no_default() -> RuntimeConfig:
    raise SextantError("the runtime has no default directory: it must be given")


FACTORY: Factory[RuntimeConfig, RuntimeServer] = Factory("system", "runtime", no_default, create, ("registry",))
