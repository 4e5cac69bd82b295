"""The factory of the web console."""

from sextant._shared.foundation.registry import Deps, Factory
from sextant._tools.console.web.config import ConsoleConfig
from sextant._tools.console.web.server import ConsoleServer


def create(config: ConsoleConfig, _requires: Deps) -> ConsoleServer:
    """Serves the web console."""
    return ConsoleServer(config)


FACTORY = Factory("system", "console", ConsoleConfig, create)
