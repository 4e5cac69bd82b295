"""Finishes the deletion of custom resources as their operators would, so that the garbage collector can go on.

An operator is taken to remove its finalizers, unless the change takes the operator away too. Which workload is the
operator shows in its rights: it may update the resource.
"""

from collections.abc import Callable, Collection

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.rules import rbac
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.changes.discovery import served
from sextant._tools.plan.consequences.harm.checks import compare
from sextant._tools.plan.consequences.harm.comparison import next_pods
from sextant._tools.plan.consequences.transition import Transition
from sextant._tools.plan.names import located
from sextant._tools.plan.rehearsal import Rehearsal
from sextant._tools.plan.report import Entry

_OF_THE_COLLECTOR = ("foregroundDeletion", "orphan")
_POLICY_REFUSALS = (401, 403, 413, 422)
"""The status codes among which an admission policy chooses."""


async def finish_deletions(copy: Rehearsal, so_far: Callable[[], Transition]) -> list[Entry]:
    """Remove finalizers until none is left to remove. Return the objects whose deletion never ends."""
    seen: set[str] = set()
    stuck = []
    while held := [obj for obj in _held(so_far()) if meta.uid(obj) not in seen]:
        comparison = compare(so_far())
        resources = {(one.api_version, one.kind): one for one in served(copy)}
        for obj in held:
            seen.add(meta.uid(obj))
            if not (resource := resources.get((obj["apiVersion"], obj["kind"]))):
                continue
            former = _operators(comparison.before, resource, ())
            if former and not _operators(comparison.after, resource, comparison.written):
                message = f"is never deleted, since only {listing(map(located, former), 3)} could remove its finalizer"
                advice = "The change removes that workload or its rights. Delete the custom resource first."
                stuck.append(Entry("deleted", ObjectRef.of(obj), message, (advice,)))
                continue
            patch = {"metadata": {"finalizers": [name for name in meta.finalizers(obj) if name in _OF_THE_COLLECTOR]}}
            with suppress_status(404, *_POLICY_REFUSALS):  # the object then stays, and is reported as waiting
                await copy.cluster.client().patch(resource, meta.name(obj), patch, meta.namespace(obj))
        await copy.settle()
    return stuck


def _held(transition: Transition) -> list[JSONObject]:
    """Return the custom resources that the change has begun to delete, and that an operator's finalizer holds."""
    pairs = ((old, new) for old, new, _ in transition.net.values() if old and new)
    return [
        new
        for old, new in pairs
        if meta.deletion_timestamp(new) and not meta.deletion_timestamp(old) and is_custom(ObjectRef.of(new).group)
        if set(meta.finalizers(new)).difference(_OF_THE_COLLECTOR)
    ]


def _operators(state: State, resource: ResourceType, written: Collection[ObjectRef]) -> list[ObjectRef]:
    """Return the workloads that may update a resource. A right to all API groups counts only for a written one."""
    found = []
    for ref, pod in state.derived(next_pods).items():
        account = ObjectRef("ServiceAccount", ref.namespace, pod["spec"].get("serviceAccountName") or "default")
        wanted = {
            "apiGroups": {resource.group, "*"} if ref in written else {resource.group},
            "resources": {resource.plural, "*"},
            "verbs": {"update", "patch", "*"},
        }
        rules = (rule for binding in rbac.all_bindings(state, account) for rule in rbac.rules_of(state, binding))
        if any(all(values.intersection(rule.get(field) or ()) for field, values in wanted.items()) for rule in rules):
            found.append(ref)
    return sorted(found)
