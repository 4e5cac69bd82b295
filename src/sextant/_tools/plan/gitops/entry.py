"""The folder or file at which a walk starts. It acts as an owner that exists in no cluster."""

import hashlib
import posixpath
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.argo.manifests import ManifestGenerator
from sextant._tools.plan.gitops.argo.specs import ApplicationSpec, Destination, Source
from sextant._tools.plan.gitops.flux.artifacts import Artifact
from sextant._tools.plan.gitops.flux.kustomizations import generate, rank
from sextant._tools.plan.gitops.kinds import Kinds
from sextant._tools.plan.gitops.model import Policy, Rendered, RenderError, Scope, Step, Unit, digest
from sextant._tools.plan.gitops.rendering import HelmInput, Renderer
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.gitops.staging import kustomization_file
from sextant._tools.plan.gitops.walk import Commit
from sextant._tools.plan.report import Unchecked

_ARGO_NAMESPACE = "argocd"


class EntryFolder:
    """The folder at which a walk starts, read as Flux would read it.

    An owner in the cluster that has this path is followed too.
    """

    group_kind = ("", "Folder")

    def __init__(
        self, path: str, namespace: str, sources: Sources, renderer: Renderer, live_owners: Iterable[JSONObject]
    ) -> None:
        self.owner: JSONObject = {"apiVersion": "v1", "kind": "Folder", "metadata": {"name": path}}
        self.ref = ObjectRef.of(self.owner)
        self._namespace = namespace
        self._sources = sources
        self._renderer = renderer
        self._syncing = [owner for owner in live_owners if _path_of(owner) == path]

    def policy(self, _owner: JSONObject, /) -> Policy:
        return Policy("sextant-plan", self._namespace, prunes=lambda _live: True)

    def mark_of(self, _live: JSONObject, /) -> str:
        return ""

    async def unit(self, _owner: JSONObject, scope: Scope, /) -> Unit:
        folder = files.inside(scope.root, scope.root, self.ref.name)
        if folder.is_file():
            return self._manifests(files.read(scope.root, folder))
        if files.inside(scope.root, folder, "Chart.yaml").is_file() and not kustomization_file(scope.root, folder):
            return await self._chart_of_applications(folder, scope)
        return await self._kustomization(folder, scope, exists=folder.is_dir())

    async def _kustomization(self, folder: Path, scope: Scope, *, exists: bool) -> Unit:
        """Build the folder. It may have ``helmCharts`` only if it turns out to be Argo CD's."""
        edit = partial(generate, Artifact(scope.root, self._sources.ignore_rules(scope.root, "")), folder)
        argo_cd = ManifestGenerator("root", ApplicationSpec(Destination()), scope, self._sources, self._renderer, {})
        with_charts: list[str] = []

        async def inflate(tree: Path, place: Path, entry: JSONObject, shared: JSONObject) -> list[JSONObject]:
            with_charts.append(files.shown(tree, place))
            return await argo_cd.inflate(Source(""), tree, place, entry, shared)

        staged = await self._renderer.stage(scope.root, folder, edit, inflate) if exists else None

        async def render() -> Rendered:
            objects = await self._renderer.kustomize(staged) if staged else []
            owners = [*objects, *self._syncing]
            if with_charts and (any(map(_is_of_flux, owners)) or not any(map(_is_of_argo_cd, owners))):
                raise RenderError(f"the kustomization in {with_charts[0]} has helmCharts, which only Argo CD enables")
            return Rendered(
                [Step(sorted(map(_placed, objects), key=rank))],
                [Unchecked(f"a part of {self.ref}", reason, self.ref) for reason in sorted(argo_cd.not_checked)],
                announced=self._syncing,
                joined=argo_cd.joined,
                notes=self._renderer.notes(staged, self.ref) if staged else [],
            )

        return Unit(digest(str(staged)), render)

    def _manifests(self, data: bytes) -> Unit:
        async def render() -> Rendered:
            objects = files.documents(data, self.ref.name)
            return Rendered([Step(sorted(map(_placed, objects), key=rank))])

        return Unit(hashlib.sha256(data).hexdigest(), render)

    async def _chart_of_applications(self, folder: Path, scope: Scope) -> Unit:
        """Take the Applications from a chart with its default values, unless an owner is known to deploy the chart.

        That owner is in the cluster, or is one of the chart's own Applications. It renders the chart with its values.
        """
        chart = await self._sources.local_chart(scope.root, folder)
        given = HelmInput(chart, "root", _ARGO_NAMESPACE, kube_version=scope.kube_version)

        async def render() -> Rendered:
            if self._syncing:
                return Rendered(announced=self._syncing)
            objects = (await self._renderer.helm(given)).objects
            deployers = [obj for obj in objects if self._deploys_entry(obj, scope)]
            if len(deployers) == 1:
                return Rendered([Step([_placed(deployers[0])])])
            reason = (
                "only its Applications were taken, with its default values; start at the Application that deploys it"
            )
            return Rendered(
                [Step([_placed(obj) for obj in objects if _is_of_argo_cd(obj)])],
                [Unchecked(f"the chart {self.ref.name}", reason, self.ref)],
            )

        return Unit(given.key, render)

    def _deploys_entry(self, obj: JSONObject, scope: Scope) -> bool:
        match obj:
            case {"kind": "Application", "spec": {"source": {"repoURL": str(url)}}} if _is_of_argo_cd(obj):
                return scope.is_planned(url) and _path_of(obj) == self.ref.name
        return False

    def hand_over(self, commit: Commit, kinds: Kinds) -> None:
        """Remove from the folder's unit the objects that other units deploy. After ``flux bootstrap`` that is all."""
        entry = commit[self.ref]
        left = kinds.by_ref(entry.rendered.objects, self._namespace)
        for owner, outcome in commit.items():
            objects = [*outcome.rendered.objects, *(one.obj for one in outcome.rendered.withheld)]
            if outcome is entry:
                continue
            for ref in kinds.by_ref(objects, outcome.policy.namespace):
                if left.pop(ref, None) and ref in commit and ref != owner:
                    commit[ref].parent = owner
        told = {note.message for outcome in commit.values() if outcome is not entry for note in outcome.rendered.notes}
        notes = [note for note in entry.rendered.notes if note.message not in told]
        entry.rendered = replace(entry.rendered, steps=[Step(list(left.values()))], notes=notes)


def is_new_root(base: Commit) -> bool:
    """Whether the base commit has nothing at the place where the walk starts."""
    return len(base) == 1 and not any(outcome.error or outcome.rendered.objects for outcome in base.values())


def _is_of_argo_cd(obj: JSONObject) -> bool:
    return obj["apiVersion"].startswith("argoproj.io/") and obj["kind"] in {
        "Application",
        "ApplicationSet",
        "AppProject",
    }


def _is_of_flux(obj: JSONObject) -> bool:
    return ObjectRef.of(obj).group.endswith(".toolkit.fluxcd.io")


def _placed(obj: JSONObject) -> JSONObject:
    return obj | {"metadata": {"namespace": _ARGO_NAMESPACE} | obj["metadata"]} if _is_of_argo_cd(obj) else obj


def _path_of(owner: JSONObject) -> str | None:
    match owner.get("spec"):
        case {"path": str(path)} | {"source": {"path": str(path)}}:
            return posixpath.normpath(path.lstrip("/"))
    return None
