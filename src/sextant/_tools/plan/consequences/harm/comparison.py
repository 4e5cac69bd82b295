"""What the judgements of harm read: the objects before and after a change, and the workloads' revisions."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.flows import Flow
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import Container, containers, is_live, references
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.plan.consequences.transition import REPLICATED_KINDS, lent_templates, owner_of
from sextant._tools.plan.images import Image
from sextant._tools.plan.report import Category, Entry


@dataclass(frozen=True, slots=True)
class Harm:
    """A problem if it is certain, and otherwise a note."""

    entry: Entry
    is_certain: bool


def harm(category: Category, ref: ObjectRef, message: str, *details: str, is_certain: bool = False) -> Harm:
    return Harm(Entry(category, ref, message, tuple(filter(None, details))), is_certain)


@dataclass(frozen=True, slots=True)
class Revision:
    """The pods that a workload would start before and after the change. ``old`` is None for a new workload."""

    ref: ObjectRef
    old: JSONObject | None
    new: JSONObject

    def pairs(self) -> Iterator[tuple[Container | None, Container]]:
        """Yield each container after its predecessor: the one of its name, or a vanished one of its image."""
        former = {one.name: one for one in containers(self.old)} if self.old else {}
        named = [(former.pop(one.name, None), one) for one in containers(self.new)]
        vanished = {(one.image_name, one.is_init): one for one in former.values()}
        return ((old or vanished.pop((new.image_name, new.is_init), None), new) for old, new in named)


@dataclass(frozen=True)
class Comparison:
    """Two states of a cluster. ``written`` are the objects that the change has created, changed or deleted."""

    before: State
    after: State
    written: Sequence[ObjectRef]
    producer_of: Callable[[ObjectRef], str] = lambda _missing: ""
    """Says what may create a missing object, if anything may."""
    flows: Sequence[Flow] = ()
    images: Mapping[str, Image | None] = field(default_factory=dict)
    """By name, the images that were looked up. None stands for one that does not exist."""

    @cached_property
    def workloads(self) -> list[Revision]:
        """The workloads that remain after the change. Of Jobs, only those that the change starts count."""
        former = self.before.derived(next_pods)
        written = set(self.written)
        pods = sorted(self.after.derived(next_pods).items())
        return [Revision(ref, former.get(ref), pod) for ref, pod in pods if ref.kind != "Job" or ref in written]

    @cached_property
    def revisions(self) -> list[Revision]:
        """The workloads that were written, or whose ConfigMaps, Secrets or claims were."""
        written = set(self.written)
        return [
            one
            for one in self.workloads
            if one.ref in written or any(used.target in written for used in references(one.new))
        ]

    def kept_containers(self) -> Iterator[tuple[ObjectRef, Container, Container]]:
        return ((one.ref, old, new) for one in self.revisions for old, new in one.pairs() if old)

    def edits(self, *kinds: str) -> Iterator[tuple[ObjectRef, JSONObject, JSONObject]]:
        """Yield the written objects of some kinds that exist both before and after."""
        for ref in (ref for ref in self.written if ref.kind in kinds):
            old, new = (state.get(ref.kind, ref.namespace, ref.name) for state in (self.before, self.after))
            if old and new and ObjectRef.of(new) == ref:
                yield ref, old, new

    def newly(self, find: Callable[[State], Iterable[Harm]]) -> Iterator[Harm]:
        """Yield what is found after the change, but not before it."""
        if found := list(find(self.after)):
            known = {(one.entry.object, one.entry.message) for one in find(self.before)}
            yield from (one for one in found if (one.entry.object, one.entry.message) not in known)

    def new_faults(self, find: Callable[[State, Container], Iterable[str]]) -> Iterator[tuple[ObjectRef, str]]:
        """Yield the faults of revised containers that their predecessors did not have."""
        for revision in self.revisions:
            for old, new in revision.pairs():
                found = set(find(self.after, new))
                if found and old:
                    found -= set(find(self.before, old))
                yield from ((revision.ref, f"{new.title}: {fault}") for fault in sorted(found))


def next_pods(state: State) -> dict[ObjectRef, JSONObject]:
    """Return the pod that each active workload would start. A claim template counts as a claim of its own name."""
    pods = {}
    for obj in (obj for kind in (*REPLICATED_KINDS, "CronJob", "Job", "Pod") for obj in state.all(kind)):
        ref = ObjectRef.of(obj)
        spec = obj["spec"]
        template = template_of(obj)
        has_no_pods = spec.get("replicas") == 0 and ref not in state.derived(lent_templates)
        is_idle = has_no_pods or spec.get("suspend") or not is_live(obj)
        if is_idle or owner_of(state, obj) != ref:
            continue
        volumes = {volume["name"]: volume for volume in template["spec"].get("volumes") or ()}
        for name in map(meta.name, spec.get("volumeClaimTemplates") or ()):
            volumes[name] = {"name": name, "persistentVolumeClaim": {"claimName": name}}
        metadata = meta.metadata(template) | {"name": ref.name, "namespace": ref.namespace}
        pod_spec = template["spec"] | {"volumes": list(volumes.values())}
        pods[ref] = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec}
    return pods


def has_same_image(old: Container, new: Container) -> bool:
    return old.spec.get("image") == new.spec.get("image")


def security_of(container: Container) -> JSONObject:
    """Return the container's security context, with what it inherits from its pod."""
    return {**(container.pod["spec"].get("securityContext") or {}), **(container.spec.get("securityContext") or {})}
