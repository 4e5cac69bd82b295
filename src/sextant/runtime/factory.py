"""The factory of the container runtime system."""

from sextant.foundation.clock import SystemClock
from sextant.foundation.errors import SextantError
from sextant.foundation.registry import Deps, Factory
from sextant.runtime.config import RuntimeConfig
from sextant.runtime.server import RuntimeServer


def create(config: RuntimeConfig, deps: Deps) -> RuntimeServer:
    return RuntimeServer(config, SystemClock(), deps.get("registry"))


def no_default() -> RuntimeConfig:
    raise SextantError("the runtime has no default directory: it must be given")


FACTORY: Factory[RuntimeConfig, RuntimeServer] = Factory("system", "runtime", no_default, create, ("registry",))
