"""Finding the cluster of a user's program. Upstream counterpart: controller-runtime's ``config.GetConfig``."""

import os
from pathlib import Path

from sextant._shared.kube.client import endpoint
from sextant._shared.kube.client.kubeconfig import (
    SERVICE_ACCOUNT_DIR,
    ClientConfig,
    KubeconfigError,
    default_paths,
    in_cluster,
    load,
    load_file,
)
from sextant._shared.kube.client.rest import RestClient


def connect(kubeconfig: str | Path | None = None, *, context: str = "", user_agent: str = "sextant") -> RestClient:
    """Return a client for ``kubeconfig``, else for ``$KUBECONFIG``, ``~/.kube/config`` or the pod's service account.

    ``async with`` closes it. As with kubectl, a kubeconfig's exec plug-in is run, so the file must be trusted.

    Raises:
        KubeconfigError: there is no usable configuration. One that was named is never replaced by another.

    """
    try:
        config = _find_config(kubeconfig, context)
    except OSError as error:
        raise KubeconfigError(f'error loading config file "{error.filename}": {error.strerror}') from error
    return endpoint.connect(config, user_agent=user_agent)


def _find_config(kubeconfig: str | Path | None, context: str) -> ClientConfig:
    if kubeconfig is not None:
        return load_file(Path(kubeconfig).expanduser()).client_config(context, allow_exec=True)
    merged = load()
    if merged.clusters:
        return merged.client_config(context, allow_exec=True)
    problem = f"no cluster is configured in {', '.join(map(str, default_paths()))}"
    if context or os.environ.get("KUBECONFIG"):
        raise KubeconfigError(problem)
    try:
        return in_cluster(folder=SERVICE_ACCOUNT_DIR)
    except KubeconfigError as error:
        advice = "for the cluster of 'sextant up', run: export KUBECONFIG=$(sextant kubeconfig)"
        raise KubeconfigError(f"{problem}, and there is no pod's service account; {advice}") from error
