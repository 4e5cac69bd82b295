"""``--upgrade-to``: finds the users of removed APIs, and replaces the nodes one by one, with a surge of one."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._shared.kube.client.rest import DeleteOptions, RestClient
from sextant._systems.kubernetes.controllers.nodes.health import ready_status
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.caveats import Caveat
from sextant._tools.plan.changes.nodes import drain
from sextant._tools.plan.changes.upgrade.apis import RemovedApis
from sextant._tools.plan.changes.upgrade.removals import KNOWN_UP_TO
from sextant._tools.plan.copy.nodes.fargate import is_fargate
from sextant._tools.plan.copy.nodes.karpenter import POOL_LABEL
from sextant._tools.plan.copy.nodes.templates import OUTDATED, NodeTemplate, is_control_plane
from sextant._tools.plan.model import Applied, PlanError
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import Rehearsal
from sextant._tools.plan.report import Unchecked

_VERSION = re.compile(r"[vV]?1\.([0-9]{1,3})(?:\.(?:[0-9]+|x)(?:[-+].*)?)?")


@dataclass(frozen=True, slots=True)
class Upgrade:
    """An upgrade to a version such as ``1.34`` or ``v1.34.2``."""

    version: str

    async def prepare(self) -> Sequence[str]:
        self._target()
        return ()

    def _target(self) -> int:
        if not (match := _VERSION.fullmatch(self.version)):
            raise PlanError(f'--upgrade-to needs a Kubernetes version such as 1.{KNOWN_UP_TO}, not "{self.version}"')
        return int(match[1])

    async def apply(self, copy: Rehearsal, _source: RestClient | None, _redactor: Redactor) -> Applied:
        snapshot = copy.snapshot
        target = self._target()
        applied = Applied()
        reported = snapshot.version.get("gitVersion", "")
        if not (match := _VERSION.fullmatch(reported)):
            raise PlanError(f'cannot plan an upgrade from the unknown version "{reported}"')
        current = int(match[1])
        if target < current:
            raise PlanError(f"1.{target} is older than the cluster, which has {reported}")
        if target > current + 1:
            applied.warnings.append(
                Caveat(f"a control plane cannot skip a minor version: this takes {target - current} upgrades")
            )
        if target > max(current, KNOWN_UP_TO):
            applied.not_checked.append(Unchecked("removed APIs", f"they are known only up to 1.{KNOWN_UP_TO}"))
        if snapshot.namespaces is not None:
            reason = "their APIs were not looked at, and their pods were not moved"
            applied.not_checked.append(Unchecked("other namespaces", reason))
        RemovedApis(snapshot, current, target, applied).check()
        if snapshot.has_seen(NODES):
            await _replace_nodes(copy, applied)
        else:
            applied.not_checked.append(Unchecked("the replacement of nodes", "nodes could not be read"))
        return applied


async def _replace_nodes(copy: Rehearsal, applied: Applied) -> None:
    """Replace the nodes one by one, those of the control plane first.

    As Cluster API does, taint the old nodes first, so that most pods move only once.
    """
    nodes = sorted(copy.objects(NODES), key=lambda node: (not is_control_plane(node), meta.name(node)))
    for node in nodes:
        taints = [*((node.get("spec") or {}).get("taints") or ()), {"key": OUTDATED, "effect": "PreferNoSchedule"}]
        await copy.cluster.client().patch(NODES, meta.name(node), {"spec": {"taints": taints}})
    _note_undisruptable(copy, {meta.name(node) for node in nodes if POOL_LABEL in meta.labels(node)})
    for node in nodes:
        if is_control_plane(node):
            await _upgrade_in_place(copy, node, applied)
        else:
            await _replace(copy, node, applied)


def _note_undisruptable(copy: Rehearsal, karpenter_nodes: set[str]) -> None:
    for pod in copy.objects(PODS):
        is_marked = meta.annotations(pod).get("karpenter.sh/do-not-disrupt") == "true"
        if is_marked and pod["spec"].get("nodeName") in karpenter_nodes:
            note = "its annotation karpenter.sh/do-not-disrupt holds up Karpenter's replacement of its node"
            copy.cluster.assumptions.observations.notes.append((pod, note))


async def _upgrade_in_place(copy: Rehearsal, node: JSONObject, applied: Applied) -> None:
    name = meta.name(node)
    spec = node.get("spec") or {}
    await copy.cluster.workers.fleet.cordon(name)
    applied.refusals += await drain(copy, name, skips_unmanaged=True)
    restored = {field: spec.get(field) for field in ("taints", "unschedulable")}
    await copy.cluster.client().patch(NODES, name, {"spec": restored})
    applied.written[ObjectRef.of(node)] = "changed"
    await copy.settle()


async def _replace(copy: Rehearsal, node: JSONObject, applied: Applied) -> None:
    """Add a node like this one, then drain and delete it. If the drain is blocked, it stays and the upgrade goes on."""
    name = meta.name(node)
    fleet = copy.cluster.workers.fleet
    if not is_fargate(node):
        successor = await fleet.add(NodeTemplate.like(node))
        applied.written[ObjectRef("Node", "", successor)] = "created"
        await copy.settle()
        await fleet.uncordon(successor)
    await fleet.cordon(name)
    await copy.cluster.workers.wait_idle()
    if ready_status(node) != "Unknown" and (refusals := await drain(copy, name, skips_unmanaged=True)):
        applied.refusals += refusals
        return
    await fleet.remove(name)
    applied.written[ObjectRef.of(node)] = "deleted"
    for pod in (pod for pod in copy.objects(PODS) if pod["spec"].get("nodeName") == name):
        with suppress_status(404):
            options = DeleteOptions(grace_seconds=0)
            await copy.cluster.client().delete(PODS, meta.name(pod), meta.namespace(pod), options=options)
