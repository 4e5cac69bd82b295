"""Finds the API servers, through which the registries of the other control planes are read."""

from urllib.parse import urlsplit

from sextant._shared.images.remote.cluster_route import ALL_PORTS
from sextant._shared.images.remote.control_planes import ControlPlanes
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file
from sextant._shared.kube.client.resources import ENDPOINTS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.urls import join_host_port


async def control_planes(client: RestClient, config: ClientConfig) -> ControlPlanes:
    if config.source is not None:  # the certificate may have been renewed
        file, cluster, user = config.source
        config = load_file(file).client_config(cluster=cluster, user=user)
    own = urlsplit(config.server)
    addresses = [own.netloc]
    with suppress_status(403, 404):  # a role written by hand
        for subset in (await client.get(ENDPOINTS, "kubernetes", "default")).get("subsets") or ():
            port = subset["ports"][0]["port"]
            addresses += [join_host_port(address["ip"], port) for address in subset.get("addresses") or ()]
    tls = ClientTLS(
        ca_data=config.ca_data, cert_data=config.cert_data, key_data=config.key_data, server_name=own.hostname
    )
    return ControlPlanes(list(dict.fromkeys(addresses)), tls, own_ports=ALL_PORTS)
