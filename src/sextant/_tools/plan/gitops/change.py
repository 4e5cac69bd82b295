"""A GitOps commit as the change of a plan."""

import re
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.children.processes import temporary_directory
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan import gaps
from sextant._tools.plan.caveats import Caveat, StandingLimit
from sextant._tools.plan.changes.programs import TEMPORARY_PREFIX
from sextant._tools.plan.gitops import demands, placeholders, schemas
from sextant._tools.plan.gitops.argo.application_sets import ApplicationSets
from sextant._tools.plan.gitops.argo.applications import Applications
from sextant._tools.plan.gitops.base_cluster import BaseCluster, empty_cluster
from sextant._tools.plan.gitops.cache import RenderingCache
from sextant._tools.plan.gitops.definitions import Definitions
from sextant._tools.plan.gitops.entry import EntryFolder, is_new_root
from sextant._tools.plan.gitops.findings import add_findings, names
from sextant._tools.plan.gitops.flux.artifacts import ArtifactGenerators
from sextant._tools.plan.gitops.flux.kustomizations import Kustomizations
from sextant._tools.plan.gitops.flux.releases import HelmReleases
from sextant._tools.plan.gitops.flux.specs import SOURCE_GROUP
from sextant._tools.plan.gitops.hooks import compare_hooks
from sextant._tools.plan.gitops.impact import Impact
from sextant._tools.plan.gitops.input_digests import InputDigests
from sextant._tools.plan.gitops.kinds import Kinds
from sextant._tools.plan.gitops.model import Controller, RenderError
from sextant._tools.plan.gitops.reconciliation import Reconciliation
from sextant._tools.plan.gitops.rendering import Renderer
from sextant._tools.plan.gitops.repository import Repository, top_folder
from sextant._tools.plan.gitops.secrets import is_secret, nested_values
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.gitops.unlocated import unlocated_parts
from sextant._tools.plan.gitops.walk import Commit, Walker
from sextant._tools.plan.gitops.writer import Writer
from sextant._tools.plan.model import Applied, PlanError, Refusal, Snapshot
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import Rehearsal
from sextant._tools.plan.report import Unchecked
from sextant._tools.plan.tools import UnavailableError

_OWN_FINALIZER = re.compile(r'metadata\.finalizers: "[\w.-]+\.(argoproj|fluxcd)\.io": ')
"""A warning about the name of a finalizer, which the controller prescribes."""


@dataclass(frozen=True, slots=True)
class GitOpsOptions:
    """The flags of ``plan --gitops``. ``mirrors`` maps the URLs of sources to folders or other URLs."""

    folder: Path
    base: str = ""
    mirrors: Mapping[str, str] = field(default_factory=dict)
    offline: bool = False
    destinations: Sequence[str] = ()
    kubernetes_version: str = ""
    shared_configmaps: Sequence[str] = ()
    plugins: Mapping[str, str] = field(default_factory=dict)
    cache: Path | None = None
    """The folder below which renderings are kept for later runs."""


class Walks(NamedTuple):
    """The rendered commits."""

    walker: Walker
    head: Commit
    base: Commit | None
    impact: Impact


class GitOps:
    """The working tree around a folder, deployed by Flux or Argo CD."""

    def __init__(self, options: GitOpsOptions, sources: Sources, progress: Callable[[str], None]) -> None:
        self._options = options
        self._sources = sources
        self._progress = progress
        self._folder = options.folder.resolve()
        self._root = top_folder(self._folder.parent if self._folder.is_file() else self._folder)
        self._urls = [url for url, target in options.mirrors.items() if Path(target).resolve() == self._root]
        self._base_root: Path | None = None
        self._of_base_cluster: Walks | None = None
        self._refused_in_base: list[Refusal] = []
        self._awaiting_namespace: list[JSONObject] = []
        self._not_checked: list[Unchecked] = []
        self._caveats: list[Caveat] = []

    async def prepare(self) -> Sequence[str]:
        if not (self._folder.is_dir() or self._folder.is_file()):
            raise PlanError(f"--gitops: {self._options.folder} is not a folder or a file")
        if not (self._root / ".git").exists():
            if self._options.base:
                raise PlanError(f"--base: {self._options.folder} is not in a Git checkout")
            return ()
        self._urls += await self._sources.remotes(self._root)
        if self._options.base:
            try:
                self._base_root = await self._sources.export(self._root, self._options.base)
            except UnavailableError as error:
                raise PlanError(f"--base: {error}; a shallow clone has to fetch it first") from error
        return ()

    async def base_cluster(self, redactor: Redactor, *, is_whole: bool = False) -> Snapshot:
        """Return the snapshot of a cluster that runs the base commit: all of it, or what the commit can affect."""
        empty = empty_cluster(self._options.base, self._options.kubernetes_version)
        walks = self._of_base_cluster = await self.walk(empty, redactor)
        cluster = BaseCluster(empty, walks.base or {}, walks.head, walks.impact, self._base_root, is_whole=is_whole)
        snapshot = await cluster.snapshot(redactor, self._progress)
        self._not_checked += cluster.not_checked
        self._caveats += cluster.caveats
        self._refused_in_base = cluster.refusals
        self._awaiting_namespace = cluster.awaiting_namespace
        return snapshot

    async def apply(self, copy: Rehearsal, source: RestClient | None, redactor: Redactor, /) -> Applied:
        walks = self._of_base_cluster or await self.walk(copy.snapshot, redactor)
        writer = Writer(copy, source, redactor, is_of_commit=self._of_base_cluster is not None)
        writer.awaiting_namespace = self._awaiting_namespace
        applied = await Reconciliation(
            walks.walker, writer, self._root, walks.head, walks.base, {one.message for one in self._refused_in_base}
        ).run()
        if walks.base and self._base_root:
            applied.not_checked += await unlocated_parts(
                walks.head, walks.base, self._root, self._base_root, walks.walker.repository, self._sources
            )
        add_findings(applied, walks.head, walks.base or {}, writer, walks.impact)
        if walks.base is not None:
            compare_hooks(applied, walks.head, walks.base, writer.kinds, redactor)
        _account_for_sources(applied, walks, writer)
        if writer.is_of_commit:
            _rule_out(applied, walks.impact, writer)
            placeholders.judge(applied, walks.head, walks.base or {}, walks.impact, self._refused_in_base)
        placeholders.doubt_unexpanded(applied, walks.head, walks.impact, has_discovery="" in self._options.plugins)
        writes = writer.summary()
        not_checked = [*applied.not_checked, *writes.not_checked, *self._not_checked, *_unknowns(walks, applied)]
        digests = InputDigests(walks.head, walks.base or {}, self._base_root, walks.impact)
        return replace(
            applied,
            written=writes.written,
            manifests=writes.manifests,
            versions=writes.versions,
            warnings=[StandingLimit(one.text) if _OWN_FINALIZER.search(one.text) else one for one in writes.warnings],
            caveats=[*_new_root(walks), *applied.caveats, *writes.caveats, *self._caveats],
            not_checked=list(map(digests.tied, dict.fromkeys(not_checked))),
            inputs_of=digests.of_object,
            find_schema=Definitions(self._root).find,
            has_cluster=not writer.is_of_commit,
            may_expand_variables=True,
            validated={ref for ref, old, new in walks.impact.edits if new and schemas.is_surely_valid(old, new)},
        )

    async def walk(self, cluster: Snapshot, redactor: Redactor) -> Walks:
        cache = self._cache()
        renderer = Renderer(self._sources, cache)
        controllers = self._controllers(renderer)
        kinds = {controller.group_kind for controller in controllers}
        owners = (obj for one, found in cluster.objects.items() if (one.group, one.kind) in kinds for obj in found)
        entry = EntryFolder(
            self._folder.relative_to(self._root).as_posix(), cluster.default_namespace, self._sources, renderer, owners
        )
        walker = Walker(
            [entry, *controllers],
            Repository(self._root, self._urls, self._sources),
            cluster,
            self._progress,
            self._options.shared_configmaps,
        )
        base, head = await walker.walk(entry.owner, self._base_root, self._root)
        if cache:
            cache.trim()
        if len(head | (base or {})) == 1:
            reason = head[entry.ref].error or "it has no Kustomization, HelmRelease, Application or ApplicationSet"
            if isinstance(head[entry.ref].error, RenderError) and self._folder.is_dir():
                hint = "To start at one Application without the rest of its folder, name its file."
                reason = f"{str(reason).removesuffix('.')}.\n{hint}"
            elif (self._folder / "flux-system/gotk-sync.yaml").is_file():
                reason = f"{reason}.\nStart at {self._options.folder}/flux-system, which its kustomization leaves out."
            raise PlanError(f"--gitops cannot start at {self._options.folder}: {reason}")
        for commit in filter(None, (base, head)):
            entry.hand_over(commit, Kinds(cluster.served))
            _learn_secrets(commit, redactor)
        return Walks(walker, head, base, Impact(base or {}, head, cluster.served))

    def _cache(self) -> RenderingCache | None:
        folder = self._options.cache
        if folder and folder.resolve().is_relative_to(self._root):
            self._progress(f"Renderings are not cached in {folder}, since a commit can write there")
            return None
        return RenderingCache(folder, SystemClock(), self._progress) if folder else None

    def _controllers(self, renderer: Renderer) -> list[Controller]:
        return [
            Kustomizations(self._sources, renderer),
            HelmReleases(self._sources, renderer),
            ArtifactGenerators(),
            Applications(self._sources, renderer, self._options.destinations, self._options.plugins),
            ApplicationSets(),
        ]


@asynccontextmanager
async def gitops(options: GitOpsOptions, progress: Callable[[str], None] = lambda _text: None) -> AsyncIterator[GitOps]:
    """Provide the change. What it fetches and renders is deleted after the block."""
    with temporary_directory(TEMPORARY_PREFIX) as work:
        sources = Sources(work, options.mirrors, offline=options.offline)
        try:
            yield GitOps(options, sources, progress)
        finally:
            await sources.close()


def _learn_secrets(commit: Commit, redactor: Redactor) -> None:
    """Have the values of Secrets masked in the report, also where variables or charts have put them."""
    objects = [obj for outcome in commit.values() for step in outcome.rendered.steps for obj in step.objects]
    redactor.allow(map(meta.name, objects))
    for secret in filter(is_secret, objects):
        redactor.secret(secret)
    inputs = {ref: obj for outcome in commit.values() for ref, obj in outcome.inputs.items() if obj and is_secret(obj)}
    for secret in inputs.values():
        for text in nested_values(secret):
            redactor.secret({"stringData": {"value": text}})


def _rule_out(applied: Applied, impact: Impact, writer: Writer) -> None:
    """Record the conclusions that the commit cannot alter, whatever the cluster has beside the base commit."""
    workloads = [edit for edit in impact.edits if edit.is_workload]
    beside_unrendered = [edit for edit in workloads if not writer.copy.snapshot.has_seen(SERVICES, edit.ref.namespace)]
    if all(edit.keeps_endpoints for edit in beside_unrendered if edit.old):
        applied.unaffected.add(gaps.LOST_ENDPOINTS)
    if demands.are_unchanged(impact):
        applied.unaffected.update(demands.CONCLUSIONS)
        if any(edit.new and edit.ref in writer.written and not edit.is_relabelling for edit in workloads):
            applied.caveats.append(StandingLimit(demands.ASSUMPTION))


def _new_root(walks: Walks) -> Iterator[Caveat]:
    if walks.base and is_new_root(walks.base):
        yield Caveat(
            f"The root {next(iter(walks.base)).name} is new, so all that it deploys is taken to be new too. "
            "If it is deployed already, compare with a commit that has it."
        )


def _account_for_sources(applied: Applied, walks: Walks, writer: Writer) -> None:
    """Record the Flux sources whose controller's work the plan has done, and those that no owner uses any more."""
    has_hidden_owners = any(one.error and one.footprint.has_owners for one in walks.head.values())
    if not _unreached(walks.walker, applied) and not has_hidden_owners:  # which may use the same sources
        applied.followed |= {ref for ref in writer.written if ref.group == SOURCE_GROUP}
    applied.followed |= _used_sources(walks.head)
    applied.abandoned = _used_sources(walks.base or {}) - _used_sources(walks.head)


def _used_sources(commit: Commit) -> set[ObjectRef]:
    return {ref for outcome in commit.values() for ref in outcome.inputs if ref.group == SOURCE_GROUP}


def _unreached(walker: Walker, applied: Applied) -> list[ObjectRef]:
    return [ref for ref in walker.live if walker.controller_of(ref) and ref not in applied.followed]


def _unknowns(walks: Walks, applied: Applied) -> Iterator[Unchecked]:
    walker = walks.walker
    if len(branches := walker.repository.branches) > 1:
        reason = f"sources follow {listing(sorted(branches))}, and all of them were given this commit"
        yield Unchecked("which branch gets the commit", reason)
    for name in sorted(walker.repository.possible_tags):
        reason = "it was given this commit, which a tag would not get; this checkout lacks it, so fetch it first"
        yield Unchecked(f"whether {name} is a branch", reason)
    for name in sorted(walker.repository.ambiguous):
        reason = f"it was given this commit, but a tag matches it too; write refs/heads/{name} to mean the branch"
        yield Unchecked(f"whether {name} is a branch", reason)
    is_read = any(outcome.reads_commit for outcome in walks.head.values() if outcome.depth)
    if walker.repository.has_other_sources and not is_read:
        reason = "no source reads it; if it is a fork or a mirror of one, add --source URL=. with that source's address"
        yield Unchecked("the rest of the checkout", reason)
    unreached = _unreached(walker, applied)
    if unreached and walks.base is None:
        reason = f"the folder does not lead to these, so their change or removal is not seen: {names(unreached)}"
        yield Unchecked("other deployments of the cluster", reason)
