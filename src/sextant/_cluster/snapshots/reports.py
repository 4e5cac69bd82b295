"""Waiting until no pod's status is left over from a snapshot, so that "ready" can be believed after a restore."""

from sextant._cluster.capture.pods import container_states
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import running_node_names
from sextant._cluster.serve import run_loop
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision.readiness import NotReadyError, wait_until
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import PODS
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.containers.runtime.pods.state import RUNNING

REPORT_SECONDS = 120.0


def wait_for_reports(layout: Layout, settings: ClusterSettings) -> None:
    """Return once every container of this machine that the API calls ready is running. Raises ``NotReadyError``."""

    async def wait() -> int:
        await wait_until(lambda: _check(layout, running_node_names(layout, settings)), REPORT_SECONDS)
        return 0

    if settings.node:
        run_loop(wait())


async def _check(layout: Layout, nodes: list[str]) -> None:
    client = connect(load_file(layout.kubeconfig).client_config(), user_agent="sextant-cli")
    try:
        listed = await client.list(PODS)
    except (StatusError, TransportError, TimeoutError) as error:
        raise NotReadyError(f"pods cannot be listed: {error}") from error
    finally:
        await client.close()
    states = container_states(layout)
    for pod in (pod for pod in listed["items"] if pod["spec"].get("nodeName") in nodes):
        for container in (pod.get("status") or {}).get("containerStatuses") or ():
            if container.get("ready") and states.get(container.get("containerID", "").rpartition("/")[2]) != RUNNING:
                name = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
                raise NotReadyError(f"the node has not reported on pod {name} since the restore")
