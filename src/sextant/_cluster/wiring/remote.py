"""The connection of a system to an API server in another process."""

from pathlib import Path

from sextant._shared.foundation.reporting import CommandError
from sextant._shared.kube.client.endpoint import RemoteEndpoint
from sextant._shared.kube.client.kubeconfig import KubeconfigError, load_file


def remote_endpoint(path: Path) -> RemoteEndpoint:
    """Return the connection settings for the API server in a kubeconfig file."""
    try:
        return RemoteEndpoint(load_file(path).client_config())
    except (KubeconfigError, OSError) as error:
        raise CommandError(f"kubeconfig {path}: {error}") from error
