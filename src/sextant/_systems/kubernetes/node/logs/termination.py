"""Container termination messages: the message file, or the tail of the log after a failure.

Upstream counterpart: kubelet's ``getTerminationMessage``.
"""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from sextant._shared.cri.api import SHUTTING_DOWN
from sextant._systems.kubernetes.node.logs.reader import LogOptions, log_files, tail_text
from sextant._systems.kubernetes.node.pod.spec import every_container
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, State

MAX_FILE_BYTES = 4096
MAX_POD_BYTES = 12 * 1024
MAX_LOG_BYTES = 2048
MAX_LOG_LINES = 80


class TerminationMessages:
    """The termination messages of one pod's containers, each read once and cached."""

    def __init__(self, pod_dir: Path, logs: Path) -> None:
        self._pod_dir = pod_dir
        self._logs = logs
        self._known: dict[str, str] = {}

    def fill(self, pod: Mapping[str, Any], observed: RuntimePodStatus) -> RuntimePodStatus:
        """Return the runtime status with termination messages added to the exited containers."""
        limit = min(MAX_FILE_BYTES, MAX_POD_BYTES // max(1, sum(1 for _ in every_container(pod))))
        specs = {container["name"]: container for container in every_container(pod)}
        filled = {
            name: tuple(self._with_message(specs.get(name) or {}, run, limit) for run in runs)
            for name, runs in observed.containers.items()
        }
        present = {run.id for runs in filled.values() for run in runs}
        self._known = {run_id: message for run_id, message in self._known.items() if run_id in present}
        return replace(observed, containers=filled)

    def _with_message(self, spec: Mapping[str, Any], run: Container, limit: int) -> Container:
        if run.state is not State.EXITED or run.message not in ("", SHUTTING_DOWN):
            return run
        if run.id not in self._known:
            self._known[run.id] = self._read(spec, run, limit)
        return replace(run, message=": ".join(filter(None, (run.message, self._known[run.id]))))

    def _read(self, spec: Mapping[str, Any], run: Container, limit: int) -> str:
        path = message_file(self._pod_dir, run.name, run.attempt)
        text = _message_in(path, limit)
        is_log_wanted = spec.get("terminationMessagePolicy") == "FallbackToLogsOnError" and run.exit_code != 0
        directory = self._logs / run.name
        if text or not is_log_wanted or not log_files(directory, run.attempt):
            return text
        options = LogOptions(tail_lines=MAX_LOG_LINES)
        return tail_text(directory, run.attempt, options)[-MAX_LOG_BYTES:].decode(errors="replace")


def message_file(pod_dir: Path, container: str, attempt: int) -> Path:
    """Return the host path of a container instance's ``terminationMessagePath``."""
    return pod_dir / "containers" / container / f"{attempt}.termination"


def _message_in(path: Path, limit: int) -> str:
    """As the kubelet does, take the end of the file, and cut that to the container's share ``limit``."""
    try:
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - MAX_FILE_BYTES))
            return file.read(limit).decode(errors="replace")
    except FileNotFoundError:
        return ""
