"""Python's way into generation: patches of what each proxy gets."""

from collections.abc import Iterable

from sextant.foundation.jsonio import JSONMapping, JSONObject
from sextant.mesh.model.workloads import Workload


class Patch:
    """Override what you need. Documents have the form of Envoy's manual and are changed in place.

    Results are cached, so they must depend on the arguments alone. If a method raises, its proxies keep what they have.
    """

    def cluster(self, proxy: Workload, cluster: JSONObject) -> None:
        """Change a cluster."""

    def listener(self, proxy: Workload, listener: JSONObject) -> None:
        """Change a listener."""

    def route(self, proxy: Workload, route: JSONObject) -> None:
        """Change one route of a route configuration."""

    def resources(self, proxy: Workload) -> Iterable[JSONMapping]:
        """Return further resources, each with its ``@type``. One with the name of a generated resource replaces it."""
        del proxy
        return ()
