"""The work of helm-controller: find the chart, merge the values, render, post-render, and order CRDs and hooks."""

import hashlib
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial, reduce
from pathlib import Path
from typing import Literal, NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.helm_hooks import delete_policies, hook_events, in_hook_order
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.argo_hooks import is_delete_hook
from sextant._tools.plan.changes.chart_values import read_chart
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.flux import owners
from sextant._tools.plan.gitops.flux.artifacts import artifact_of, oci_reference
from sextant._tools.plan.gitops.flux.specs import Action, ChartSpec, ReleaseSpec, SourceSpec, spec_of
from sextant._tools.plan.gitops.flux.values import merged, values_of
from sextant._tools.plan.gitops.model import ChartUse, Policy, Rendered, RenderError, Scope, Step, Unit, digest
from sextant._tools.plan.gitops.rendering import HelmInput, Manifests, Renderer
from sextant._tools.plan.gitops.secrets import is_secret, keeping_generated
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.report import Unchecked
from sextant._tools.plan.tools import UnavailableError

GROUP = "helm.toolkit.fluxcd.io"
_MANAGER = "helm-controller"
_RELEASE_NAME = "meta.helm.sh/release-name"
_LONGEST_NAME = 53
_LOOKUP = "it calls lookup, so the values that it generates were assumed to stay; a restart by a checksum may be false"


class _Chart(NamedTuple):
    path: Path
    is_versioned: bool
    """Whether Flux takes a new chart only if it has a new version."""


class HelmReleases:
    """The controller of Flux's HelmReleases."""

    group_kind = (GROUP, "HelmRelease")

    def __init__(self, sources: Sources, renderer: Renderer) -> None:
        self._sources = sources
        self._renderer = renderer
        self._looks_up = cache(_looks_up)

    def policy(self, owner: JSONObject, /) -> Policy:
        spec = spec_of(owner, ReleaseSpec)
        is_own = owners.inventory(owner, _MANAGER)
        drift = spec.drift_detection

        def may_delete(live: JSONObject) -> bool:
            return is_own(live) and meta.annotations(live).get("helm.sh/resource-policy") != "keep"

        return Policy(
            _MANAGER,
            spec.target_namespace or meta.namespace(owner),
            is_server_side=lambda _obj: spec.install.server_side_apply is not False,
            upgrade_method=str(spec.upgrade.server_side_apply),
            prunes=may_delete,
            cascades=lambda live: not spec.suspend and may_delete(live),
            mark=meta.key_of(owner),
            repairs="nothing" if drift.mode != "enabled" else "deletions" if drift.ignore else "edits",
            is_suspended=spec.suspend,
            is_remote=spec.kube_config is not None,
        )

    def mark_of(self, live: JSONObject, /) -> str:
        """Return the mark of the HelmRelease that a live object belongs to, or "".

        Hooks and the contents of ``crds/`` have the labels too, but are no part of the release.
        """
        return owners.origin_of(live, GROUP) if _RELEASE_NAME in meta.annotations(live) else ""

    async def unit(self, owner: JSONObject, scope: Scope, /) -> Unit:
        ref = ObjectRef.of(owner)
        spec = spec_of(owner, ReleaseSpec)
        try:
            values = await values_of(spec, ref.namespace, scope)
        except UnavailableError:
            # The scope must see the other values and the chart's source too, or their changes would not count.
            for source in spec.values_from:
                with suppress(UnavailableError):
                    await scope.find(ObjectRef(source.kind, ref.namespace, source.name))
            with suppress(UnavailableError):
                await self._chart(spec, ref.namespace, scope)
            raise
        chart = await self._chart(spec, ref.namespace, scope)
        owners.check_target(spec)
        given = HelmInput(
            chart.path,
            _release_name(ref, spec),
            spec.target_namespace or ref.namespace,
            [values],
            scope.kube_version,
            skip_schema=spec.install.disable_schema_validation or spec.upgrade.disable_schema_validation,
        )
        described = _settings(chart.path, "Chart.yaml")
        identity = {
            "name": given.name,
            "namespace": given.namespace,
            "storage": spec.storage_namespace or ref.namespace,
        }
        if spec.upgrade.chart_name_change_strategy == "Reinstall":
            identity["chart"] = str(described.get("name"))
        return Unit(
            digest(given.key, identity, ascii((ref, spec.post_renderers, spec.common_metadata, spec.install))),
            lambda: self._render(replace(given, api_versions=scope.api_versions()), ref, spec),
            owners.dependencies(ref, spec),
            identity=identity,
            is_optional=True,
            is_current=lambda live: chart.is_versioned and _has_deployed(live, str(described.get("version"))),
        )

    async def _chart(self, spec: ReleaseSpec, namespace: str, scope: Scope) -> _Chart:
        if spec.chart and not spec.chart_ref:
            return await self._helm_chart(spec.chart.spec, namespace, scope)
        if spec.chart or not spec.chart_ref:
            raise RenderError("either chart or chartRef must be set")
        ref = spec.chart_ref.source(namespace)
        source = await scope.require(ref)
        if ref.kind == "HelmChart":
            return await self._helm_chart(spec_of(source, ChartSpec), ref.namespace, scope)
        if ref.kind == "OCIRepository":
            image = spec_of(source, SourceSpec)
            repository, _, name = image.url.rpartition("/")
            return _Chart(await self._sources.chart(repository, name, oci_reference(image.ref)), is_versioned=True)
        tree = (await artifact_of(ref, scope, self._sources)).tree
        folder = min((path.parent for path in tree.glob("*/Chart.yaml")), default=tree)
        return _Chart(await self._sources.local_chart(tree, folder), is_versioned=False)

    async def _helm_chart(self, spec: ChartSpec, namespace: str, scope: Scope) -> _Chart:
        ref = spec.source_ref.source(namespace)
        if ref.kind == "HelmRepository":
            url = spec_of(await scope.require(ref), SourceSpec).url
            chart = tree = await self._sources.chart(url, spec.chart, spec.version)
        else:
            artifact = await artifact_of(ref, scope, self._sources)
            tree = artifact.tree
            folder = files.inside(tree, tree, spec.chart.lstrip("/"))
            chart = await self._sources.local_chart(tree, folder, artifact.ignore)
        names = spec.values_files
        if spec.ignore_missing_values_files:
            names = [name for name in names if files.inside(tree, tree, name).exists()]
        if names:
            chart = self._with_defaults(chart, reduce(merged, map(partial(_settings, tree), names)))
        return _Chart(chart, is_versioned=ref.kind == "HelmRepository")

    def _with_defaults(self, chart: Path, values: JSONObject) -> Path:
        """Return a chart with another ``values.yaml``."""
        contents = {files.shown(chart, path): files.read(chart, path) for path in files.walk(chart, chart)}
        changed = files.store(chart.parent, contents | {"values.yaml": orjson.dumps(values)})
        if chart in self._sources.unvalidated:
            self._sources.unvalidated.add(changed)
        return changed

    async def _render(self, given: HelmInput, ref: ObjectRef, spec: ReleaseSpec) -> Rendered:
        manifests = await self._renderer.helm(given)
        if repeat := next(_repeats(manifests, in_hooks=False), None):
            raise RenderError(f"{repeat}, which Flux's post-renderer refuses")
        objects = await self._post_render([obj for obj in manifests.objects if not hook_events(obj)], ref, spec)
        hooks = [obj for obj in manifests.objects if hook_events(obj)]
        if spec.post_render_strategy != "nohooks":
            hooks = await self._post_render(hooks, ref, spec, needs_targets=True)
        labels = {"app.kubernetes.io/managed-by": "Helm"}
        annotations = {_RELEASE_NAME: given.name, "meta.helm.sh/release-namespace": given.namespace}
        crds = [owners.with_metadata(crd, labels=owners.origin_labels(ref)) for crd in manifests.crds]
        main = Step([owners.with_metadata(obj, labels=labels, annotations=annotations) for obj in objects])
        reasons = manifests.not_checked
        if spec.post_render_strategy != "nohooks":
            reasons += (f"{one}, which Flux refuses if it runs Helm 4" for one in _repeats(manifests, in_hooks=True))
        if any(map(is_secret, objects)) and self._looks_up(given.chart):
            main = replace(main, adjusts=partial(keeping_generated, given=str(given.values)))
            reasons.append(_LOOKUP)
        if spec.install.disable_schema_validation != spec.upgrade.disable_schema_validation:
            reasons.append("its values were not validated, though only one of install and upgrade turns that off")
        steps = [
            *_preparation(crds, given.namespace, spec),
            *_hooks(hooks, "pre", "install", spec.install),
            *_hooks(hooks, "pre", "upgrade", spec.upgrade),
            main,
            *_hooks(hooks, "post", "install", spec.install),
            *_hooks(hooks, "post", "upgrade", spec.upgrade),
        ]
        unsupported = {
            "upgrade.preserveValues": spec.upgrade.preserve_values,
            "upgrade.force": spec.upgrade.force,
            "upgrade.disableTakeOwnership": spec.upgrade.disable_take_ownership,
            "install.disableTakeOwnership": spec.install.disable_take_ownership,
        }
        not_checked = owners.unchecked_settings(ref, spec, unsupported)
        not_checked += [Unchecked("a part of a chart", reason, ref) for reason in reasons]
        charts = [ChartUse(given.chart, given.values[0])]
        joined = {given.name: manifests.joined} if manifests.joined else {}
        return Rendered(steps, not_checked, charts, has_delete_hooks=any(map(is_delete_hook, hooks)), joined=joined)

    async def _post_render(
        self, objects: list[JSONObject], ref: ObjectRef, spec: ReleaseSpec, *, needs_targets: bool = False
    ) -> list[JSONObject]:
        """Apply a HelmRelease's post-renderers and common metadata to its objects.

        With ``needs_targets``, patches without a target are left out: they fail where their object is absent.
        """
        for overlay in (one.kustomize for one in spec.post_renderers if one.kustomize and objects):
            kustomization: JSONObject = {"sortOptions": {"order": "fifo"}}
            owners.add_overlay(kustomization, overlay)
            if needs_targets:
                kustomization["patches"] = [patch for patch in overlay.patches if "target" in patch]
                kustomization.pop("patchesStrategicMerge", None)
            objects = await self._renderer.post_render(objects, kustomization)
        labels = spec.common_metadata.labels | owners.origin_labels(ref)
        return [
            owners.with_metadata(obj, labels=labels, annotations=spec.common_metadata.annotations) for obj in objects
        ]


def _repeats(manifests: Manifests, *, in_hooks: bool) -> Iterator[str]:
    """Describe the keys and objects that occur twice. Helm takes the last, but Flux adds its labels with kustomize."""
    for _, value, key in files.split_documents(manifests.joined.encode(), "the output of helm"):
        if not key:
            continue
        for obj in files.objects_in(value, "the output of helm"):
            if bool(hook_events(obj)) == in_hooks:
                yield f"the manifest of {ObjectRef.of(obj)} has the key {key} twice"
    named = (obj for obj in manifests.objects if bool(hook_events(obj)) == in_hooks and meta.name(obj))
    counts = Counter((obj["apiVersion"], ObjectRef.of(obj)) for obj in named)
    yield from (f"the chart renders {ref} twice" for (_, ref), count in counts.items() if count > 1)


def _looks_up(chart: Path) -> bool:
    pending = [read_chart(chart)]
    for one in pending:
        pending += one.subcharts.values()
    return any(re.search(r'\blookup\s+"v1"\s+"Secret"', text) for one in pending for text in one.texts)


def _settings(tree: Path, name: str) -> JSONObject:
    return files.mapping(files.read(tree, files.inside(tree, tree, name)), name)


def _release_name(ref: ObjectRef, spec: ReleaseSpec) -> str:
    name = spec.release_name or "-".join(filter(None, (spec.target_namespace, ref.name)))
    return name if len(name) <= _LONGEST_NAME else f"{name[:40]}-{hashlib.sha256(name.encode()).hexdigest()[:12]}"


def _has_deployed(live: JSONObject, version: str) -> bool:
    """Whether the last release succeeded with this chart version, to which Flux may append a digest."""
    match live:
        case {
            "status": {
                "history": [{"status": "deployed", "chartVersion": str(deployed)}, *_],
                "conditions": list(conditions),
            }
        }:
            is_ready = any((one["type"], one["status"]) == ("Ready", "True") for one in conditions)
            return is_ready and version.lstrip("v") in {deployed.lstrip("v"), deployed.lstrip("v").partition("+")[0]}
    return False


def _preparation(crds: list[JSONObject], namespace: str, spec: ReleaseSpec) -> Iterator[Step]:
    """Yield the steps for the namespace and for ``crds/``, of which by default only new ones are applied."""
    if spec.install.create_namespace:
        made = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": {"name": namespace}}}
        yield Step([made], on="install", only_creates=lambda _obj: True)
    if not spec.install.skip_crds and spec.install.crds != "Skip":
        yield Step(crds, on="install", only_creates=lambda _obj: spec.install.crds != "CreateReplace")
    if spec.upgrade.crds != "Skip":
        yield Step(crds, on="upgrade", only_creates=lambda _obj: spec.upgrade.crds != "CreateReplace")


def _hooks(hooks: list[JSONObject], phase: str, on: Literal["install", "upgrade"], action: Action) -> Iterator[Step]:
    due = [hook for hook in hooks if f"{phase}-{on}" in hook_events(hook) and not action.disable_hooks]
    for hook in in_hook_order(due):
        yield Step([hook], is_hook=True, on=on, is_temporary=_is_temporary)


def _is_temporary(hook: JSONObject) -> bool:
    return "hook-succeeded" in delete_policies(hook)
