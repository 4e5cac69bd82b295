"""Starts the sealed cluster of a trial, and reaches into it."""

import copy
import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import msgspec

from sextant._cluster.bundled import parts
from sextant._cluster.ephemeral import as_pod
from sextant._cluster.ephemeral.cluster import EphemeralCluster, launched, require_prerequisites
from sextant._cluster.layout import Layout
from sextant._cluster.rootless.delegation import controllers_of
from sextant._cluster.rootless.node import entering
from sextant._cluster.sealed import listing
from sextant._cluster.sealed.mark import image_socket, init_pid_file, mark_sealed
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.snapshots.catalog import eviction_floor
from sextant._shared.foundation.children.processes import started, temporary_directory
from sextant._shared.foundation.files.temporary import parent_for_large_files
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.programs import output_of
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import Kubeconfig, load_file, write
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.accept import UnixListener
from sextant._shared.wire.http.proxies import PROXY_VARIABLES
from sextant._shared.wire.http.server import HttpServer
from sextant._shared.wire.limits import Limits
from sextant._tools.plan.changes.programs import Exit
from sextant._tools.plan.model import PlanError
from sextant._tools.testkit.environment import CONTROL_VARIABLE, command_environment
from sextant._tools.trial.images import ImageSource

NODE = "node"
_PARTS = (parts.CLUSTER_DNS, parts.FLOWS, parts.LOCAL_STORAGE, parts.NETWORK_POLICY, parts.POD_NETWORK)
_LEAST_FREE_BYTES = 256 << 20
_LISTING_SECONDS = 600
_KEPT_OUTPUT_BYTES = 64 << 10


@dataclass(frozen=True, slots=True)
class SealedCluster:
    """A running sealed cluster. ``kubeconfig`` leads to it from this machine's network."""

    namespaces: EphemeralCluster
    client: RestClient
    kubeconfig: Kubeconfig
    images: ImageSource
    environment: Mapping[str, str]
    floor: int
    """The bytes that must stay free on its disk."""

    @property
    def layout(self) -> Layout:
        return self.namespaces.layout

    @property
    def enforces_memory_limits(self) -> bool:
        return not os.geteuid() or "memory" in controllers_of(self._init_pid)

    @property
    def _init_pid(self) -> int:
        return int(init_pid_file(self.layout).read_text())

    def kubeconfig_for(self, namespace: str) -> Kubeconfig:
        kubeconfig = copy.deepcopy(self.kubeconfig)
        kubeconfig.contexts[kubeconfig.current_context]["namespace"] = namespace
        return kubeconfig

    def require_room(self) -> None:
        """Raise if the containers have written so much that the machine's own cluster could suffer."""
        if shutil.disk_usage(self.layout.root).free < self.floor:
            raise no_room(self.layout, "the containers' files")

    async def run(
        self, command: Sequence[str], folder: Path, namespace: str, variables: Mapping[str, str] | None = None
    ) -> Exit:
        """Run a command in the cluster's network, with the names that a pod of ``namespace`` would resolve."""
        resolver = self.layout.run / "command-resolv.conf"
        domains = f"{namespace}.svc.cluster.local svc.cluster.local cluster.local"
        resolver.write_text(f"nameserver {ClusterSettings().dns_address}\nsearch {domains}\noptions ndots:5\n")
        kubeconfig = load_file(self.layout.kubeconfig)
        kubeconfig.contexts[kubeconfig.current_context]["namespace"] = namespace
        write(Path(self.environment["KUBECONFIG"]), kubeconfig)
        argv = self._entering(as_pod.__name__, [str(folder), str(resolver), *command])
        with tempfile.TemporaryFile(dir=self.layout.run) as output:
            async with started(argv, {**self.environment, **(variables or {})}, output) as child:
                code = await child.wait()
            output.seek(max(0, output.seek(0, os.SEEK_END) - _KEPT_OUTPUT_BYTES))
            return Exit(code, output.read().decode(errors="replace"))

    async def list_files(self, folders: Sequence[Path]) -> list[listing.Listing]:
        if not folders:
            return []
        argv = self._entering(listing.__name__, list(map(str, folders)))
        encoded = await output_of(*argv, timeout_seconds=_LISTING_SECONDS)
        return msgspec.msgpack.decode(encoded, type=list[listing.Listing])

    def _entering(self, module: str, arguments: Sequence[str]) -> list[str]:
        return entering(self._init_pid, arguments, module)


def no_room(layout: Layout, what: str) -> PlanError:
    return PlanError(f"{layout.root.parent.parent} has no room for {what}: free some, or set TMPDIR to another disk")


@asynccontextmanager
async def sealed_cluster(real: Layout | None, kubernetes_version: str) -> AsyncIterator[SealedCluster]:
    """Run a sealed cluster for the block. ``real`` is this machine's own cluster, whose images it may use."""
    require_prerequisites()
    async with AsyncExitStack() as stack:
        directory = stack.enter_context(temporary_directory("sextant-trial-", parent_for_large_files()))
        layout = Layout(directory.resolve() / "cluster").create()
        mark_sealed(layout)
        floor = max(_LEAST_FREE_BYTES, eviction_floor(real, directory) if real else 0)
        if shutil.disk_usage(directory).free < floor:
            raise no_room(layout, "a cluster")
        environment = _environment(layout)
        namespaces = stack.enter_context(launched(layout, _flags_of_up(kubernetes_version), environment))
        images = ImageSource(layout, real, floor)
        server = HttpServer(images.handle, [UnixListener(str(image_socket(layout)))], Limits(drain_seconds=0.1))
        await stack.enter_async_context(running({"images": server}))
        url = await stack.enter_async_context(namespaces.serving())
        kubeconfig = load_file(layout.kubeconfig)
        for cluster in kubeconfig.clusters.values():
            cluster["server"] = url
        client = connect(kubeconfig.client_config())
        stack.push_async_callback(client.close)
        yield SealedCluster(namespaces, client, kubeconfig, images, environment, floor)


def _environment(layout: Layout) -> dict[str, str]:
    """Return the environment of the cluster and of commands in it. No variable leads to another cluster or engine."""
    directory = layout.root.parent
    inherited = command_environment(directory, layout.run / "command-kubeconfig")
    dropped = {CONTROL_VARIABLE, "DOCKER_CONTEXT", "DOCKER_TLS_VERIFY", "ALL_PROXY", *PROXY_VARIABLES}
    environment = {name: value for name, value in inherited.items() if name.upper() not in dropped}
    return environment | {
        "DOCKER_HOST": f"unix://{layout.docker_socket}",
        "SEXTANT_DATA_DIR": str(layout.root),
        "SEXTANT_FORK_SERVER": "0",
    }


def _flags_of_up(kubernetes_version: str) -> list[str]:
    disabled = ",".join(part.name for part in parts.PARTS if part.name not in _PARTS)
    flags = ["--only=node", f"--disable={disabled}", f"--node-name={NODE}"]
    return [*flags, f"--kubernetes-version={kubernetes_version}"] if kubernetes_version else flags
