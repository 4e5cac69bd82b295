"""The processes of a node: its agent with the runtime, and its listeners. Each imports only what it runs."""

import os
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.systems import NODE_LISTENERS
from sextant._cluster.wiring.identity import node_kubeconfig
from sextant._shared.foundation.component import Component
from sextant._shared.foundation.platform.limits import raise_open_files
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file

if TYPE_CHECKING:
    from sextant._shared.kube.client.rest import RestClient
    from sextant._systems.kubernetes.node.config import NodeConfig

_OPEN_FILES = 1 << 20
"""The soft limit that containers inherit, as under root's systemd unit. A shell's 1,024 is too few for databases."""


def serve_node(
    layout: Layout,
    settings: ClusterSettings,
    kubeconfig: Path | None,
    socket: Path | None,
    *,
    has_listeners: bool,
    log_format: str,
    level: str,
) -> int:
    """Run root's node agent on the CRI runtime at ``socket``, or on the built-in one, and return the exit code."""
    from sextant._cluster.serve import serve
    from sextant._cluster.site_folder.chores import load_images
    from sextant._cluster.wiring.nodeconfig import node_config, policy_mirror_config, runtime_config
    from sextant._cluster.wiring.remote import remote_endpoint

    if settings.joined and settings.node_number == 1:  # a further node has its certificates from the control plane
        from sextant._cluster.balancer.kubeconfigs import redirect_worker
        from sextant._cluster.wiring.join import keep_certificates

        redirect_worker(layout, settings)
        keep_certificates(layout, settings)
    endpoint = remote_endpoint(kubeconfig or node_kubeconfig(layout))
    # Between machines, a Lease's renewal must not wait for a silently broken connection that all requests share.
    endpoint = replace(endpoint, multiplexes=not (kubeconfig or settings.joined or settings.has_balancer))
    settings = _with_clusters_parts(layout, settings, endpoint.config)
    agent = replace(node_config(layout, settings, has_listeners=has_listeners), cri_socket=socket or layout.cri_socket)
    if socket:  # which reads the host's CNI directories
        agent = replace(agent, cni_directories={}, has_bundled_network=False)
    own_runtime = {} if socket else {"runtime": runtime_config(layout), "image-policy": policy_mirror_config(layout)}
    configs = {**own_runtime, "node": agent}
    raise_open_files(_OPEN_FILES)
    os.umask(0o022)  # containers of any user read what the node makes; the directories above keep others out
    chores = [] if socket else [partial(load_images, layout)]
    if settings.joined:  # a worker has no API server to report its backups
        chores.append(partial(expose_backup_metrics, layout))
    if settings.has_docker_engine and not (socket or kubeconfig):
        chores.append(partial(_serve_docker_api, layout, agent))
    return serve([lambda: configs], {"apiserver": endpoint}, log_format=log_format, level=level, chores=chores)


async def _serve_docker_api(layout: Layout, node: NodeConfig, components: Mapping[str, Any]) -> None:
    """Serve Docker's Engine API until the runtime stops. The engine acts as the cluster's owner, whose socket it is."""
    from sextant._shared.kube.client.endpoint import connect
    from sextant._shared.kube.kinds.docker_inventory import KUBELET_SECTION
    from sextant._systems.containers.docker.server import EngineServer

    def connect_as_owner() -> RestClient:
        kubeconfig = load_file(layout.kubeconfig)
        kubeconfig.current_context = ""  # the owner may have switched it to another cluster
        config = kubeconfig.client_config(cluster="sextant", user="admin")
        return connect(config, user_agent="sextant-docker", is_direct=True)

    context = components["runtime"].context
    if context.findings.problem:  # no container can run, and the runtime has reported why
        return
    server = EngineServer(connect_as_owner, context, node, layout.docker_socket)
    components["node"].kubelet_sections[KUBELET_SECTION] = server.handle_api_server
    context.cleanup.push_async_callback(server.stop)
    await server.start(context.host)


def listener_components(
    layout: Layout, settings: ClusterSettings, kubeconfig: Path | None
) -> Callable[[], Mapping[str, Component]]:
    """Return the function that makes cluster DNS and the published ports."""
    from sextant._cluster.nodes.relays import loopback_relays
    from sextant._cluster.wiring.listeners import node_listeners

    api = load_file(kubeconfig or node_kubeconfig(layout)).client_config()
    settings = _with_clusters_parts(layout, settings, api)
    if os.geteuid() != 0:
        from sextant._cluster.rootless.node import rootless_listeners

        return partial(rootless_listeners, layout, settings, api)
    return lambda: loopback_relays(layout, settings) | {NODE_LISTENERS: node_listeners(layout, settings, api)}


async def expose_backup_metrics(layout: Layout, _components: object) -> None:
    """Add the metrics of the supervisor's backups and systems to this process's, since it has no endpoint."""
    from sextant._cluster.supervision.backup_schedule import backup_metrics
    from sextant._cluster.supervision.disabled_features import disabled_feature_metrics
    from sextant._shared.foundation.instruments import PROCESS

    PROCESS.collectors["backups"] = partial(backup_metrics, layout)
    PROCESS.collectors["features"] = partial(disabled_feature_metrics, layout)


def _with_clusters_parts(layout: Layout, settings: ClusterSettings, api: ClientConfig) -> ClusterSettings:
    if not settings.joined or settings.node_number > 1:
        return settings
    from sextant._cluster.supervision.followed_parts import follow_disabled_parts

    return follow_disabled_parts(layout, settings, api)
