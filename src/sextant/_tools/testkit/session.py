"""A test session: a private cluster with its manifests applied, and the environment in which a command finds it."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.foundation.children.processes import temporary_directory
from sextant._tools.simulation.cluster import Cluster
from sextant._tools.testkit.cluster_options import cluster_options
from sextant._tools.testkit.control import control_endpoint
from sextant._tools.testkit.environment import command_environment
from sextant._tools.testkit.helm_hint import HelmHint
from sextant._tools.testkit.manifests import apply_manifests
from sextant._tools.testkit.options import SessionOptions

__all__ = ["Session", "SessionOptions", "session"]


@dataclass(frozen=True, slots=True)
class Session:
    """A running session. ``environment`` is complete, and ``directory`` is removed with the session."""

    cluster: Cluster
    environment: Mapping[str, str]
    directory: Path
    helm_hint: HelmHint = field(default_factory=HelmHint)


@asynccontextmanager
async def session(options: SessionOptions, *, audit_log: Path | None = None) -> AsyncIterator[Session]:
    """Run a cluster and its control endpoint on free loopback ports for the duration of the block."""
    if options.containers or options.images:
        raise ValueError("this session is simulated: real containers need 'sextant test --containers'")
    wanted = cluster_options(options, audit_log)
    hint = HelmHint()
    observe = None if options.cert_manager else hint.install
    with temporary_directory() as directory:
        async with Cluster(wanted, directory=directory, _programs=options.local, _before_serving=observe) as cluster:
            await apply_manifests(cluster.client(), options.manifests)
            environment = command_environment(directory, cluster.kubeconfig)
            if options.kubernetes_version:  # for the clusters of the pytest fixture
                environment["SEXTANT_KUBERNETES_VERSION"] = options.kubernetes_version
            host, port = cluster.address
            async with control_endpoint(cluster, f"https://{host}:{port}", directory / "control"):
                yield Session(cluster, environment, directory, hint)
