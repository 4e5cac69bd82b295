"""The Cluster Autoscaler's node groups. As upstream, a new node is like an existing one of its group.

The status ConfigMap has each group's name and sizes, but only the cloud knows its nodes. They are recognized by the
providers' naming conventions. What is left over can only raise a doubt.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import CONFIGMAPS, NODES
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.copy.nodes.fargate import is_fargate
from sextant._tools.plan.copy.nodes.karpenter import POOL_LABEL, UnknownPool
from sextant._tools.plan.copy.nodes.templates import (
    NodeGroup,
    NodeTemplate,
    Offer,
    is_control_plane,
    ready_last,
    zone_of,
)
from sextant._tools.plan.model import Snapshot

_EXPENDABLE_BELOW = -10
"""The default of ``--expendable-pods-priority-cutoff``."""
_GROUP_NAME = re.compile(r"""^[ -]*[Nn]ame: +["']?([^\s"']+)""", re.MULTILINE)
_GROUP_NAMES = {
    "eks.amazonaws.com/nodegroup": r"eks-{}-[0-9a-f]{{8}}-[0-9a-f-]+",
    "alpha.eksctl.io/nodegroup-name": r"eksctl-.+-nodegroup-{}-NodeGroup-\w+",
    "kops.k8s.io/instancegroup": r"{}\..+",
}
"""The name of a node's group, by the label whose value is a part of it."""


@dataclass(slots=True)
class _Group:
    ref: ObjectRef
    headroom: dict[str, int]
    models: Iterable[JSONObject]
    doubt: str = ""

    def offers(self, pod: PodInfo) -> Iterator[Offer]:
        if pod.priority >= _EXPENDABLE_BELOW:
            yield from (Offer([NodeTemplate.like(node)], self.doubt) for node in self.models)


def node_groups(snapshot: Snapshot, added: Mapping[ObjectRef, int]) -> Iterator[NodeGroup]:
    """Yield the groups, of which each has already been ``added`` some nodes."""
    statuses = [obj for obj in snapshot.of(CONFIGMAPS) if meta.name(obj) == "cluster-autoscaler-status"]
    if not statuses:
        return
    sizes = group_sizes("\n".join((obj.get("data") or {}).get("status", "") for obj in statuses))
    nodes = ready_last(snapshot.of(NODES))
    workers = [one for one in nodes if not (POOL_LABEL in meta.labels(one) or is_fargate(one) or is_control_plane(one))]
    members = group((_group_of(node, list(sizes)), node) for node in workers)
    strays = members.pop("", [])
    unmatched = [name for name, (target, _) in sizes.items() if target and name not in members]
    if len(unmatched) == 1 and sizes[unmatched[0]][0] == len(strays):
        members[unmatched.pop()] = strays
    for name, found in sorted(members.items()):
        ref = ObjectRef("NodeGroup", "", name)
        (target, largest) = sizes[name]
        by_zone = {zone_of(meta.labels(node)): node for node in found}
        yield _Group(ref, {"nodes": largest - target - added.get(ref, 0)}, by_zone.values())
    if not sizes or any(sizes[name][0] < sizes[name][1] for name in unmatched):
        doubt = "which of the Cluster Autoscaler's groups has the nodes that suit it is not known"
        yield _Group(ObjectRef("NodeGroup", "", ""), {}, strays, doubt)
    if empty := [name for name, (target, largest) in sizes.items() if target == 0 < largest and name not in members]:
        yield UnknownPool(f"the nodes of the Cluster Autoscaler's empty group {listing(empty, 3)} are not known", nodes)


def group_sizes(status: str) -> dict[str, tuple[int, int]]:
    """Return each group's target and largest size. The status is YAML since 1.30, and was similar text before."""
    parts = _GROUP_NAME.split(status)
    sizes = {}
    for name, text in zip(parts[1::2], parts[2::2], strict=True):
        target, largest = (re.search(rf"{key}(?:=|: )(\d{{1,9}})", text) for key in ("cloudProviderTarget", "maxSize"))
        if target and largest:
            sizes[name.rpartition("/")[2]] = int(target[1]), int(largest[1])
    return sizes


def _group_of(node: JSONObject, names: Sequence[str]) -> str:
    """Return a node's group, or "". On GKE, AKS and Cluster API, its name starts with that of the group."""
    labels = meta.labels(node)
    patterns = [pattern.format(re.escape(labels[label])) for label, pattern in _GROUP_NAMES.items() if label in labels]
    matching = (
        name
        for name in names
        if meta.name(node).startswith(name.removesuffix("grp")) or any(re.fullmatch(one, name) for one in patterns)
    )
    return max(matching, key=len, default="")
