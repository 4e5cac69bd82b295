"""The snapshot of a cluster that runs the base commit, for a plan without a cluster.

All objects are written to an empty copy in one pass, without order among units, hooks that run, or pruning. The
copy's controllers then make their pods. It has no nodes, so every pod is taken to fit.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds import bootstrap
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.versions.profile import profile_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.caveats import Caveat, StandingLimit
from sextant._tools.plan.changes.discovery import served
from sextant._tools.plan.copy.contents import completed
from sextant._tools.plan.gitops import outside, reach
from sextant._tools.plan.gitops.entry import is_new_root
from sextant._tools.plan.gitops.flux.kustomizations import rank
from sextant._tools.plan.gitops.impact import Impact, applies_to_others, objects_of
from sextant._tools.plan.gitops.kinds import Kinds, defined_by
from sextant._tools.plan.gitops.model import Policy
from sextant._tools.plan.gitops.reconciliation import steps_of
from sextant._tools.plan.gitops.walk import Commit
from sextant._tools.plan.gitops.writer import OUTSIDE, Writer
from sextant._tools.plan.made_secrets import made_secret
from sextant._tools.plan.model import Gap, Refusal, Snapshot
from sextant._tools.plan.names import located
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import Rehearsal, rehearsal
from sextant._tools.plan.report import NO_CLUSTER, Unchecked

_NOT_IN_GIT = (
    resources.NODES,
    resources.PERSISTENTVOLUMES,
    resources.STORAGECLASSES,
    resources.RUNTIMECLASSES,
    resources.INGRESSCLASSES,
)
_API_SERVICE = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": {"name": "kubernetes", "namespace": "default"},
    "spec": {"ports": [{"name": "https", "port": 443}]},
}


def empty_cluster(revision: str, kubernetes_version: str) -> Snapshot:
    profile = profile_of(kubernetes_version)
    major, minor = profile.version.split(".")
    return Snapshot(
        f"commit {revision}",
        {"major": major, "minor": minor, "gitVersion": profile.git_version},
        SystemClock().now(),
        served=[
            ResourceType(one.group, one.version, one.plural, one.kind, one.namespaced) for one in catalog().resources()
        ],
        gaps=[Gap(resource.group_resource, "", NO_CLUSTER) for resource in _NOT_IN_GIT],
    )


class BaseCluster:
    """Builds the snapshot of a cluster that runs the base commit.

    ``not_checked`` names what had to be assumed or left out for it.

    Unless it ``is_whole``, it has only what the commit can affect. ``tree`` has the base commit's files.
    """

    def __init__(
        self, empty: Snapshot, base: Commit, head: Commit, impact: Impact, tree: Path | None, *, is_whole: bool
    ) -> None:
        self.not_checked: list[Unchecked] = []
        self.caveats: list[Caveat] = []
        self.refusals: list[Refusal] = []
        self.awaiting_namespace: list[JSONObject] = []
        """The stand-ins whose namespaces only the commit creates."""
        self._base = base
        self._impact = impact
        self._kinds = Kinds(empty.served)
        guessed = self._learn_kinds(base, head)
        self._before = self._objects(base)
        self._after = self._objects(head)
        self._needed = set(self._before) if is_whole else reach.needed(impact, base, head, self._before)
        left_out = self._before.keys() - self._needed
        self._needs = outside.needs(
            obj for ref, obj in (*self._before.items(), *self._after.items()) if ref not in left_out
        )
        inhabited = {ref.namespace for ref in self._before}
        roots = [ref for ref, one in head.items() if one.depth == 1 and ref.namespace not in inhabited]
        self._homes = {
            ObjectRef("Namespace", "", ref.namespace) for ref in roots if tree and outside.has_sibling(ref, tree)
        }
        self._late_homes = set(self._declared_too_late(head) if is_new_root(base) else ())
        unrendered = {one.policy.namespace for one in (*base.values(), *head.values()) if one.error} - {""}
        gaps = [Gap("services", namespace, "a part could not be rendered") for namespace in sorted(unrendered)]
        roles = [completed(role, resources.CLUSTERROLES, empty) for role in bootstrap.cluster_roles({})]
        self._start = replace(
            empty, served=empty.served + guessed, gaps=empty.gaps + gaps, objects={resources.CLUSTERROLES: roles}
        )

    async def snapshot(self, redactor: Redactor, progress: Callable[[str], None]) -> Snapshot:
        writes = sorted([*self._surroundings(), *self._deployed()], key=lambda write: _rank(write[0]))
        async with rehearsal(self._start, progress=lambda _text: None) as copy:
            writer = Writer(copy, None, redactor, is_of_commit=True)
            for number, (obj, policy) in enumerate(writes, 1):
                progress(f"Deploying the base commit: {number:,} of {len(writes):,} objects")
                home = ObjectRef("Namespace", "", meta.namespace(obj))
                if policy is OUTSIDE and home in self._after and not writer.stored(home):
                    self.awaiting_namespace.append(obj)
                elif refusal := await _install(writer, await writer.placed(obj, policy), policy):
                    self.refusals.append(refusal)
                    self._name_lacking(refusal)
                    await self._stand_in_for(refusal.object, writer)
            progress("Starting the pods of the base commit")
            await copy.settle()
            now = copy.cluster.clock.now()
            lead = now - self._start.taken_at
            snapshot = replace(self._start, taken_at=now, clock_lead=lead, served=served(copy), objects=_contents(copy))
            namespaces = frozenset(map(meta.name, copy.objects(resources.NAMESPACES)))
            return replace(snapshot, undeclared=namespaces.difference(self._declared_namespaces()))

    def _declared_too_late(self, head: Commit) -> Iterator[ObjectRef]:
        """Yield the namespaces that the commit declares, but not along with the root's owners that are in them."""
        roots = {ref for ref, one in head.items() if one.depth == 1 and ref.kind != "HelmRelease"}
        for together in (self._objects({ref: one}) for ref, one in head.items() if one.depth <= 1):
            homes = (ObjectRef("Namespace", "", ref.namespace) for ref in roots & together.keys())
            yield from (home for home in homes if home in self._after and home not in together)

    def _declared_namespaces(self) -> Iterator[str]:
        """Yield the base commit's namespaces, without those that a controller only creates where they are absent."""
        for step in (step for outcome in self._base.values() for step in outcome.rendered.steps):
            yield from (
                meta.name(obj) for obj in step.objects if obj["kind"] == "Namespace" and not step.only_creates(obj)
            )

    async def _stand_in_for(self, ref: ObjectRef, writer: Writer) -> None:
        """Store a stand-in for a refused object that others refer to, unless the commit edits it.

        The base commit is taken to run.
        """
        keys = self._needs.get(ref)
        if keys is not None and not any(edit.ref == ref for edit in self._impact.edits):
            await writer.apply(await writer.placed(outside.stand_in(ref, keys), OUTSIDE), OUTSIDE)

    def _name_lacking(self, refusal: Refusal) -> None:
        """Report an object of the base commit that the copy has refused, as a gap or as a caveat.

        It is a gap if the commit edits, newly uses or may break it, or if it is a rule.
        """
        ref = refusal.object
        edits = self._impact.edits
        is_near = any(edit.ref.namespace == ref.namespace or not ref.namespace for edit in edits)
        is_used = any(outside.needs_more(ref, edit.old, edit.new) for edit in edits if edit.new)
        is_rule = is_near and applies_to_others(ref)
        if is_used or is_rule or (is_near and self._may_break(ref)) or any(edit.ref == ref for edit in edits):
            reason = f"the copy lacks it, as it is refused: {refusal.message}"
            self.not_checked.append(Unchecked("a part of the base commit", reason, ref))
        elif is_near:
            text = f"The copy lacks {located(ref)}, which the commit leaves alone: {refusal.message}"
            self.caveats.append(StandingLimit(text))

    def _may_break(self, ref: ObjectRef) -> bool:
        """Whether the commit takes away what an object names, or alters pods that it may select."""
        obj = self._before.get(ref, {})
        neighbours = (edit for edit in self._impact.edits if edit.ref.namespace == ref.namespace and edit.is_workload)
        selects_pods = ref.kind in {"Service", "PodDisruptionBudget"}
        loses_pods = selects_pods and any(edit.old and not edit.keeps_endpoints for edit in neighbours)
        return loses_pods or bool(self._impact.may_concern(str(obj)))

    def _learn_kinds(self, base: Commit, head: Commit) -> list[ResourceType]:
        """Add the commits' kinds. Return those that the cluster is taken to serve without a definition in the base."""
        self._kinds.add(resource for obj in self._objects(base).values() for resource in defined_by(obj))
        undefined = {
            (obj["apiVersion"], obj["kind"]) for obj in self._objects(base).values() if not self._kinds.of(obj)
        }
        added = [resource for obj in self._objects(head).values() for resource in defined_by(obj)]
        adopted = [
            resource
            for resource in added
            if (resource.api_version, resource.kind) in undefined
            and not self._kinds.any_version(resource.group, resource.kind)
        ]
        self._kinds.add(added)
        guessed = outside.guessed_resources([*self._objects(base).values(), *self._objects(head).values()], self._kinds)
        self._kinds.add(guessed)
        return adopted + guessed

    def _objects(self, commit: Commit) -> dict[ObjectRef, JSONObject]:
        return objects_of(commit, self._kinds)

    def _deployed(self) -> Iterator[tuple[JSONObject, Policy]]:
        seen = set()
        for outcome in self._base.values():
            for step in steps_of(outcome, is_new=True):
                for obj in step.objects:
                    ref = ObjectRef.of(self._kinds.placed(obj, outcome.policy.namespace))
                    is_gone = step.is_hook and (step.is_temporary(obj) or obj["kind"] in {"Job", "Pod"})
                    if not is_gone and ref in self._needed and not (ref in seen and step.only_creates(obj)):
                        seen.add(ref)
                        yield obj, outcome.policy

    def _surroundings(self) -> Iterator[tuple[JSONObject, Policy]]:
        """Yield what every cluster has, and stand-ins for what the commits use but do not declare."""
        built_in = self._kinds.by_ref([*bootstrap.namespaces(), *bootstrap.priority_classes(), _API_SERVICE], "")
        yield from ((obj, OUTSIDE) for obj in built_in.values())
        used_before = outside.needs(self._before.values())
        known = used_before.keys() | self._homes
        made = {one.ref: one.keys for one in map(made_secret, self._after.values()) if one}
        abandoned = {one.ref for one in map(made_secret, self._before.values()) if one} - made.keys()
        for ref, keys in self._needs.items():
            is_adopted = ref in used_before and ref.kind not in {"PersistentVolumeClaim", "PriorityClass", "Service"}
            is_created = ref in self._after and not is_adopted and ref not in self._late_homes
            if ref in built_in or ref in self._before or is_created:
                continue
            stand_in = outside.stand_in(ref, keys)
            if not self._kinds.of(stand_in):  # nothing in the copy can miss an object of a kind that is not served
                continue
            yield stand_in, OUTSIDE
            new_keys = sorted(keys - used_before.get(ref, set()) - made.get(ref, frozenset()))
            if ref in made and new_keys:
                reason = (
                    f"the object that it is made from does not list {', '.join(new_keys)}, which is assumed to exist"
                )
                self.not_checked.append(Unchecked(f"the keys of {ref}", reason, ref))
            elif ref in self._late_homes and ref not in known:
                reason = "the root is new and needs it before anything is deployed, so it is assumed to exist"
                self.not_checked.append(Unchecked(f"whether {ref} exists", reason, ref))
            elif ref not in self._after and ref not in made and (ref not in known or new_keys):
                having = f", and to have {', '.join(new_keys)}" if new_keys else ""
                origin = "it is no longer made by anything" if ref in abandoned else "it is in neither commit"
                reason = f"{origin}, and is assumed to exist{having}"
                self.not_checked.append(Unchecked(f"whether {ref} exists", reason, ref))


async def _install(writer: Writer, obj: JSONObject, policy: Policy) -> Refusal | None:
    """Apply an object of the base commit, and return the refusal, if any.

    That commit runs, so a Helm release that a server-side apply refuses is applied client-side.
    """
    if policy.upgrade_method == "enabled":
        return await writer.apply(obj, policy.applying(by_server=True))
    refusal = await writer.apply(obj, policy)
    if refusal and policy.upgrade_method and policy.is_server_side(obj):
        return await writer.apply(obj, policy.applying(by_server=False))
    return refusal


def _rank(obj: JSONObject) -> tuple[bool, int]:
    """Return a sort key that puts policies and quotas last: what they would refuse may be older than they are."""
    return obj["kind"] == "ResourceQuota" or "AdmissionPolicy" in obj["kind"], rank(obj)


def _contents(copy: Rehearsal) -> dict[ResourceType, list[JSONObject]]:
    """Return each object once, in its storage version."""
    contents = {}
    for resource in served(copy):
        built_in = catalog().by_gvr(resource.group, resource.version, resource.plural)
        if not built_in or (built_in.storage and resource.kind != "Event"):
            contents[resource] = [obj for obj in copy.objects(resource) if obj["apiVersion"] == resource.api_version]
    return {resource: objects for resource, objects in contents.items() if objects}
