"""The target cluster of ``sextant dev``: selecting it, starting it, and delivering images to it."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from sextant._cluster.images import NodeImageStore
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, lock_holder, supervisor_pid
from sextant._cluster.supervision import preflight
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.images.local import LocalImage
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.client.kubeconfig import ClientConfig, load
from sextant._shared.wire.http.proxies import is_loopback
from sextant._tools.project.errors import DevError
from sextant._tools.project.workloads.completion import LocalNode

LOCAL_REPOSITORY = "sextant.local"


def foreign_context(layout: Layout, kubeconfigs: Sequence[Path], context: str) -> tuple[str, ClientConfig] | None:
    """Return the name and client configuration of the selected kubeconfig context.

    Return None if it is the local cluster or no context is selected.
    """
    merged = load(kubeconfigs)
    if not (name := context or merged.current_context):
        return None
    config = merged.client_config(name, allow_exec=True)
    if layout.kubeconfig.exists():
        own = load([layout.kubeconfig]).client_config()
        if config.ca_data == own.ca_data and is_loopback(urlsplit(config.server).netloc):
            return None
    return name, config


def install_node_programs(layout: Layout, *, yes: bool) -> None:
    """Install the programs that the node of a stopped cluster lacks, after asking. Call it in the main thread."""
    if supervisor_pid(layout) is None:
        preflight.require_consent_to_install(preflight.NODE_PROGRAMS, yes=yes)
        preflight.install_programs(preflight.NODE_PROGRAMS)


def start_cluster(layout: Layout) -> None:
    """Start the local cluster unless it is running, and raise if it has no node or is only a worker."""
    if (settings := load_settings(layout)) and settings.joined:
        raise DevError(
            f"this machine is a worker of the cluster at {settings.joined}, and has only a node's rights: run dev on a "
            "control plane, or give it a kubeconfig of that cluster with --allow-context NAME --registry HOST/PATH"
        )
    if supervisor_pid(layout) is None or not layout.cri_socket.exists():
        command = [sys.executable, "-P", "-m", "sextant", "up", "--detach", "--data-dir", str(layout.root)]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as up:  # noqa: S603
            try:
                up.wait()
            except KeyboardInterrupt:
                up.wait()  # it was interrupted too, and stops what it has started
                raise
        if up.returncode:
            raise DevError(f"the cluster did not start: see '{to_type('status', layout=layout)}'")
    if not (load_settings(layout) or ClusterSettings()).node:
        raise DevError(
            f"the cluster in {layout.root} has no node to run containers: '{to_type('doctor')}' says what is missing; "
            f"then run '{to_type('down', layout=layout)}' and "
            f"'{to_type('up', '--detach', '--with', 'node', layout=layout)}'"
        )


@contextlib.contextmanager
def explain_full_disk(layout: Layout) -> Iterator[None]:
    """Add the data directory and a remedy to an ``ENOSPC`` error. Builders and the runtime report one only as text."""
    try:
        yield
    except (SextantError, OSError) as error:
        if "no space left on device" not in str(error).lower():
            raise
        prune = to_type("image", "prune", layout=layout)
        raise DevError(
            f"{one_sentence(error)}\nimages are built and stored in {layout.root}: "
            f"free space on its disk, for example with '{prune}'"
        ) from error


@dataclass(frozen=True, slots=True)
class Target:
    """The cluster and namespace to deploy to.

    Images are pushed to ``registry`` if it is set, else loaded into the local node.
    """

    layout: Layout
    config: ClientConfig
    namespace: str
    is_local: bool = True
    registry: str = ""

    @property
    def pinned_node(self) -> str:
        """The node that pods must run on because it alone has their images; empty if they may run anywhere."""
        settings = load_settings(self.layout) if self.is_local and not self.registry else None
        return settings.effective_node_name if settings and settings.advertise_address else ""

    @property
    def local_node(self) -> LocalNode | None:
        if not self.is_local:
            return None
        settings = load_settings(self.layout) or ClusterSettings()
        return LocalNode(
            settings.gateway,
            settings.effective_node_name if settings.advertise_address or settings.nodes > 1 else "",
            is_rootless=lock_holder(self.layout.keeper_lock) is not None,
            has_other_machines=bool(settings.advertise_address),
        )

    def image_name(self, source: str, image: LocalImage) -> str:
        repository = self.registry.rstrip("/") or f"{LOCAL_REPOSITORY}/{self.namespace}"
        return f"{repository}/{source}:{image.top.digest.removeprefix('sha256:')[:12]}"

    async def deliver(self, image: LocalImage, name: str, access: Access) -> None:
        if self.registry:
            async with access.open(parse_reference(name)) as repository:
                await image.push(repository)
        else:
            await NodeImageStore(self.layout).load(image, name)

    async def remove_unused_images(self, sources: Sequence[str], keep: Sequence[str]) -> None:
        """Remove from the local node the unused images built earlier from the source folders named in ``sources``.

        The image names in ``keep`` are spared.
        """
        prefixes = tuple(f"{LOCAL_REPOSITORY}/{self.namespace}/{source}:" for source in sources)
        if self.is_local:
            await NodeImageStore(self.layout).prune(
                lambda tags: bool(tags) and all(tag.startswith(prefixes) and tag not in keep for tag in tags)
            )
