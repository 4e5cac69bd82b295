"""The connection of a system to an API server in another process."""

from pathlib import Path

from sextant.client.endpoint import RemoteEndpoint
from sextant.client.kubeconfig import KubeconfigError, load_file
from sextant.foundation._reporting import CommandError


def remote_endpoint(path: Path) -> RemoteEndpoint:
    """Return the connection settings for the API server in a kubeconfig file."""
    try:
        return RemoteEndpoint(load_file(path).client_config())
    except (KubeconfigError, OSError) as error:
        raise CommandError(f"kubeconfig {path}: {error}") from error
