"""Walks one commit from its entry folder to everything that it deploys.

The walk goes in rounds. All owners that are ready are rendered at the same time, and their objects become visible when
the round ends, so the result does not depend on timing. An owner that needs an object which has not appeared waits.
When all wait, they go on with what the cluster has. If that proves wrong, since the object does appear later, the walk
is repeated with that knowledge. So it is if a unit renders an owner of the entry folder in another form.
"""

import asyncio
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.gitops.footprint import Footprint, Footprints
from sextant._tools.plan.gitops.kinds import Kinds, defined_by
from sextant._tools.plan.gitops.model import Controller, Policy, Rendered, RenderError, Unit, UnreadableError
from sextant._tools.plan.gitops.repository import Repository
from sextant._tools.plan.gitops.secrets import is_encrypted, is_secret
from sextant._tools.plan.model import PlanError, Snapshot
from sextant._tools.plan.tools import UnavailableError

MAX_OWNERS = 10_000
MAX_DEPTH = 50
_MAX_WALKS = 8


@dataclass
class Outcome:
    """What became of one owner. With an ``error``, nothing is rendered."""

    owner: JSONObject
    footprints: Footprints
    parent: ObjectRef | None = None
    depth: int = 0
    policy: Policy = field(default_factory=lambda: Policy(""))
    unit: Unit | None = None
    rendered: Rendered = field(default_factory=Rendered)
    error: UnavailableError | RenderError | None = None
    inputs: dict[ObjectRef, JSONObject | None] = field(default_factory=dict)
    required: set[ObjectRef] = field(default_factory=set)
    reads_commit: bool = False
    withheld: str = ""
    """Why the owner's own final form is unknown, if it is. Its inputs are resolved, but it is not rendered."""

    @property
    def ref(self) -> ObjectRef:
        return ObjectRef.of(self.owner)

    @property
    def depends_on(self) -> Sequence[ObjectRef]:
        return self.unit.depends_on if self.unit else ()

    @cached_property
    def footprint(self) -> Footprint:
        """The files on which it may depend. Only for an outcome that is resolved."""
        return self.footprints.of(self.owner, filter(None, self.inputs.values()), reads_commit=self.reads_commit)

    def is_same(self, other: Outcome | None) -> bool:
        """Whether both are known to deploy the same, even if that could not be rendered."""
        if other is None or self.policy.is_suspended != other.policy.is_suspended:
            return False
        if self.unit and other.unit:
            if self.unit.key != other.unit.key or bool(self.error) != bool(other.error):
                return False
            if not self.error or not self.footprint.has_owners:
                return True
        elif (self.owner, self.inputs, str(self.error)) != (other.owner, other.inputs, str(other.error)):
            return False
        return self.footprint.is_complete and self.footprint == other.footprint


type Commit = dict[ObjectRef, Outcome]
"""The outcomes of a walk, by owner."""


class Walker:
    """Walks the commits of one plan, and holds what those walks share.

    ``cluster`` has no objects if the base commit stands for it.

    A commit can put what it reads into the report or a URL. Of the cluster's ConfigMaps it gets only the ``shared``
    ones, each given as NAMESPACE/NAME, and of its Secrets none.
    """

    def __init__(
        self,
        controllers: Iterable[Controller],
        repository: Repository,
        cluster: Snapshot,
        progress: Callable[[str], None],
        shared: Container[str] = (),
    ) -> None:
        self.shared = shared
        self.controllers = {controller.group_kind: controller for controller in controllers}
        self.repository = repository
        self.cluster = cluster
        self.live = {ObjectRef.of(obj): obj for objects in cluster.objects.values() for obj in objects}
        self.progress = progress
        self.footprints = cache(Footprints)
        self._rendered: dict[tuple[ObjectRef, str], Rendered] = {}

    def controller_of(self, ref: ObjectRef) -> Controller | None:
        return self.controllers.get((ref.group, ref.kind))

    async def walk(self, entry: JSONObject, base_root: Path | None, root: Path) -> tuple[Commit | None, Commit]:
        """Walk the base and the head. An optional unit that the cluster has is rendered only if it changes."""
        if base_root is None:
            head = await self._walk(root, entry, "the commit", _skips_none)
            _doubt_missing_inputs(head, {})
            return None, head
        base = await self._walk(base_root, entry, "the base commit", self._is_dispensable)

        def is_unchanged(outcome: Outcome) -> bool:
            return self._is_dispensable(outcome) and outcome.is_same(base.get(outcome.ref))

        head = await self._walk(root, entry, "the commit", is_unchanged, _self_managed(base))
        for ref, before in base.items():
            if before.unit and self._is_dispensable(before) and ref in head and not head[ref].is_same(before):
                try:
                    before.rendered = await self.render(ref, before.unit)
                except (UnavailableError, RenderError) as error:
                    before.error = error
        _doubt_missing_inputs(head, base)
        return base, head

    def _is_dispensable(self, outcome: Outcome) -> bool:
        if not outcome.unit or not outcome.unit.is_optional or outcome.ref not in self.live:
            return False
        return (outcome.ref.kind, outcome.policy.mark) not in self._parents

    @cached_property
    def _parents(self) -> set[tuple[str, str]]:
        """The kinds and marks of the cluster's owners that deploy other owners."""
        owners = [obj for ref, obj in self.live.items() if self.controller_of(ref)]
        return {(kind, one.mark_of(obj)) for (_, kind), one in self.controllers.items() for obj in owners}

    async def _walk(
        self,
        root: Path,
        entry: JSONObject,
        title: str,
        skips: Callable[[Outcome], bool],
        survivors: Sequence[JSONObject] = (),
    ) -> Commit:
        known: dict[ObjectRef, JSONObject] = {}
        for _ in range(_MAX_WALKS):
            walk = _Walk(self, root, known, title, skips)
            await walk.run(entry, survivors)
            if not (corrections := walk.corrections()):
                return walk.outcomes
            known |= corrections
        raise PlanError(f"{title} does not come to rest: {min(corrections)} keeps changing what renders it")

    async def as_deployed(self, root: Path, ref: ObjectRef) -> Outcome:
        """Render an owner of the cluster with the inputs that it has there."""
        outcome = Outcome(self.live[ref], self.footprints(root))
        await _Walk(self, root, {}, "the deployed releases", _skips_none).resolve(outcome, may_wait=False)
        return outcome

    async def render(self, ref: ObjectRef, unit: Unit) -> Rendered:
        if (ref, unit.key) not in self._rendered:
            rendered = await unit.render()
            for step in rendered.steps:
                for obj in step.objects:
                    _check_metadata(obj)
            self._rendered[ref, unit.key] = rendered
        return self._rendered[ref, unit.key]


class _MissingError(RenderError):
    """An owner needs an object that is neither in the cluster nor among what was rendered."""


class _NotYetError(Exception):
    """An owner needs an object that a later round may bring."""

    def __init__(self, ref: ObjectRef) -> None:
        super().__init__(ref)
        self.ref = ref


class _Walk:
    def __init__(
        self,
        walker: Walker,
        root: Path,
        known: Mapping[ObjectRef, JSONObject],
        title: str,
        skips: Callable[[Outcome], bool],
    ) -> None:
        self.walker = walker
        self.root = root
        self.kinds = Kinds(walker.cluster.served)
        self.objects = dict(known)
        self.withheld: dict[ObjectRef, JSONObject] = {}
        self.given_up: set[ObjectRef] = set()
        self.outcomes: Commit = {}
        self._known = known
        self._title = title
        self._skips = skips
        self._finished: set[ObjectRef] = set()
        self._survivors: Sequence[JSONObject] = ()
        self._resolved = 0
        self._awaited: dict[ObjectRef, ObjectRef] = {}
        """By owner, the input or the dependency for which it waits."""
        self._kinds_at_failure: dict[ObjectRef, int] = {}

    async def run(self, entry: JSONObject, survivors: Sequence[JSONObject]) -> None:
        """Walk from the entry. The ``survivors`` are owners that are followed even if the entry lacks them."""
        self._survivors = survivors
        ready = [self.outcomes.setdefault(ObjectRef.of(entry), Outcome(entry, self.walker.footprints(self.root)))]
        while ready:
            try:
                async with asyncio.TaskGroup() as group:
                    for outcome in ready:
                        group.create_task(self.resolve(outcome, may_wait=True))
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None
            done = [outcome for outcome in ready if outcome.ref not in self._awaited]
            self._kinds_at_failure |= {one.ref: len(self.kinds) for one in done if isinstance(one.error, RenderError)}
            children = [child for outcome in done for child in self._publish(outcome)]
            ready = children + self._woken() or self._unstuck() or self._worth_retrying()

    def corrections(self) -> dict[ObjectRef, JSONObject]:
        """Return the objects that were used in another form than their final one."""
        used = [(ref, outcome.owner) for ref, outcome in self.outcomes.items() if outcome.depth == 1]
        used += [(ref, obj or {}) for outcome in self.outcomes.values() for ref, obj in outcome.inputs.items()]
        return {ref: final for ref, obj in used if (final := self.objects.get(ref)) and _body(final) != _body(obj)}

    def declared(self, ref: ObjectRef) -> JSONObject | None:
        return self._known.get(ref) or self.objects.get(ref)

    async def resolve(self, outcome: Outcome, *, may_wait: bool) -> None:
        ref = outcome.ref
        controller = self.walker.controllers[ref.group, ref.kind]
        outcome.error = None
        try:
            status = self.walker.live.get(ref, {}).get("status") or {}
            outcome.policy = controller.policy(outcome.owner | {"status": status})
            outcome.unit = await controller.unit(outcome.owner, _Scope(self, outcome, may_wait=may_wait))
            if may_wait:
                self._await_dependencies(outcome)
            if not outcome.withheld and not self._skips(outcome):
                outcome.rendered = await self.walker.render(ref, outcome.unit)
        except _NotYetError as missing:
            self._awaited[ref] = missing.ref
            return
        except (UnavailableError, RenderError) as error:
            outcome.error = error
        if outcome.withheld:
            outcome.unit, outcome.error = None, UnavailableError(outcome.withheld)
        self._resolved += 1
        self.walker.progress(
            f"Rendering {self._title}: {self._resolved:,} of {max(self._resolved, len(self.outcomes)):,}"
        )

    def _await_dependencies(self, outcome: Outcome) -> None:
        """Defer a unit until its dependencies are finished, since a chart may ask for the APIs that they define."""
        for dependency in outcome.depends_on:
            if dependency not in self._finished and dependency not in self.given_up:
                raise _NotYetError(dependency)

    def _publish(self, outcome: Outcome) -> list[Outcome]:
        """Make a unit's objects visible, and return the new owners among them."""
        rendered = outcome.rendered
        self._finished.add(outcome.ref)
        self.kinds.add(resource for obj in rendered.objects for resource in defined_by(obj))
        survivors = () if outcome.depth else self._survivors
        objects = self.kinds.by_ref([*rendered.announced, *rendered.objects], outcome.policy.namespace)
        for ref, obj in self.kinds.by_ref(survivors, outcome.policy.namespace).items():
            objects.setdefault(ref, obj)  # last, so that owners come in the same order in both commits
        self.objects |= objects
        forms = {ref: (self._known.get(ref, obj), "") for ref, obj in objects.items()}
        for one in rendered.withheld:
            obj = self.kinds.placed(one.obj, outcome.policy.namespace)
            self.withheld[ObjectRef.of(obj)] = obj
            forms.setdefault(ObjectRef.of(obj), (obj, one.reason))
        children = {
            ref: Outcome(obj, outcome.footprints, outcome.ref, outcome.depth + 1, withheld=reason)
            for ref, (obj, reason) in forms.items()
            if self.walker.controller_of(ref) and ref.namespace and ref not in self.outcomes
        }
        self.outcomes |= children
        if len(self.outcomes) > MAX_OWNERS or outcome.depth > MAX_DEPTH:
            raise PlanError(f"{self._title} has more than {MAX_OWNERS:,} parts, or nests them over {MAX_DEPTH} deep")
        return list(children.values())

    def _woken(self) -> list[Outcome]:
        def has_come(ref: ObjectRef) -> bool:
            return ref in self.given_up or ref in (self._finished if ref in self.outcomes else self.objects)

        woken = [owner for owner, awaited in self._awaited.items() if has_come(awaited)]
        for owner in woken:
            del self._awaited[owner]
        return [self.outcomes[owner] for owner in woken]

    def _unstuck(self) -> list[Outcome]:
        """End a deadlock of the walk, and return the units that can go on.

        The awaited inputs are given up or, if there are none, the awaited dependencies.
        """
        awaited = set(self._awaited.values())
        self.given_up |= {ref for ref in awaited if not self.walker.controller_of(ref)} or awaited
        return self._woken()

    def _worth_retrying(self) -> list[Outcome]:
        """Return the failed owners for which there are new APIs, which a chart may insist on."""
        failed = self._kinds_at_failure
        self._kinds_at_failure = {}
        return [self.outcomes[ref] for ref, count in failed.items() if count < len(self.kinds)]


class _Scope:
    """The ``Scope`` of one owner. It records what the owner reads."""

    def __init__(self, walk: _Walk, outcome: Outcome, *, may_wait: bool) -> None:
        self._walk = walk
        self._walker = walk.walker
        self._outcome = outcome
        self._may_wait = may_wait
        self.has_cluster = bool(walk.walker.live)
        self.kube_version = str(walk.walker.cluster.version.get("gitVersion", ""))

    @property
    def root(self) -> Path:
        self._outcome.reads_commit = True
        return self._walk.root

    async def tree(self, url: str, revision: str) -> Path:
        return await self._walker.repository.other_tree(url, revision) or self.root

    def is_planned(self, url: str) -> bool:
        return self._walker.repository.has_url(url)

    def api_versions(self) -> Sequence[str]:
        return self._walk.kinds.api_versions()

    def is_namespaced(self, obj: JSONObject) -> bool:
        return self._walk.kinds.is_namespaced(obj)

    def has_seen(self, ref: ObjectRef) -> bool:
        resource = self._walk.kinds.any_version(ref.group, ref.kind)
        return bool(self._walker.live and resource and self._walker.cluster.has_seen(resource, ref.namespace))

    async def find(self, ref: ObjectRef) -> JSONObject | None:
        declared = self._walk.declared(ref)
        withheld = None if declared else self._walk.withheld.get(ref)
        if not (declared or withheld) and self._may_wait and ref not in self._walk.given_up:
            raise _NotYetError(ref)
        found = self._outcome.inputs[ref] = declared or withheld or self._walker.live.get(ref)
        if found and is_encrypted(found):
            raise UnreadableError(f"{ref} is encrypted", found)
        if withheld:
            raise UnreadableError(f"{ref} could not be rendered", withheld)
        if found and not declared and is_secret(found):
            raise UnreadableError(f"{ref} is only in the cluster, whose Secrets are not given to a commit", found)
        is_for_commit = self._may_wait  # the objects of ``as_deployed`` are neither followed nor shown
        if found and not declared and (ref.group, ref.kind) == ("", "ConfigMap") and is_for_commit:
            name = meta.key_of(found)
            if name not in self._walker.shared:
                hint = f"--share-configmap {name} lets the commit read it"
                raise UnreadableError(f"{ref} is only in the cluster; {hint}", found)
        return found

    async def require(self, ref: ObjectRef) -> JSONObject:
        self._outcome.required.add(ref)
        if found := await self.find(ref):
            return found
        if self.has_seen(ref) and ref.kind != "Secret":  # which an operator may yet create
            raise _MissingError(f"{ref} does not exist in the namespace {ref.namespace}")
        raise UnavailableError(f"{ref} is not in the repository")


def unrendered_changes(head: Commit, base: Commit) -> list[ObjectRef]:
    """Return the owners that may bring objects which neither the walk nor the cluster has."""
    return sorted(
        ref
        for ref, one in head.items()
        if isinstance(one.error, UnavailableError) and not one.policy.is_remote and not one.is_same(base.get(ref))
    )


def _self_managed(base: Commit) -> list[JSONObject]:
    """Return the owners at the entry that only they themselves, or the owners below them, deploy.

    Nothing else deletes such an owner, so it reconciles the next commit even if that commit drops its manifest.
    """

    def top_of(outcome: Outcome) -> ObjectRef:
        while outcome.parent and outcome.depth > 1:
            outcome = base[outcome.parent]
        return outcome.ref

    tops: dict[ObjectRef, set[ObjectRef]] = {ref: set() for ref, one in base.items() if one.depth == 1}
    kinds = Kinds(())
    for outcome in (one for one in base.values() if one.depth):
        for ref in tops.keys() & kinds.by_ref(outcome.rendered.objects, outcome.policy.namespace):
            tops[ref].add(top_of(outcome))
    return [base[ref].owner for ref, deployers in tops.items() if deployers == {ref}]


def _doubt_missing_inputs(head: Commit, base: Commit) -> None:
    if not (unrendered := unrendered_changes(head, base)):
        return
    doubt = f"it may come with what could not be rendered: {listing(unrendered, 3)}"
    for outcome in head.values():
        if isinstance(outcome.error, _MissingError):
            outcome.error = UnavailableError(f"{outcome.error}, but {doubt}")


def _skips_none(_outcome: Outcome) -> bool:
    return False


def _body(obj: JSONObject) -> JSONObject:
    return obj | {"metadata": None}


def _check_metadata(obj: JSONObject) -> None:
    metadata = meta.metadata(obj)
    if not isinstance(name := metadata.get("name") or metadata.get("generateName"), str):
        raise RenderError(f"a {obj['kind']} has no name, or one that is not a string")
    for part, kind in (("namespace", str), ("labels", dict), ("annotations", dict)):
        if not isinstance(metadata.get(part) or kind(), kind):
            raise RenderError(f"metadata.{part} of {obj['kind']} {name} has the wrong type")
