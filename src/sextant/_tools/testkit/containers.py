"""The session of ``sextant test --containers``: an ephemeral cluster with what kind has, its images and manifests.

The command's ``SEXTANT_DATA_DIR`` is not the cluster's data directory, whose process ids and ports mean something else
outside its namespaces. It only leads to the node's images and engine, for ``sextant image`` and ``docker-host``.
"""

import gzip
import json
import os
import re
import shutil
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from sextant._cluster.bundled import parts
from sextant._cluster.ephemeral.cluster import launched, require_prerequisites, warn_if_isolated
from sextant._cluster.images import NodeImageStore
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._shared.cri.logs.files import rotated_files
from sextant._shared.foundation.children.processes import temporary_directory
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.files.temporary import parent_for_large_files
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.reporting import CommandError, report_warning
from sextant._shared.foundation.secrets import mask_secrets
from sextant._shared.images.blob_cache import CACHE_LINK
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.containers.docker.access import client_environment, find_builder, wait_for_engine
from sextant._tools.testkit.control_client import REAL_CLUSTER_MARK
from sextant._tools.testkit.environment import CONTROL_VARIABLE, command_environment
from sextant._tools.testkit.manifests import apply_manifests
from sextant._tools.testkit.options import SessionOptions
from sextant._tools.testkit.placeholder_pods import run_placeholder_pods, write_placeholder_image

_FIRST_NODE = "node"
_PARTS_OF_KIND = (parts.CLUSTER_DNS, parts.LOCAL_STORAGE, parts.NETWORK_POLICY, parts.POD_NETWORK)
_IMAGE_PATHS = ("run/cri.sock", "run/docker.sock", "runtime/content", "runtime/images")
_AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [
        {"level": "None", "userGroups": ["system:nodes"], "namespaces": ["kube-node-lease"]},
        {"level": "Metadata"},
    ],
}


@dataclass(frozen=True, slots=True)
class ContainerSession:
    """A running session: the administrator's client, and the command's whole environment."""

    client: RestClient
    environment: Mapping[str, str]


@asynccontextmanager
async def container_session(options: SessionOptions, report: Path | None) -> AsyncIterator[ContainerSession]:
    """Run a cluster for the duration of the block, and then copy its logs to the directory ``report``."""
    require_prerequisites()
    warn_if_isolated()
    async with AsyncExitStack() as stack:
        directory = stack.enter_context(temporary_directory(parent=parent_for_large_files()))
        layout = _prepare(directory, is_audited=report is not None)
        kubeconfig = directory / "kubeconfig"
        environment = command_environment(directory, kubeconfig)
        _expose_images(layout, environment)
        own_images = [write_placeholder_image(directory)] if options.system_pods else []
        cluster = stack.enter_context(launched(layout, _flags_of_up(options), environment, options.host_paths))
        if report:
            stack.callback(_copy_logs, layout, report)
        server = await stack.enter_async_context(cluster.serving())
        write_atomic(kubeconfig, layout.kubeconfig.read_text().replace(ClusterSettings().server_url, server))
        client = connect(load_file(kubeconfig).client_config())
        stack.push_async_callback(client.close)
        await _load_images(layout, [*own_images, *options.images])
        if options.system_pods:
            await run_placeholder_pods(client, _FIRST_NODE, len(options.nodes))
        await apply_manifests(client, options.manifests)
        if options.kubernetes_version:  # for the clusters of the pytest fixture
            environment["SEXTANT_KUBERNETES_VERSION"] = options.kubernetes_version
        if options.docker:
            await wait_for_engine(layout.docker_socket)
            builder = await find_builder(layout.docker_socket, is_probe=True)  # each run would pull BuildKit anew
            environment = _docker_environment(layout.docker_socket, environment, is_classic=not builder.is_buildkit)
            if real_client := find_program("docker"):  # before a link to Sextant, whose compose needs the local cluster
                (directory / "bin/docker").symlink_to(Path.cwd() / real_client)
        yield ContainerSession(client, environment)


def _docker_environment(socket: Path, inherited: Mapping[str, str], *, is_classic: bool) -> dict[str, str]:
    """Return a command's environment, with Docker's clients and Testcontainers set to the engine at ``socket``."""
    properties = Path(inherited.get("HOME", "/"), ".testcontainers.properties")
    defaults = {"TESTCONTAINERS_RYUK_DISABLED": "true"}  # the whole engine is removed anyway
    if os.access(properties, os.R_OK) and re.search(rb"(?m)^\s*tc\.host\b", properties.read_bytes()):
        report_warning(f"Testcontainers will not use the private engine until you remove tc.host from {properties}")
        defaults = {}
    return {
        **defaults,
        **client_environment(socket, inherited, is_classic=is_classic),
        "TESTCONTAINERS_DOCKER_SOCKET_OVERRIDE": str(socket),
        # In a CI job's container, they would look for published ports at a gateway.
        "TESTCONTAINERS_HOST_OVERRIDE": "localhost",
        "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
    }


def _prepare(directory: Path, *, is_audited: bool) -> Layout:
    layout = Layout(directory.resolve() / "cluster").create()
    if is_audited:
        (layout.root / "audit-policy.yaml").write_text(json.dumps(_AUDIT_POLICY))
    try:
        (layout.root / CACHE_LINK).symlink_to(image_cache())
    except (OSError, RuntimeError) as error:  # the latter without a home directory
        report_warning(f"images are not cached, unless XDG_CACHE_HOME names a folder of yours: {error}")
    return layout


def image_cache() -> Path:
    """Return the directory of this user's image cache, which is created if it is missing."""
    home = Path("~" if os.geteuid() else "~root")  # sudo may keep the HOME of its caller
    caches = Path(os.environ.get("XDG_CACHE_HOME") or home.expanduser() / ".cache")
    cache = caches.absolute() / "sextant" / "test-images-v1"
    cache.mkdir(mode=0o700, parents=True, exist_ok=True)
    if cache.stat().st_uid != os.geteuid():
        raise PermissionError(f"{cache} belongs to another user")
    return cache


def _expose_images(layout: Layout, environment: Mapping[str, str]) -> None:
    Path(environment[CONTROL_VARIABLE], REAL_CLUSTER_MARK).touch()
    visible = Layout(Path(environment["SEXTANT_DATA_DIR"])).create()
    for path in _IMAGE_PATHS:
        (visible.root / path).symlink_to(layout.root / path)


def _flags_of_up(options: SessionOptions) -> list[str]:
    disabled = ",".join(part.name for part in parts.PARTS if part.name not in _PARTS_OF_KIND)
    flags = ["--only=node", f"--disable={disabled}", f"--node-name={_FIRST_NODE}", f"--nodes={len(options.nodes)}"]
    if options.kubernetes_version:
        flags.append(f"--kubernetes-version={options.kubernetes_version}")
    return flags


async def _load_images(layout: Layout, archives: Sequence[Path]) -> None:
    """Import the archives in their order, so that the last one with a tag decides what it names."""
    for archive in archives:
        try:
            await NodeImageStore(layout).call("ImportImage", {"path": str(archive)})
        except SextantError as error:
            raise CommandError(f"--image {archive}: {error}") from error


def _copy_logs(layout: Layout, report: Path) -> None:
    audit_logs = sorted(layout.logs.glob("audit*.log"))  # the rotated ones sort first
    with (report / "audit.log").open("wb") as joined:
        for path in audit_logs:
            with path.open("rb") as log:
                shutil.copyfileobj(log, joined)
    folders = [layout.logs, *layout.further_nodes.glob("*/logs")]
    of_systems = [path for folder in folders for path in folder.glob("*.log") if path not in audit_logs]
    _join_logs(layout, of_systems, report / "cluster.log")
    of_containers = [path for folder in folders for path in folder.glob("pods/*/*/*.log")]
    _join_logs(layout, of_containers, report / "containers.log")


def _join_logs(layout: Layout, logs: Iterable[Path], target: Path) -> None:
    with target.open("w", encoding="utf-8") as joined:
        parts = [part for path in sorted(logs) for part in (*rotated_files(path), path)]
        for path in parts:
            opener = gzip.open if path.suffix == ".gz" else open
            try:
                log = opener(path, "rt", encoding="utf-8", errors="replace")
            except FileNotFoundError:  # its pod has just been deleted
                continue
            with log:
                joined.write(f"==> {path.relative_to(layout.root)} <==\n")
                joined.writelines(map(mask_secrets, log))
