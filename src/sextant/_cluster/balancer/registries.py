"""The API servers through which a machine reads the control planes' registries."""

from collections.abc import Collection
from pathlib import Path
from urllib.parse import urlsplit

from sextant._cluster.balancer.component import load_servers
from sextant._cluster.layout import Layout
from sextant._shared.images.remote.control_planes import ControlPlanes
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.wire.tls import ClientTLS


def control_planes_of(layout: Layout, kubeconfig: Path, own_ports: Collection[int]) -> ControlPlanes:
    """Return the kubeconfig's server and all that the balancer has learned, with the kubeconfig's identity.

    As behind the balancer, each server's certificate is verified for the host that the kubeconfig names.
    """
    api = load_file(kubeconfig).client_config()
    own = urlsplit(api.server)
    tls = ClientTLS(ca_data=api.ca_data, cert_data=api.cert_data, key_data=api.key_data, server_name=own.hostname)
    addresses = list(dict.fromkeys([own.netloc, *load_servers(str(layout.api_servers_file)).listed]))
    return ControlPlanes(addresses, tls, own_ports=own_ports)
