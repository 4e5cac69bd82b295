"""Tracks the running extensions, and which components depend on each."""

from collections.abc import Mapping

from sextant._shared.foundation.component import Component
from sextant._shared.foundation.errors import SextantError
from sextant._systems.collector.config import ConfiguredComponent
from sextant._systems.collector.pipeline.host import ComponentHost


class ExtensionError(SextantError):
    """A component refers to an extension that is not there, or is of another kind."""


class RunningExtension:
    """A running extension with its configuration."""

    def __init__(self, configured: ConfiguredComponent, component: Component, host: ComponentHost) -> None:
        self.configured = configured
        self.component = component
        self.host = host


class ExtensionView:
    """One component's access to the extensions. ``used`` records those it has looked up."""

    def __init__(self, running: Mapping[str, RunningExtension]) -> None:
        self._running = running
        self.used: frozenset[str] = frozenset()

    def get[E](self, id_: str, kind: type[E]) -> E:
        """Return the extension ``id_``, which must implement ``kind``.

        Raises:
            ExtensionError: it does not exist, or has another type.

        """
        found = self._running.get(id_)
        if found is None:
            raise ExtensionError(
                f'failed to resolve extension "{id_}": not found (valid values: {sorted(self._running)})'
            )
        if not isinstance(found.component, kind):
            raise ExtensionError(f'extension "{id_}" is not a {kind.__name__}')
        self.used |= {id_}
        return found.component
