"""The options of a test session."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._shared.kube.client.apply.manifests import Manifest
from sextant._tools.simulation.nodes import NodeSpec, default_nodes
from sextant._tools.simulation.outcomes import PodRule

if TYPE_CHECKING:
    from sextant._tools.simulation.local.programs import LocalProgram


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionOptions:
    """What a session's cluster starts with. It can be pickled, to start the same cluster in another process."""

    nodes: Sequence[NodeSpec] = field(default_factory=lambda: default_nodes(1))
    pod_rules: Sequence[PodRule] = ()
    manifests: Sequence[Manifest] = ()
    controllers: tuple[str, ...] = ("*",)
    api_only: bool = False
    """Whether ``nodes`` and ``controllers`` add to an API server alone; see ``ClusterOptions.api_only``."""
    system_pods: bool = False
    cert_manager: bool = False
    ip_families: Sequence[str] = ()
    kubernetes_version: str = ""
    local: Sequence[LocalProgram] = ()
    containers: bool = False
    """Whether the session is one of ``sextant test --containers``, which first loads the archives ``images``."""
    images: Sequence[Path] = ()
    host_paths: Sequence[Path] = ()
    """With ``containers``, the machine's paths that a ``hostPath`` reaches."""
    docker: bool = False
    """Whether, with ``containers``, the command's Docker clients are set to the cluster's engine."""
