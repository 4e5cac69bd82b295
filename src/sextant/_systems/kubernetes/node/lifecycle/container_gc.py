"""Removes a pod's dead containers with their logs. Upstream counterpart: kubelet's ``kuberuntime_gc``."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.docker_annotations import KEEP_FILES, listed_names
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.logs.history import MAX_RUNS, trim_history
from sextant._systems.kubernetes.node.logs.reader import log_files
from sextant._systems.kubernetes.node.pod.spec import log_directory
from sextant._systems.kubernetes.node.runtime_status import Container


async def remove_runs(services: PodServices, pod: JSONObject, runs: list[Container], kept_logs: int = MAX_RUNS) -> None:
    """Remove ended runs. A container that keeps its files also keeps the logs of up to ``kept_logs`` runs."""
    for run in runs:
        await services.cri.remove_container(run.id)
        await services.run_blocking(_remove_logs, services, pod, run, kept_logs)


def _remove_logs(services: PodServices, pod: JSONObject, run: Container, kept_logs: int) -> None:
    directory = log_directory(pod, services.log_root) / run.name
    own = services.volumes.pod_dir(meta.uid(pod)) / "containers" / run.name  # termination message, hook marker
    paths = list(own.glob(f"{run.attempt}.*"))
    if run.name in listed_names(pod, KEEP_FILES):
        trim_history(directory, run.attempt + 1, kept_logs)
    else:
        paths += log_files(directory, run.attempt)
    for path in paths:
        path.unlink(missing_ok=True)
