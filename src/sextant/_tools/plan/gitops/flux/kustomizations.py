"""The work of kustomize-controller: generate a kustomization, build it, substitute variables, label and sort."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.copy.skew import is_newer_release
from sextant._tools.plan.flattening import flattened
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.flux import owners
from sextant._tools.plan.gitops.flux.artifacts import Artifact, artifact_of
from sextant._tools.plan.gitops.flux.specs import KustomizationSpec, Overlay, spec_of
from sextant._tools.plan.gitops.flux.unknown_fields import without_unknown_fields
from sextant._tools.plan.gitops.flux.variables import Variables, load_variables, placeholder
from sextant._tools.plan.gitops.model import Guessed, Policy, Rendered, RenderError, Scope, Step, Unit, Withheld, digest
from sextant._tools.plan.gitops.rendering import Renderer
from sextant._tools.plan.gitops.secrets import is_encrypted, is_secret
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.gitops.staging import FILE_NAMES
from sextant._tools.plan.report import Entry
from sextant._tools.plan.tools import UnavailableError

GROUP = "kustomize.toolkit.fluxcd.io"
_MANAGER = "kustomize-controller"
_ORDER = (
    "CustomResourceDefinition", "Namespace", "ClusterRole", "*Class", "ClusterRoleBinding", "ResourceQuota",
    "ServiceAccount", "Role", "RoleBinding", "ConfigMap", "Secret", "Service", "LimitRange", "Deployment",
    "StatefulSet", "CronJob", "PodDisruptionBudget", "*", "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
)  # fmt: skip


class Kustomizations:
    """The controller of Flux's Kustomizations."""

    group_kind = (GROUP, "Kustomization")

    def __init__(self, sources: Sources, renderer: Renderer) -> None:
        self._sources = sources
        self._renderer = renderer

    def policy(self, owner: JSONObject, /) -> Policy:
        spec = spec_of(owner, KustomizationSpec)
        is_own = owners.inventory(owner, _MANAGER)
        cascades = spec.prune if spec.deletion_policy == "MirrorPrune" else spec.deletion_policy != "Orphan"

        def may_delete(live: JSONObject) -> bool:
            return is_own(live) and not (_is_set(live, "prune", "disabled") or _is_ignored(live))

        return Policy(
            _MANAGER,
            is_server_side=lambda _obj: True,
            recreates=lambda obj: spec.force or _is_set(obj, "force", "enabled"),
            prunes=lambda live: spec.prune and may_delete(live),
            cascades=lambda live: cascades and not spec.suspend and may_delete(live),
            mark=meta.key_of(owner),
            ignores=_is_ignored,
            repairs="deletions" if spec.ignore else "edits",
            is_suspended=spec.suspend,
            is_remote=spec.kube_config is not None,
        )

    def mark_of(self, live: JSONObject, /) -> str:
        return owners.origin_of(live, GROUP)

    async def unit(self, owner: JSONObject, scope: Scope, /) -> Unit:
        ref = ObjectRef.of(owner)
        spec = spec_of(owner, KustomizationSpec)
        variables = await load_variables(spec.post_build, ref.namespace, scope)
        artifact = await artifact_of(spec.source_ref.source(ref.namespace), scope, self._sources)
        folder = files.inside(artifact.tree, artifact.tree, spec.path.lstrip("/"))
        if not folder.is_dir():
            raise RenderError(f"the path {spec.path} does not exist")
        edit = partial(_edit, artifact, folder, spec, spec_of(owner, Overlay))
        staged = await self._renderer.stage(artifact.tree, folder, edit, ignore=artifact.ignore)

        async def render() -> Rendered:
            owners.check_target(spec)
            built = await self._renderer.kustomize(staged)
            rendered = _finished(built, ref, spec, variables, knows_fields=not is_newer_release(scope.kube_version))
            return replace(rendered, notes=[*rendered.notes, *self._renderer.notes(staged, ref)])

        return Unit(digest(ascii((ref, spec, variables)), staged.name), render, owners.dependencies(ref, spec))


def generate(artifact: Artifact, folder: Path, kustomization: JSONObject) -> None:
    """List a folder's manifests and kustomizations, unless it has a kustomization. An empty one is no error."""
    if not _has_kustomization(artifact, folder):
        kustomization["resources"] = [f"./{files.shown(folder, path)}" for path in _scan(artifact, folder)]
    if not any(value for field, value in kustomization.items() if field not in {"apiVersion", "kind"}):
        kustomization["buildMetadata"] = ["originAnnotations"]


def rank(obj: JSONObject) -> int:
    """Return an object's place in the order of applying."""
    kind = "*Class" if obj["kind"].endswith("Class") else obj["kind"]
    return _ORDER.index(kind if kind in _ORDER else "*")


def _has_kustomization(artifact: Artifact, folder: Path) -> bool:
    return any((folder / name).is_file() and not artifact.ignore.excludes(folder / name) for name in FILE_NAMES)


def _scan(artifact: Artifact, folder: Path) -> Iterator[Path]:
    for path in sorted(folder.iterdir()):
        if path.is_dir() and not path.is_symlink() and path.name != ".git":
            yield from [path] if _has_kustomization(artifact, path) else _scan(artifact, path)
        elif path.suffix in {".yaml", ".yml"} and not artifact.ignore.excludes(path):
            yield path


def _edit(artifact: Artifact, folder: Path, spec: KustomizationSpec, overlay: Overlay, file: JSONObject) -> None:
    if _has_kustomization(artifact, folder) and not file.get("resources"):
        file["buildMetadata"] = ["originAnnotations"]  # Flux does so to keep it from being empty
    generate(artifact, folder, file)
    settings = {
        "namespace": spec.target_namespace,
        "namePrefix": spec.name_prefix,
        "nameSuffix": spec.name_suffix,
        "buildMetadata": spec.build_metadata,
    }
    file |= {field: value for field, value in settings.items() if value}
    components = spec.components
    if spec.ignore_missing_components:
        components = [name for name in components if files.inside(artifact.tree, folder, name).exists()]
    owners.extend(file, "components", components)
    owners.add_overlay(file, overlay)


def _finished(
    built: list[JSONObject], ref: ObjectRef, spec: KustomizationSpec, variables: Variables, *, knows_fields: bool
) -> Rendered:
    objects = []
    withheld = []
    guessed = []
    notes: list[Entry] = []
    unknown: list[tuple[JSONObject, str]] = []
    labels = owners.origin_labels(ref) | spec.common_metadata.labels
    for obj in built:
        if obj["apiVersion"].startswith("kustomize.config.k8s.io/"):
            continue
        variables.guessed.clear()
        try:
            final = _substituted(obj, spec, variables)
        except (UnavailableError, RenderError) as error:
            if isinstance(error, RenderError) and not variables.guessed:
                raise
            reason = min(variables.guessed.values(), default=str(error))
            withheld.append(Withheld(obj, reason, digest(obj, ascii(variables.values), variables.unreadable)))
        else:
            final, dropped = without_unknown_fields(final) if knows_fields else (final, [])
            unknown += ((final, path) for path in dropped)
            notes += (
                Entry("setting", ObjectRef.of(final), f"has the unknown field {path}, which Flux drops")
                for path in dropped
            )
            if variables.guessed:
                placeholders = frozenset(map(placeholder, variables.guessed))
                guessed.append(Guessed(final, min(variables.guessed.values()), _uses(obj, variables), placeholders))
            objects.append(owners.with_metadata(final, labels=labels, annotations=spec.common_metadata.annotations))
        if variables.undefined:
            message = (
                f"uses undefined variables in {obj['kind']} {meta.name(obj)}: {listing(sorted(variables.undefined))}"
            )
            notes.append(Entry("values", ref, message, ("Flux leaves them empty, and since 2.9 refuses the build.",)))
            variables.undefined.clear()
    step = Step(sorted(objects, key=rank), only_creates=lambda obj: _is_set(obj, "ssa", "ifnotpresent"))
    not_checked = owners.unchecked_settings(ref, spec, {"ignore": spec.ignore})
    return Rendered([step], not_checked, withheld=withheld, notes=notes, dropped=unknown, guessed=guessed)


def _uses(obj: JSONObject, variables: Variables) -> frozenset[str]:
    uses = set()
    for path, text in flattened(obj):
        for line in (f"{path}: {line}" for line in text.splitlines() or [""]):
            if any(f"${{{name}" in line for name in variables.guessed):
                uses.add(digest(line, variables.unreadable))
    return frozenset(uses)


def _substituted(obj: JSONObject, spec: KustomizationSpec, variables: Variables) -> JSONObject:
    if is_secret(obj) and "sops" in obj and spec.decryption is None and not _is_set(obj, "decrypt", "disabled"):
        raise RenderError(f"the Secret {meta.name(obj)} is encrypted, but spec.decryption is not set")
    if is_encrypted(obj) and not is_secret(obj) and spec.decryption is not None:
        raise UnavailableError("it is encrypted")
    is_wanted = variables.are_in_use or spec.post_build.substitute_strategy == "Always"
    return variables.applied_to(obj) if is_wanted and not _is_set(obj, "substitute", "disabled") else obj


def _is_set(obj: JSONObject, name: str, value: str) -> bool:
    """Whether a label or an annotation of this controller has the value."""
    sections = (obj["metadata"].get(field) for field in ("labels", "annotations"))
    return any(isinstance(one, dict) and str(one.get(f"{GROUP}/{name}")).lower() == value for one in sections)


def _is_ignored(obj: JSONObject) -> bool:
    return _is_set(obj, "reconcile", "disabled") or _is_set(obj, "ssa", "ignore")
