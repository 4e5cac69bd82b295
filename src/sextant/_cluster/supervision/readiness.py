"""Cluster readiness checks, made through the API as a client would."""

import contextlib
import math
import socket
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import replace

from sextant._cluster.bundled.parts import POD_NETWORK
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import FurtherNode, running_nodes, surplus_nodes
from sextant._cluster.settings import LOOPBACK, ClusterSettings, load_settings
from sextant._cluster.systems import CONTROL_PLANE, NODE, chosen
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import KubeconfigError, load_file
from sextant._shared.kube.client.resources import LEASES, NODES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError

POLL_SECONDS, LONGEST_POLL_SECONDS = 0.05, 3.0
HINT_POLL_SECONDS, HINTS_PER_CHECK = 0.025, 100
RENEWAL_SECONDS = 10.0
UNWELL = ("MemoryPressure", "DiskPressure", "PIDPressure", "PodsStuck")
"""The node conditions under which pods cannot start."""
LEASE_NAMESPACE = "kube-node-lease"


class NotReadyError(SextantError):
    """The cluster is not ready; the message says why."""


class BrokenServerError(NotReadyError):
    """A probably permanent failure: the server drops connections, or the node cannot run containers."""


class NeverReadyError(NotReadyError):
    """The cluster will not become ready, so waiting should stop."""


class ServiceNetworkError(NotReadyError):
    """The node runs, but its pods cannot reach Services. The message names the cause and the remedy."""


class NoPodNetworkError(NotReadyError):
    """The node runs without the bundled pod network, and waits for the user to install another."""


async def check_api(layout: Layout) -> None:
    """Check the API server's ``/readyz`` once.

    Raises:
        NotReadyError: it is unreachable or not ready.

    """
    settings = load_settings(layout)
    # not through the API balancer, which would answer for another machine's server
    client = _client(layout, settings.server_url if settings and settings.is_shared else "")
    try:
        await client.request("GET", "/readyz", timeout_seconds=5.0)
    except StatusError as error:
        raise NotReadyError(f"the API server is not ready: {error}") from error
    except (TransportError, TimeoutError, OSError) as error:
        is_broken = isinstance(error.__cause__, ssl.SSLError | ConnectionResetError)
        kind = BrokenServerError if is_broken else NotReadyError
        hint = f"; {layout.logs / 'api-balancer.log'} names the servers tried" if settings and settings.joined else ""
        raise kind(f"the API server does not answer: {str(error) or 'timed out'}{hint}") from error
    finally:
        await client.close()


async def check_node(layout: Layout, name: str, since: float = 0.0) -> None:
    """Check that the node is Ready and has renewed its Lease after ``since`` (Unix time), and raise otherwise."""
    client = _client(layout)
    try:
        node = await client.get(NODES, name)
        lease = await client.get(LEASES, name, LEASE_NAMESPACE)
    except StatusError as error:
        raise NotReadyError(f"node {name} has not registered: {error}") from error
    except (TransportError, TimeoutError, OSError) as error:
        raise NotReadyError(f"the API server does not answer: {error}") from error
    finally:
        await client.close()
    since = min(since, SystemClock().now() - RENEWAL_SECONDS) if since > SystemClock().now() else since  # set back
    if parse_rfc3339((lease.get("spec") or {}).get("renewTime") or "1970-01-01T00:00:00Z") < since:
        raise NotReadyError(f"node {name} has not reported since it was started")
    conditions = {condition["type"]: condition for condition in (node.get("status") or {}).get("conditions") or ()}
    ready = conditions.get("Ready")
    if ready is None or ready["status"] != "True":
        reason = ready.get("message", "") if ready else "it has not reported yet"
        disabled = (load_settings(layout) or ClusterSettings()).disabled
        if POD_NETWORK in disabled and reason.startswith("NetworkPluginNotReady"):
            raise NoPodNetworkError(f"node {name} waits for a CNI plug-in, since {POD_NETWORK} is disabled: {reason}")
        is_lasting = "a test container did not run" in reason  # the runtime tries that once, when it starts
        raise (BrokenServerError if is_lasting else NotReadyError)(f"node {name} is not ready: {reason}")


async def check_node_started(layout: Layout, name: str, since: float) -> None:
    """Like ``check_node``, but a node may wait for a CNI plug-in: that is installed into the running cluster."""
    with contextlib.suppress(NoPodNetworkError):
        await check_node(layout, name, since)


async def check_further_node(layout: Layout, node: FurtherNode, since: float = 0.0) -> None:
    """Like ``check_node_started``, and check that the API server reaches the node, by the link and the tunnel."""
    await check_node_started(layout, node.name, since)
    client = _client(layout)
    try:
        await client.request("GET", f"/api/v1/nodes/{node.name}/proxy/healthz", timeout_seconds=5.0)
    except (StatusError, TransportError, TimeoutError, OSError) as error:
        raise NotReadyError(f"the API server does not reach node {node.name}: {str(error) or 'timed out'}") from error
    finally:
        await client.close()


async def check_pods_can_start(layout: Layout, name: str) -> None:
    """Check that the node has no pressure condition and that no pod is stuck. ``sextant up`` does not wait for this."""
    for condition in await _conditions(layout, name):
        if condition["type"] in UNWELL and condition["status"] == "True":
            raise NotReadyError(f"node {name} has {condition['type']}: {condition.get('message', '')}")


async def check_service_network(layout: Layout, name: str) -> str:
    """Check the result of the node's self-test. Return "" if it passed, and why it did not run otherwise.

    Raises:
        ServiceNetworkError: pods cannot reach Services.

    """
    for condition in await _conditions(layout, name):
        if condition["type"] != "ServiceNetworkReady":
            continue
        if condition["status"] == "False":
            raise ServiceNetworkError(f"Services do not work on node {name}: {condition.get('message', '')}")
        return str(condition["message"]) if condition.get("reason") == "ServiceNetworkUntested" else ""
    raise NotReadyError(f"node {name} has not tested its Services yet")


async def _conditions(layout: Layout, name: str) -> list[JSONObject]:
    client = _client(layout)
    try:
        return list(((await client.get(NODES, name)).get("status") or {}).get("conditions") or ())
    except (StatusError, TransportError, TimeoutError, OSError) as error:
        raise NotReadyError(f"node {name} cannot be read: {error}") from error
    finally:
        await client.close()


async def check_cluster(layout: Layout, settings: ClusterSettings, since: float = 0.0) -> None:
    """Raise unless the API server and the local nodes, if any, are ready.

    Each node must have renewed its Lease after the Unix time ``since``.
    """
    names = [system.name for system in chosen(settings)]
    if CONTROL_PLANE in names:
        await check_api(layout)
        for node in surplus_nodes(layout, settings):
            raise NotReadyError(f"node {node.name} is being deleted")
    if NODE in names:
        await check_node(layout, settings.effective_node_name, since)
    for node in running_nodes(layout, settings):
        await check_further_node(layout, node, since)


async def wait_until(
    check: Callable[[], Awaitable[None]],
    seconds: float = math.inf,
    on_wait: Callable[[str], None] | None = None,
    *,
    may_pass: Callable[[], bool] = lambda: True,
) -> None:
    """Retry ``check`` until it passes, calling ``on_wait`` with each failure's reason.

    ``may_pass`` is a cheap hint. While it is false, checks are rare; when it turns true, one follows at once.

    Raises:
        NotReadyError: it still fails after ``seconds``.

    """
    clock = SystemClock()
    began = clock.monotonic()
    deadline = began + seconds
    while True:
        try:
            await check()
        except NeverReadyError:
            raise
        except (NotReadyError, KubeconfigError, OSError) as error:
            if clock.monotonic() >= deadline:
                raise NotReadyError(f"after {seconds:.0f} s: {error}") from error
            if on_wait is not None:
                on_wait(str(error))
            if not may_pass():
                if await _turns_true(may_pass, clock):
                    began = clock.monotonic()
                continue
            # Each look costs TLS handshakes: on a slow machine they would take the processor from what is starting.
            await clock.sleep(min(max(POLL_SECONDS, (clock.monotonic() - began) / 8), LONGEST_POLL_SECONDS))
        else:
            return


async def _turns_true(hint: Callable[[], bool], clock: SystemClock) -> bool:
    for _ in range(HINTS_PER_CHECK):
        await clock.sleep(HINT_POLL_SECONDS)
        if hint():
            return True
    return False


def is_listening(port: int) -> bool:
    """Whether a loopback port takes connections."""
    try:
        socket.create_connection((LOOPBACK, port), HINT_POLL_SECONDS).close()
    except OSError:
        return False
    return True


def _client(layout: Layout, server: str = "") -> RestClient:
    try:
        config = load_file(layout.kubeconfig).client_config()
        return connect(replace(config, server=server or config.server), user_agent="sextant-cli")
    except FileNotFoundError as error:
        raise NotReadyError(f"the control plane has not written {layout.kubeconfig} yet") from error
