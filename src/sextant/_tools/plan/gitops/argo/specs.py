"""The fields of Applications and ApplicationSets that decide what is deployed."""

from typing import Any, Literal

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject, without_nulls
from sextant._tools.plan.gitops.model import RenderError

GROUP = "argoproj.io"
FINALIZER = "resources-finalizer.argocd.argoproj.io"
_FREE_FORM = frozenset({"valuesObject", "valuesInline", "elements"})
"""The fields in which a null has a meaning. Elsewhere the API server drops it."""


class _Fields(msgspec.Struct, frozen=True, rename="camel"):
    """A part of a spec."""


class Parameter(_Fields, frozen=True):
    """An entry of ``parameters`` or ``fileParameters``."""

    name: str = ""
    value: str = ""
    path: str = ""
    force_string: bool = False


class Helm(_Fields, frozen=True):
    """``source.helm``."""

    release_name: str = ""
    namespace: str = ""
    value_files: list[str] = []
    ignore_missing_value_files: bool = False
    values: str = ""
    values_object: JSONObject | None = None
    parameters: list[Parameter] = []
    file_parameters: list[Parameter] = []
    skip_crds: bool = False
    skip_tests: bool = False
    skip_schema_validation: bool = False
    kube_version: str = ""
    api_versions: list[str] = []


class Replicas(_Fields, frozen=True):
    """An entry of ``kustomize.replicas``."""

    name: str
    count: int


class Kustomize(_Fields, frozen=True):
    """``source.kustomize``."""

    name_prefix: str = ""
    name_suffix: str = ""
    namespace: str = ""
    images: list[str] = []
    replicas: list[Replicas] = []
    common_labels: dict[str, str] = {}
    force_common_labels: bool = False
    label_without_selector: bool = False
    label_include_templates: bool = False
    common_annotations: dict[str, str] = {}
    force_common_annotations: bool = False
    common_annotations_envsubst: bool = False
    patches: list[JSONObject] = []
    components: list[str] = []
    ignore_missing_components: bool = False
    kube_version: str = ""
    api_versions: list[str] = []


class InflatedChart(_Fields, frozen=True):
    """An entry of a kustomization's ``helmCharts``, with ``chartHome`` of its ``helmGlobals``."""

    name: str
    repo: str = ""
    version: str = ""
    chart_home: str = "charts"
    release_name: str = "release-name"
    name_template: str = ""
    namespace: str = ""
    values_file: str = ""
    values_inline: JSONObject = {}
    values_merge: str = "override"
    additional_values_files: list[str] = []
    include_crds: bool = msgspec.field(default=False, name="includeCRDs")
    skip_hooks: bool = False
    skip_tests: bool = False


class Directory(_Fields, frozen=True):
    """``source.directory``."""

    recurse: bool = False
    include: str = ""
    exclude: str = ""
    disable_extension_filter: bool = False


class Source(_Fields, frozen=True):
    """One source of an Application."""

    repo_url: str = msgspec.field(name="repoURL")
    target_revision: str = ""
    path: str = ""
    chart: str = ""
    ref: str = ""
    helm: Helm = Helm()
    kustomize: Kustomize = Kustomize()
    directory: Directory = Directory()
    plugin: JSONObject | None = None


class SyncSource(_Fields, frozen=True):
    """Where the source hydrator stores the rendered manifests."""

    path: str = ""
    repo_url: str = msgspec.field(default="", name="repoURL")


class SourceHydrator(_Fields, frozen=True):
    """``sourceHydrator``. It commits what ``dry_source`` renders to a branch, from which Argo CD syncs it."""

    dry_source: Source
    sync_source: SyncSource = SyncSource()


class Destination(_Fields, frozen=True):
    """A cluster, by its URL or its name, and a namespace."""

    server: str = ""
    name: str = ""
    namespace: str = ""


class Automated(_Fields, frozen=True):
    """``syncPolicy.automated``."""

    enabled: bool = True
    prune: bool = False
    self_heal: bool = False
    allow_empty: bool = False


class SyncPolicy(_Fields, frozen=True):
    """An Application's ``syncPolicy``."""

    automated: Automated = Automated(enabled=False)
    sync_options: list[str] = []
    managed_namespace_metadata: dict[str, dict[str, str]] | None = None

    @property
    def prunes(self) -> bool:
        return self.automated.enabled and self.automated.prune

    @property
    def heals(self) -> bool:
        return self.automated.enabled and self.automated.self_heal


class Ignored(_Fields, frozen=True):
    """An entry of ``ignoreDifferences``."""

    kind: str
    group: str = ""
    name: str = ""
    namespace: str = ""
    json_pointers: list[str] = []
    jq_path_expressions: list[str] = []
    managed_fields_managers: list[str] = []


class ApplicationSpec(_Fields, frozen=True):
    """An Application."""

    destination: Destination
    project: str = ""
    source: Source | None = None
    sources: list[Source] = []
    source_hydrator: SourceHydrator | None = None
    sync_policy: SyncPolicy = SyncPolicy()
    ignore_differences: list[Ignored] = []

    @property
    def all_sources(self) -> list[Source]:
        """The sources that are rendered. With a hydrator, that is its dry source."""
        if self.source_hydrator:
            return [self.source_hydrator.dry_source]
        return self.sources or ([self.source] if self.source else [])

    @property
    def repositories(self) -> set[str]:
        """The addresses that its project must allow."""
        urls = {source.repo_url for source in self.all_sources}
        if self.source_hydrator and self.source_hydrator.sync_source.repo_url:
            urls.add(self.source_hydrator.sync_source.repo_url)
        return urls


class ListGenerator(_Fields, frozen=True):
    """``list``."""

    elements: list[JSONObject] = []
    elements_yaml: str = ""


class PathRule(_Fields, frozen=True):
    """An entry of ``directories`` or ``files``."""

    path: str
    exclude: bool = False


class GitGenerator(_Fields, frozen=True):
    """``git``."""

    repo_url: str = msgspec.field(name="repoURL")
    revision: str = ""
    directories: list[PathRule] = []
    files: list[PathRule] = []
    path_param_prefix: str = ""
    values: dict[str, str] = {}


class Requirement(_Fields, frozen=True):
    """An entry of ``matchExpressions``."""

    key: str
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist"]
    values: list[str] = []


class Selector(_Fields, frozen=True):
    """A generator's ``selector``."""

    match_labels: dict[str, str] = {}
    match_expressions: list[Requirement] = []


Generator = dict[str, JSONObject]
"""The settings of a generator under the name of its kind, and perhaps a ``selector``."""


class MatrixGenerator(_Fields, frozen=True):
    """``matrix``."""

    generators: tuple[Generator, Generator]


class SetSyncPolicy(_Fields, frozen=True):
    """An ApplicationSet's ``syncPolicy``."""

    preserve_resources_on_deletion: bool = False
    applications_sync: str = "sync"


class SetSpec(_Fields, frozen=True):
    """An ApplicationSet."""

    generators: list[Generator]
    template: dict[str, JSONObject]
    template_patch: str = ""
    go_template: bool = False
    go_template_options: list[str] = []
    sync_policy: SetSyncPolicy = SetSyncPolicy()
    ignore_application_differences: list[JSONObject] = []
    strategy: JSONObject = {}


def parse[T](value: Any, kind: type[T], what: str = "the spec") -> T:
    try:
        return msgspec.convert(without_nulls(value, _FREE_FORM), kind, strict=False)
    except msgspec.ValidationError as error:
        raise RenderError(f"{what} is invalid: {error}") from error
