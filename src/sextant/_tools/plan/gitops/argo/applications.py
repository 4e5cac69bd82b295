"""An Application as a unit: what a sync applies, and how it writes, prunes and deletes."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.argo_hooks import is_delete_hook, is_hook, listed
from sextant._tools.plan.gitops.argo import ignored, phases, tracking
from sextant._tools.plan.gitops.argo.manifests import ManifestGenerator
from sextant._tools.plan.gitops.argo.specs import FINALIZER, GROUP, ApplicationSpec, Ignored, parse
from sextant._tools.plan.gitops.model import Policy, Rendered, RenderError, Scope, Step, Unit, digest
from sextant._tools.plan.gitops.rendering import Renderer
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.report import Unchecked
from sextant._tools.plan.tools import UnavailableError

_SYNC_OPTIONS = "argocd.argoproj.io/sync-options"
_IN_CLUSTER = ("in-cluster", "https://kubernetes.default.svc")


class _Metadata(msgspec.Struct, rename="camel"):
    """The part of an object's metadata that Argo CD must be able to read."""

    name: str = ""
    generate_name: str = ""
    namespace: str = ""
    annotations: dict[str, str] = {}


class Applications:
    """The application controller.

    ``destinations`` are further names and URLs of the cluster that is planned. ``plugins`` has, by a plug-in's name,
    the tool that the user says it runs: "kustomize", "helm" or "directory". The name "" is for discovery.
    """

    group_kind = (GROUP, "Application")

    def __init__(
        self,
        sources: Sources,
        renderer: Renderer,
        destinations: Sequence[str] = (),
        plugins: Mapping[str, str] | None = None,
    ) -> None:
        self._plugins = plugins or {}
        self._sources = sources
        self._renderer = renderer
        self._destinations = {name.rstrip("/") for name in (*_IN_CLUSTER, *destinations)}

    def mark_of(self, live: JSONObject) -> str:
        return "" if is_hook(live) else tracking.instance_of(live).rpartition("_")[2]

    def policy(self, owner: JSONObject) -> Policy:
        spec = parse(owner.get("spec"), ApplicationSpec)
        if _cluster(spec) not in self._destinations:
            return Policy(tracking.FIELD_MANAGER, is_remote=True)
        sync = _Sync(owner, spec)
        return Policy(
            tracking.FIELD_MANAGER,
            spec.destination.namespace,
            is_server_side=lambda obj: sync.option(obj, "ServerSideApply") == "true" and not sync.replaces(obj),
            recreates=lambda obj: "Force=true" in listed(obj, _SYNC_OPTIONS),
            replaces=sync.replaces,
            adjusts=partial(sync.adjusted, sync.respected),
            tolerates=partial(sync.adjusted, spec.ignore_differences) if spec.ignore_differences else None,
            records_manifest=lambda obj: sync.option(obj, "ServerSideApply") != "true" and not sync.replaces(obj),
            prunes=sync.prunes,
            cascades=sync.cascades,
            keeps_hooks=True,
            repairs="edits" if spec.sync_policy.heals else "nothing",
            mark=meta.name(owner),
        )

    async def unit(self, owner: JSONObject, scope: Scope) -> Unit:
        spec = parse(owner.get("spec"), ApplicationSpec)
        if bool(spec.destination.server) == bool(spec.destination.name):
            raise RenderError("the destination needs either a server or a name")
        generator = ManifestGenerator(meta.name(owner), spec, scope, self._sources, self._renderer, self._plugins)
        builds = await generator.builds()
        sync = _Sync(owner, spec)

        async def render() -> Rendered:
            if _cluster(spec) not in self._destinations:
                raise UnavailableError(
                    f"it deploys to the cluster {_cluster(spec)}; if that is this one, add --destination"
                )
            objects = sync.targets([obj for build in builds for obj in await build.run()], scope)
            reasons = [*sorted(generator.not_checked), *sync.not_checked()]
            return Rendered(
                [*sync.namespace_steps(objects), *phases.steps(objects)],
                [Unchecked(f"a part of {sync.ref}", reason, sync.ref) for reason in reasons],
                [chart for build in builds for chart in build.charts],
                has_delete_hooks=any(map(is_delete_hook, objects)),
                joined=generator.joined,
                notes=[note for one in builds if one.staged for note in self._renderer.notes(one.staged, sync.ref)],
            )

        return Unit(digest(meta.key_of(owner), owner["spec"], [build.key for build in builds]), render)


def _cluster(spec: ApplicationSpec) -> str:
    return spec.destination.name or spec.destination.server.rstrip("/")


class _Sync:
    """The decisions of one Application's sync."""

    def __init__(self, owner: JSONObject, spec: ApplicationSpec) -> None:
        self.ref = ObjectRef.of(owner)
        self._namespace = spec.destination.namespace
        self._policy = spec.sync_policy
        self._has_finalizer = any(str(name).partition("/")[0] == FINALIZER for name in meta.finalizers(owner))
        is_respected = "RespectIgnoreDifferences=true" in self._policy.sync_options
        self.respected: list[Ignored] = spec.ignore_differences if is_respected else []

    def option(self, obj: JSONObject, name: str) -> str:
        """Return the value of a sync option: the object's own, or else the Application's."""
        options = (*sorted(listed(obj, _SYNC_OPTIONS)), *self._policy.sync_options)
        return next((option.partition("=")[2] for option in options if option.startswith(f"{name}=")), "")

    def replaces(self, obj: JSONObject) -> bool:
        return "Replace=true" in (*listed(obj, _SYNC_OPTIONS), *self._policy.sync_options)

    def prunes(self, live: JSONObject) -> bool:
        return self._policy.prunes and self._tracks(live) and self.option(live, "Prune") != "false"

    def cascades(self, live: JSONObject) -> bool:
        is_kept = self.option(live, "Delete") == "false" or "keep" in listed(live, "helm.sh/resource-policy")
        return self._has_finalizer and self._tracks(live) and not is_kept

    def _tracks(self, live: JSONObject) -> bool:
        return tracking.instance_of(live) in (self.ref.name, f"{self.ref.namespace}_{self.ref.name}")

    def adjusted(self, rules: Sequence[Ignored], desired: JSONObject, live: JSONObject) -> JSONObject:
        adjusted: JSONObject = meta.clone(desired)
        tracking.keep_method(adjusted, live, self.ref.name)
        ignored.keep_live_values(adjusted, live, rules)
        return adjusted

    def targets(self, rendered: Sequence[JSONObject], scope: Scope) -> list[JSONObject]:
        """Give the objects their namespaces and marks. Of those with one name, the last one counts."""
        if not rendered and self._policy.prunes and not self._policy.automated.allow_empty:
            raise UnavailableError("it renders nothing, and without allowEmpty Argo CD then waits for a manual sync")
        targets: dict[ObjectRef | int, JSONObject] = {}
        for number, obj in enumerate(rendered):
            metadata = parse(obj["metadata"], _Metadata, f"the metadata of {obj['kind']} {meta.name(obj)}")
            if not metadata.name and not (metadata.generate_name and is_hook(obj)):
                raise RenderError(f"a {obj['kind']} has no name")
            obj["metadata"].pop("namespace", None)
            if scope.is_namespaced(obj) and (namespace := metadata.namespace or self._namespace):
                obj["metadata"]["namespace"] = namespace
            tracking.mark(obj, self.ref.name, self._namespace)
            targets[ObjectRef.of(obj) if metadata.name else number] = obj
        return list(targets.values())

    def namespace_steps(self, objects: Sequence[JSONObject]) -> list[Step]:
        """Return the step of ``CreateNamespace=true``. That namespace is not tracked, and so never deleted."""
        is_rendered = any(obj["kind"] == "Namespace" and meta.name(obj) == self._namespace for obj in objects)
        if "CreateNamespace=true" not in self._policy.sync_options or not self._namespace or is_rendered:
            return []
        managed = self._policy.managed_namespace_metadata
        metadata: JSONObject = {"name": self._namespace}
        if managed is not None:
            metadata["labels"] = managed.get("labels", {})
            metadata["annotations"] = {**managed.get("annotations", {}), _SYNC_OPTIONS: "ServerSideApply=true"}
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
        return [Step([namespace], only_creates=lambda _namespace: managed is None)]

    def not_checked(self) -> Iterator[str]:
        for rule in self.respected:
            for expression in rule.jq_path_expressions:
                if ignored.jq_path(expression) is None:
                    yield f"the jq expression {expression!r:.100} was not evaluated, so its fields count as synced"
