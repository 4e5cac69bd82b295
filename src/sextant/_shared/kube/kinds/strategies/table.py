"""The strategy of each kind. Kinds not listed here use the generic strategy."""

from typing import TYPE_CHECKING

from sextant._shared.kube.kinds.strategies import (
    admission,
    batch,
    cluster,
    config,
    devices,
    events,
    flowcontrol,
    immutable,
    network,
    podgroups,
    policy,
    rbac,
    service,
    storage,
    trust,
    workloads,
)
from sextant._shared.kube.kinds.strategies.pod import PodStrategy

if TYPE_CHECKING:
    from sextant._shared.kube.kinds.strategies.generic import Strategy

STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("", "Pod"): PodStrategy,
    **admission.STRATEGIES,
    **batch.STRATEGIES,
    **cluster.STRATEGIES,
    **config.STRATEGIES,
    **devices.STRATEGIES,
    **events.STRATEGIES,
    **flowcontrol.STRATEGIES,
    **immutable.STRATEGIES,
    **network.STRATEGIES,
    **podgroups.STRATEGIES,
    **policy.STRATEGIES,
    **rbac.STRATEGIES,
    **service.STRATEGIES,
    **storage.STRATEGIES,
    **trust.STRATEGIES,
    **workloads.STRATEGIES,
}
