"""The control plane's own configuration."""

from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct

from sextant._shared.foundation.path_access import KubeconfigPath, OutputDirectory, PathAccess, ReadPath


class MeshConfig(Struct, frozen=True):
    """Settings of the control plane. Addresses are ``HOST:PORT``, and an empty one disables that server."""

    kubeconfig: Annotated[
        KubeconfigPath[Path | None],
        Meta(description="The kubeconfig; by default $KUBECONFIG, ~/.kube/config or the in-cluster configuration."),
    ] = None
    config_dir: Annotated[
        ReadPath[Path | None], Meta(description="A directory of manifests. Without --kubeconfig no cluster is used.")
    ] = None
    mesh_config: Annotated[ReadPath[Path | None], Meta(description="A file with Istio's MeshConfig.")] = None
    directory: Annotated[
        OutputDirectory[Path | None],
        Meta(description="Keep the certificate authority here instead of in a Secret; the Secret cacerts comes first."),
    ] = None
    namespace: Annotated[str, Meta(description="The control plane's namespace.")] = "istio-system"
    domain: Annotated[str, Meta(description="The cluster's DNS suffix.")] = "cluster.local"
    grpc_address: Annotated[
        str | None, Meta(description="The address for plain-text xDS; 127.0.0.1:15010, but none with --bridge-address.")
    ] = None
    secure_grpc_address: Annotated[str, Meta(description="The address for xDS and the CA over TLS.")] = (
        "127.0.0.1:15012"
    )
    monitoring_address: Annotated[str, Meta(description="The address for the status page, /debug and /metrics.")] = (
        "127.0.0.1:15014"
    )
    https_address: Annotated[str, Meta(description="The address for the admission webhooks.")] = "127.0.0.1:15017"
    http_address: Annotated[str, Meta(description="A second address for /ready and /debug.")] = ""
    discovery_address: Annotated[
        str, Meta(description="Where pods reach the TLS port; by default --bridge-address, else the Service istiod.")
    ] = ""
    webhook_url: Annotated[
        str, Meta(description="Register the webhooks, which the API server reaches at this URL.")
    ] = ""
    proxy_image: Annotated[str, Meta(description="The image of injected proxies.")] = ""
    bridge_address: Annotated[
        str, Meta(description="Serve a cluster on this machine, whose pods reach it at this IP address.")
    ] = ""
    certificate_seconds: Annotated[
        float, Meta(ge=1, description="The lifetime of workload certificates whose request names none.")
    ] = 86400.0
    patch: Annotated[
        tuple[str, ...],
        PathAccess.PYTHON_CLASS,
        Meta(description="A Python patch: a registered name, or FILE.py:CLASS."),
    ] = ()
    tls_cert_file: Annotated[
        ReadPath[Path | None], Meta(description="A certificate for the TLS ports, instead of one from the mesh CA.")
    ] = None
    tls_key_file: Annotated[ReadPath[Path | None], Meta(description="That certificate's key.")] = None
    ca_cert_file: Annotated[ReadPath[Path | None], Meta(description="That certificate's root CAs.")] = None
    leader_elect: Annotated[
        bool, Meta(description="Reconcile the cluster's objects only while holding the Lease kube-system/sextant-mesh.")
    ] = False
    existing_crds_only: Annotated[
        bool, Meta(description="Install no CRDs: read only the kinds that the cluster serves, now or later.")
    ] = False
