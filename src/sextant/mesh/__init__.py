"""The service mesh control plane, for Envoy and proxyless gRPC. Upstream counterpart: istiod.

``sources`` load objects into the ``model``, and ``validation`` rejects invalid ones. ``generate`` builds the Envoy
configuration that ``xds`` serves. ``ca`` issues workload certificates, ``inject`` adds sidecars, ``kubernetes`` writes
to the cluster, ``debug`` has the diagnostic views, and ``server`` runs it all.
"""

from typing import TYPE_CHECKING

from sextant.foundation.deferred import deferred_exports

if TYPE_CHECKING:
    from sextant.mesh.model.patches import Patch as Patch
    from sextant.mesh.model.workloads import Workload as Workload

__all__ = ["Patch", "Workload"]
__getattr__ = deferred_exports(__name__, {"Patch": ".model.patches", "Workload": ".model.workloads"})
