"""The control plane of a service mesh whose data plane is Envoy or gRPC. Upstream counterpart: istiod.

``sources`` fill the ``model``; ``validation`` keeps bad objects out of it; ``generate`` turns it into what ``xds`` serves.
``ca`` gives workloads their identities, ``inject`` their proxies; ``kubernetes`` writes back to the cluster; ``debug`` explains;
``server`` runs it all.
"""

from sextant.mesh.model.patches import Patch
from sextant.mesh.model.workloads import Workload

__all__ = ["Patch", "Workload"]
