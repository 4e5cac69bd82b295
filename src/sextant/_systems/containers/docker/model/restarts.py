"""A container's ``RestartPolicy``: when the engine starts it again, and how a workload expresses the same."""

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.containers.docker.errors import InvalidParameterError

NAMES = ("no", "always", "on-failure", "unless-stopped")
_FIRST_DELAY_SECONDS = 0.1
_MAX_DELAY_SECONDS = 60.0
_STABLE_RUN_SECONDS = 10
_FAILED_START_SECONDS = (1.0, 30.0)
_UNLIMITED_JOB_RETRIES = 6


def validate(policy: JSONMapping) -> None:
    name, retries = policy["Name"], policy["MaximumRetryCount"]
    if name not in ("", *NAMES):
        problem = f"unknown policy '{name}'; use one of 'no', 'always', 'on-failure', or 'unless-stopped'"
    elif name == "on-failure" and retries < 0:
        problem = "maximum retry count cannot be negative"
    elif name not in ("", "on-failure") and retries:
        problem = "maximum retry count can only be used with 'on-failure'"
    else:
        return
    raise InvalidParameterError(f"invalid restart policy: {problem}")


def should_restart(policy: JSONMapping, exit_code: int, restart_count: int, *, is_stopped_by_user: bool) -> bool:
    """Whether a container that has ended runs again.

    ``always`` and ``on-failure`` do so even after a stop, which matters when the machine starts. The stop itself must
    therefore not ask.
    """
    name, retries = policy["Name"], policy["MaximumRetryCount"]
    if name == "on-failure":
        return exit_code != 0 and (not retries or restart_count < retries)
    return name == "always" or (name == "unless-stopped" and not is_stopped_by_user)


def next_delay(previous_seconds: float, ran_seconds: float) -> float:
    """Return the seconds until a restart. They double with each short run."""
    if not previous_seconds or ran_seconds >= _STABLE_RUN_SECONDS:
        return _FIRST_DELAY_SECONDS
    return min(2 * previous_seconds, _MAX_DELAY_SECONDS)


def delay_after_failed_start(previous_seconds: float) -> float:
    """Return the seconds until the next attempt at a restart. They double with each failure."""
    least, most = _FAILED_START_SECONDS
    return min(max(2 * previous_seconds, least), most)


def restart_annotation(policy: JSONMapping) -> str:
    """Return the ``RESTART`` annotation that makes a Deployment's pod obey ``policy``, or "" if it needs none."""
    name, retries = policy["Name"], policy["MaximumRetryCount"]
    if name == "on-failure":
        return f"on-failure:{retries}" if retries else "on-failure"
    return "no" if name in ("", "no") else ""


def backoff_limit(policy: JSONMapping) -> int:
    """Return the ``backoffLimit`` of a Job that obeys ``policy``."""
    return 0 if policy["Name"] in ("", "no") else policy["MaximumRetryCount"] or _UNLIMITED_JOB_RETRIES
