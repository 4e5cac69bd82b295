"""Python patches: a plug-in interface for modifying each proxy's generated configuration."""

from collections.abc import Iterable

from sextant.foundation.jsonio import JSONMapping, JSONObject
from sextant.mesh.model.workloads import Workload


class Patch:
    """Base class of Python patches. Its methods modify documents, in Envoy's JSON form, in place.

    Results are cached, so they must depend only on the arguments. If a method raises, the affected proxies keep their
    current configuration.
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
