"""The fields of Flux's custom resources that decide what is deployed, with their defaults."""

from typing import Literal

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject, without_nulls
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops.model import RenderError

_FREE_FORM = frozenset({"values", "patch", "patchesStrategicMerge"})
"""The fields in which a null has a meaning. Elsewhere the API server drops it."""
SOURCE_GROUP = "source.toolkit.fluxcd.io"


class _Fields(msgspec.Struct, frozen=True, rename="camel"):
    pass


class Reference(_Fields, frozen=True):
    """Names a source or a dependency."""

    name: str
    kind: str = ""
    namespace: str = ""
    alias: str = ""

    def source(self, namespace: str) -> ObjectRef:
        return ObjectRef(self.kind, self.namespace or namespace, self.name, SOURCE_GROUP)


class DataReference(_Fields, frozen=True):
    """An entry of ``substituteFrom`` or ``valuesFrom``."""

    kind: Literal["ConfigMap", "Secret"]
    name: str
    optional: bool = False
    values_key: str = "values.yaml"
    target_path: str = ""
    literal: bool = False


class CommonMetadata(_Fields, frozen=True):
    """What every deployed object gets."""

    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class Overlay(_Fields, frozen=True):
    """The changes that a Kustomization and a post-renderer can both make."""

    patches: list[JSONObject] = []
    patches_strategic_merge: list[JSONObject] = []
    patches_json6902: list[JSONObject] = []
    images: list[dict[str, str]] = []


class OwnerSpec(_Fields, frozen=True):
    """What Kustomizations and HelmReleases have in common."""

    depends_on: list[Reference] = []
    target_namespace: str = ""
    common_metadata: CommonMetadata = CommonMetadata()
    kube_config: JSONObject | None = None
    service_account_name: str = ""
    suspend: bool = False


class PostBuild(_Fields, frozen=True):
    """The variables of a Kustomization."""

    substitute: dict[str, str] = {}
    substitute_from: list[DataReference] = []
    substitute_strategy: str = ""


class KustomizationSpec(OwnerSpec, frozen=True, kw_only=True):
    """A Kustomization, but for its ``Overlay``."""

    source_ref: Reference
    path: str = ""
    prune: bool = False
    force: bool = False
    deletion_policy: str = "MirrorPrune"
    name_prefix: str = ""
    name_suffix: str = ""
    components: list[str] = []
    ignore_missing_components: bool = False
    build_metadata: list[str] = []
    post_build: PostBuild = PostBuild()
    decryption: JSONObject | None = None
    ignore: list[JSONObject] = []


class ChartSpec(_Fields, frozen=True):
    """A HelmChart."""

    chart: str
    source_ref: Reference
    version: str = "*"
    values_files: list[str] = []
    ignore_missing_values_files: bool = False


class _ChartTemplate(_Fields, frozen=True):
    spec: ChartSpec


class _PostRenderer(_Fields, frozen=True):
    kustomize: Overlay | None = None


class Action(_Fields, frozen=True):
    """The settings of an install or an upgrade."""

    crds: str = ""
    skip_crds: bool = msgspec.field(default=False, name="skipCRDs")
    create_namespace: bool = False
    disable_hooks: bool = False
    disable_schema_validation: bool = False
    disable_take_ownership: bool = False
    server_side_apply: bool | str = "auto"
    preserve_values: bool = False
    chart_name_change_strategy: str = "Reinstall"
    force: bool = False


class _DriftDetection(_Fields, frozen=True):
    mode: str = "disabled"
    ignore: list[JSONObject] = []


class ReleaseSpec(OwnerSpec, frozen=True):
    """A HelmRelease."""

    chart: _ChartTemplate | None = None
    chart_ref: Reference | None = None
    release_name: str = ""
    storage_namespace: str = ""
    values: JSONObject = {}
    values_from: list[DataReference] = []
    post_renderers: list[_PostRenderer] = []
    post_render_strategy: str = ""
    install: Action = Action()
    upgrade: Action = Action()
    drift_detection: _DriftDetection = _DriftDetection()


class Revision(_Fields, frozen=True):
    """The ``ref`` of a GitRepository or an OCIRepository."""

    branch: str = ""
    tag: str = ""
    semver: str = ""
    semver_filter: str = ""
    name: str = ""
    commit: str = ""
    digest: str = ""


class SourceSpec(_Fields, frozen=True):
    """A GitRepository, an OCIRepository or a HelmRepository."""

    url: str = ""
    ref: Revision = Revision()
    ignore: str = ""
    include: list[JSONObject] = []


class Copy(_Fields, frozen=True):
    """One step in making an artifact."""

    origin: str = msgspec.field(name="from")
    to: str
    exclude: list[str] = []
    strategy: str = "Overwrite"
    optional: bool = False


class _Artifact(_Fields, frozen=True):
    name: str
    copy: list[Copy]


class GeneratorSpec(_Fields, frozen=True):
    """An ArtifactGenerator."""

    sources: list[Reference] = []
    artifacts: list[_Artifact] = []


def spec_of[T: _Fields](obj: JSONObject, kind: type[T]) -> T:
    """Read an object's spec. Raises RenderError for one that Flux's schema refuses too."""
    try:
        return msgspec.convert(without_nulls(obj.get("spec") or {}, _FREE_FORM), kind)
    except msgspec.ValidationError as error:
        raise RenderError(f"the spec of {obj['kind']} {meta.name(obj)} is invalid: {error}") from error
