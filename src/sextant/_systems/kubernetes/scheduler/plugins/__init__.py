"""The built-in filters and scores, one file each."""

from collections.abc import Mapping, Sequence

from sextant._systems.kubernetes.scheduler.config.arguments import (
    BalancedAllocationArgs,
    InterPodAffinityArgs,
    NodeAffinityArgs,
    NodeResourcesFitArgs,
    PodTopologySpreadArgs,
    Section,
    VolumeBindingArgs,
)
from sextant._systems.kubernetes.scheduler.framework import Plugin
from sextant._systems.kubernetes.scheduler.plugins.balanced_allocation import BalancedAllocation
from sextant._systems.kubernetes.scheduler.plugins.dynamic_resources import DynamicResources
from sextant._systems.kubernetes.scheduler.plugins.image_locality import ImageLocality
from sextant._systems.kubernetes.scheduler.plugins.inter_pod_affinity import InterPodAffinity
from sextant._systems.kubernetes.scheduler.plugins.node_affinity import NodeAffinity
from sextant._systems.kubernetes.scheduler.plugins.node_declared_features import NodeDeclaredFeatures
from sextant._systems.kubernetes.scheduler.plugins.node_name import NodeName
from sextant._systems.kubernetes.scheduler.plugins.node_ports import NodePorts
from sextant._systems.kubernetes.scheduler.plugins.node_resources_fit import NodeResourcesFit
from sextant._systems.kubernetes.scheduler.plugins.node_unschedulable import NodeUnschedulable
from sextant._systems.kubernetes.scheduler.plugins.node_volume_limits import NodeVolumeLimits
from sextant._systems.kubernetes.scheduler.plugins.taint_toleration import TaintToleration
from sextant._systems.kubernetes.scheduler.plugins.topology_spread import TopologySpread
from sextant._systems.kubernetes.scheduler.plugins.volume_binding import VolumeBinding
from sextant._systems.kubernetes.scheduler.plugins.volume_restrictions import VolumeRestrictions
from sextant._systems.kubernetes.scheduler.plugins.volume_zone import VolumeZone

BUILT_IN: Mapping[type[Plugin], type[Section] | None] = {
    NodeName: None,
    NodeUnschedulable: None,
    TaintToleration: None,
    NodeAffinity: NodeAffinityArgs,
    NodePorts: None,
    NodeResourcesFit: NodeResourcesFitArgs,
    VolumeRestrictions: None,
    NodeVolumeLimits: None,
    VolumeBinding: VolumeBindingArgs,
    VolumeZone: None,
    TopologySpread: PodTopologySpreadArgs,
    InterPodAffinity: InterPodAffinityArgs,
    DynamicResources: None,
    BalancedAllocation: BalancedAllocationArgs,
    ImageLocality: None,
    NodeDeclaredFeatures: None,
}
"""The built-in plug-ins in upstream's order, each with the type of its arguments."""


def default_filters() -> Sequence[Plugin]:
    return tuple(plugin for kind in BUILT_IN if (plugin := kind()).implements("filter") or plugin.implements("refuse"))


def default_scores() -> Sequence[Plugin]:
    return tuple(plugin for kind in BUILT_IN if (plugin := kind()).implements("score"))
