"""``pluginConfig[].args`` of the built-in plug-ins, with upstream's defaults and limits."""

import itertools
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

Percent = Annotated[int, Meta(ge=0, le=100)]


class Section(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Base class of configuration sections. As in kube-scheduler, unknown fields are errors."""


class ResourceWeight(Section, frozen=True):
    name: str
    weight: Percent = 1


class ShapePoint(Section, frozen=True):
    utilization: Percent = 0
    score: Annotated[int, Meta(ge=0, le=10)] = 0


class Shaped(Section, frozen=True):
    shape: tuple[ShapePoint, ...] = ()

    def __post_init__(self) -> None:
        if any(left.utilization >= right.utilization for left, right in itertools.pairwise(self.shape)):
            raise ValueError("shape: utilization values must be sorted in increasing order")


class ScoringStrategy(Section, frozen=True):
    type: Literal["LeastAllocated", "MostAllocated", "RequestedToCapacityRatio"] = "LeastAllocated"
    resources: tuple[ResourceWeight, ...] = ()
    requested_to_capacity_ratio: Shaped = Shaped()

    def __post_init__(self) -> None:
        if self.type == "RequestedToCapacityRatio" and not self.requested_to_capacity_ratio.shape:
            raise ValueError("requestedToCapacityRatio.shape: at least one point must be specified")


class NodeResourcesFitArgs(Section, frozen=True):
    ignored_resources: tuple[str, ...] = ()
    ignored_resource_groups: tuple[str, ...] = ()
    scoring_strategy: ScoringStrategy = ScoringStrategy()


class BalancedAllocationArgs(Section, frozen=True):
    resources: tuple[ResourceWeight, ...] = ()


class InterPodAffinityArgs(Section, frozen=True):
    hard_pod_affinity_weight: Percent = 1
    ignore_preferred_terms_of_existing_pods: bool = False


class Expression(Section, frozen=True):
    key: str
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"]
    values: tuple[str, ...] = ()


class SelectorTerm(Section, frozen=True):
    match_expressions: tuple[Expression, ...] = ()
    match_fields: tuple[Expression, ...] = ()


class NodeSelector(Section, frozen=True):
    node_selector_terms: tuple[SelectorTerm, ...]


class PreferredTerm(Section, frozen=True):
    weight: Percent
    preference: SelectorTerm


class AddedAffinity(Section, frozen=True):
    required_during_scheduling_ignored_during_execution: NodeSelector | None = None
    preferred_during_scheduling_ignored_during_execution: tuple[PreferredTerm, ...] = ()


class NodeAffinityArgs(Section, frozen=True):
    added_affinity: AddedAffinity = AddedAffinity()


class DefaultConstraint(Section, frozen=True):
    max_skew: Annotated[int, Meta(gt=0)]
    topology_key: Annotated[str, Meta(min_length=1)]
    when_unsatisfiable: Literal["DoNotSchedule", "ScheduleAnyway"]
    min_domains: Annotated[int, Meta(gt=0)] = 1
    node_affinity_policy: Literal["Honor", "Ignore"] = "Honor"
    node_taints_policy: Literal["Honor", "Ignore"] = "Ignore"
    match_label_keys: tuple[str, ...] = ()


class PodTopologySpreadArgs(Section, frozen=True):
    default_constraints: tuple[DefaultConstraint, ...] = ()
    defaulting_type: Literal["System", "List"] = "System"

    def __post_init__(self) -> None:
        if self.default_constraints and self.defaulting_type == "System":
            raise ValueError('defaultingType: must be "List" when defaultConstraints are not empty')


class VolumeBindingArgs(Shaped, frozen=True):
    bind_timeout_seconds: Annotated[int, Meta(ge=0)] = 600


class DefaultPreemptionArgs(Section, frozen=True):
    min_candidate_nodes_percentage: Percent = 10
    min_candidate_nodes_absolute: Annotated[int, Meta(ge=0)] = 100

    def __post_init__(self) -> None:
        if not self.min_candidate_nodes_percentage and not self.min_candidate_nodes_absolute:
            raise ValueError("minCandidateNodesPercentage and minCandidateNodesAbsolute cannot both be zero")
