"""Stands in for the files of a pod's service account, which charts name in their monitors of the cluster's systems.

The server is no pod. It presents its client certificate in place of the token, so a target gets nothing to reuse.
Unlike a token, the certificate would go along with a redirect, by which a tenant's pod could choose what the server
requests from a kubelet. So none is followed.
"""

from typing import Final

from msgspec.structs import replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._systems.prometheus.monitors.credentials import AssetStore, http_config
from sextant._systems.prometheus.monitors.specs import Endpoint, RejectedError

_TOKEN_FILE: Final = "/var/run/secrets/kubernetes.io/serviceaccount/token"  # noqa: S105 - a path
_CA_FILE: Final = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"


def names_service_account(endpoint: Endpoint) -> bool:
    tls = endpoint.tls_config
    return endpoint.bearer_token_file == _TOKEN_FILE or (tls is not None and tls.ca_file == _CA_FILE)


async def http_config_as(identity: ClientConfig | None, endpoint: Endpoint, assets: AssetStore) -> JSONObject:
    """Return an endpoint's ``http_config``, with the server's ``identity`` in place of the service account's files.

    Raises:
        RejectedError: the monitor may not use the server's identity, or is rejected by ``http_config``.

    """
    assets.was_used = True  # certificates are renewed, and a namespace can become a tenant's or cease to be one
    if identity is None or not (identity.cert_data and identity.key_data and identity.ca_data):
        raise RejectedError(
            "the service account's files are allowed only under 'sextant up', in a namespace that does not enforce "
            "Pod Security; use a Secret"
        )
    own: JSONObject = {}
    if endpoint.bearer_token_file == _TOKEN_FILE:
        endpoint = replace(endpoint, bearer_token_file="", follow_redirects=False)
        own |= {"cert": identity.cert_data.decode(), "key": identity.key_data.decode()}
    if endpoint.tls_config is not None and endpoint.tls_config.ca_file == _CA_FILE:
        endpoint = replace(endpoint, tls_config=replace(endpoint.tls_config, ca_file=""))
        own["ca"] = identity.ca_data.decode()
    config = await http_config(endpoint, assets)
    given = {key: value for key, value in (config["tls_config"] or {}).items() if value is not None}
    return config | {"tls_config": own | given}
