"""Reading and writing kubeconfig files."""

from sextant._shared.kube.client.kubeconfig import (
    FILE_KEYS,
    SERVICE_ACCOUNT_DIR,
    ClientConfig,
    Kubeconfig,
    KubeconfigError,
    default_paths,
    in_cluster,
    load,
    load_client_config,
    load_file,
    merge_into,
    single_user,
    write,
)

__all__ = [
    "FILE_KEYS",
    "SERVICE_ACCOUNT_DIR",
    "ClientConfig",
    "Kubeconfig",
    "KubeconfigError",
    "default_paths",
    "in_cluster",
    "load",
    "load_client_config",
    "load_file",
    "merge_into",
    "single_user",
    "write",
]
