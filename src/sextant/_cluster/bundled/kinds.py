"""The custom kinds of the bundled systems. The API server serves them as fallbacks, until a user installs their CRDs.

A system's definitions are imported only if they are served, to keep the API server's start short.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from sextant._cluster.bundled.parts import MESH_CRDS, MONITORING_CRDS
from sextant._cluster.defaults.monitoring_kinds import monitoring_definitions
from sextant._shared.foundation.formats.jsonio import JSONObject


@dataclass(frozen=True, slots=True)
class SystemKinds:
    """The custom kinds that one system reads."""

    system: str
    group_suffixes: tuple[str, ...]
    definitions: Callable[[], Iterable[JSONObject]]
    part: str = ""
    """The bundled part that turns the kinds off. An optional system's have none."""

    @property
    def field_manager(self) -> str:
        """The name under which the system stores the CRDs in a cluster without fallbacks, as earlier releases did."""
        return f"sextant-{self.system}"


def _mesh() -> Iterable[JSONObject]:
    from sextant._systems.mesh.model.kinds import definitions

    return definitions().values()


def _pipelines() -> Iterable[JSONObject]:
    from sextant._cluster.addons.pipelines.model import kinds
    from sextant._cluster.addons.pipelines.triggers import kinds as triggers

    return [*map(kinds.definition, kinds.KINDS.values()), *map(triggers.definition, triggers.KINDS)]


def _inference() -> Iterable[JSONObject]:
    from sextant._cluster.addons.inference.kserve.kind import InferenceService
    from sextant._shared.kube.client.controller.custom import definition_of, merged_manifests

    return merged_manifests([definition_of(InferenceService)])


def _policies() -> Iterable[JSONObject]:
    from sextant._cluster.addons.admissionpolicy.kinds import AdmissionPolicy, ClusterAdmissionPolicy
    from sextant._shared.kube.client.controller.custom import definition_of, merged_manifests

    return merged_manifests([definition_of(AdmissionPolicy), definition_of(ClusterAdmissionPolicy)])


SYSTEM_KINDS: Final = (
    SystemKinds("inference", (".serving.kserve.io",), _inference),
    SystemKinds("mesh", (".istio.io", ".gateway.networking.k8s.io"), _mesh, MESH_CRDS),
    SystemKinds("metrics", (".monitoring.coreos.com",), monitoring_definitions, MONITORING_CRDS),
    SystemKinds("pipelines", (".tekton.dev", ".triggers.sextant.dev"), _pipelines),
    SystemKinds("policies", (".policies.kubewarden.io",), _policies),
)
