"""Python patches: a plug-in interface for modifying each proxy's generated configuration."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.model.workloads import Workload


class Patch:
    """Base class of Python patches. Its methods modify documents, in Envoy's JSON form, in place.

    Results are cached, so they must depend only on the arguments. If a method raises, the affected proxies keep their
    current configuration.
    """

    def cluster(self, proxy: Workload, cluster: JSONObject) -> None:
        """Hook to modify a generated Envoy cluster in place."""

    def listener(self, proxy: Workload, listener: JSONObject) -> None:
        """Hook to modify a generated Envoy listener in place."""

    def route(self, proxy: Workload, route: JSONObject) -> None:
        """Hook to modify one route of a generated Envoy route configuration in place."""

    def resources(self, proxy: Workload) -> Iterable[JSONMapping]:
        """Hook to add xDS resources, each with its ``@type``. One with a generated resource's name replaces it."""
        del proxy
        return ()
