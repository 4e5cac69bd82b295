"""The endpoints of a test cluster's ``kubernetes`` Service.

Endpoints may not name a loopback address, so the API server gets a simulated one, which is never dialed.
"""

from ipaddress import ip_network

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.response_status import is_already_exists
from sextant._systems.kubernetes.apiserver.bootstrap import SERVICE_NAME, api_endpoint_slice, api_endpoints
from sextant._systems.kubernetes.apiserver.server import ApiServer

_ADDRESSES = {4: "10.127.255.254", 6: "fd00:10:127::fffe"}
_TARGET_PORT = 6443


async def publish_api_endpoints(server: ApiServer) -> None:
    """Create the Endpoints and the EndpointSlice, unless they exist."""
    address = _ADDRESSES[server.config.service_ranges.cluster_ips.version]
    server.dialer.networks.append(ip_network(address))
    for group, plural, obj in (
        ("", "endpoints", api_endpoints({_TARGET_PORT: [address]})),
        ("discovery.k8s.io", "endpointslices", api_endpoint_slice(SERVICE_NAME, [address], _TARGET_PORT)),
    ):
        try:
            if registered := server.registry.any_version(group, plural):
                await registered.store.create(obj, namespace="default")
        except StatusError as error:
            if not is_already_exists(error):
                raise
