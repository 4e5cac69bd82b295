"""A container's ``Healthcheck``: the status that its results lead to, and the probes by which a node runs it."""

import math
from dataclasses import dataclass
from typing import Self

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.model.pod import literal

_DEFAULT_SECONDS = {"Interval": 30, "Timeout": 30, "StartPeriod": 0, "StartInterval": 5}
_DEFAULT_RETRIES = 3
_MIN_NANOSECONDS = 1_000_000
_KEPT_RESULTS = 5
_NEVER = (1 << 31) - 1
_MAX_START_SECONDS = 10**8


@dataclass(frozen=True, slots=True)
class Check:
    """A health check with its defaults. In the methods, ``age_seconds`` is the time since the container's start."""

    argv: list[str]
    interval_seconds: float
    timeout_seconds: float
    start_period_seconds: float
    start_interval_seconds: float
    retries: int

    @classmethod
    def of(cls, config: JSONMapping) -> Self | None:
        """Return the check in a container's ``Config``, if it has one."""
        healthcheck = config.get("Healthcheck") or {}
        kind, *words = healthcheck.get("Test") or ["NONE"]
        if kind not in ("CMD", "CMD-SHELL") or not words:
            return None
        shell = config.get("Shell") or ("/bin/sh", "-c")
        return cls(
            argv=words if kind == "CMD" else [*shell, *words],
            interval_seconds=_seconds(healthcheck, "Interval"),
            timeout_seconds=_seconds(healthcheck, "Timeout"),
            start_period_seconds=_seconds(healthcheck, "StartPeriod"),
            start_interval_seconds=_seconds(healthcheck, "StartInterval"),
            retries=healthcheck.get("Retries") or _DEFAULT_RETRIES,
        )

    def delay(self, status: str, age_seconds: float) -> float:
        """Return the seconds until the next probe."""
        if self._is_starting(status, age_seconds):
            return min(self.start_interval_seconds, self.interval_seconds)
        return self.interval_seconds

    def record(self, health: JSONMapping, result: JSONObject, age_seconds: float) -> JSONObject:
        """Return ``State.Health`` after a probe that began at ``age_seconds``."""
        status, streak = health["Status"], health["FailingStreak"]
        if result["ExitCode"] == 0:
            status, streak = "healthy", 0
        elif not self._is_starting(status, age_seconds):
            streak += 1
            status = "unhealthy" if streak >= self.retries else status
        return {"Status": status, "FailingStreak": streak, "Log": [*health["Log"], result][-_KEPT_RESULTS:]}

    def _is_starting(self, status: str, age_seconds: float) -> bool:
        return status == "starting" and age_seconds < self.start_period_seconds

    def probes(self, *, decides_readiness: bool) -> JSONObject:
        """Return the probes of a pod's container. As in Docker, none of them restarts it."""
        probe = {"exec": {"command": list(map(literal, self.argv))}, "timeoutSeconds": _whole(self.timeout_seconds)}
        interval = _whole(self.interval_seconds)
        if not decides_readiness:
            delay = max(interval, _whole(self.start_period_seconds))
            timing = {"initialDelaySeconds": delay, "periodSeconds": interval, "failureThreshold": _NEVER}
            return {"livenessProbe": probe | timing}
        pace = min(interval, _whole(self.start_interval_seconds))
        return {
            "startupProbe": probe | {"initialDelaySeconds": pace, "periodSeconds": pace, "failureThreshold": _NEVER},
            "readinessProbe": probe | {"periodSeconds": interval, "failureThreshold": min(self.retries, _NEVER)},
        }

    @property
    def unhealthy_after_seconds(self) -> int:
        """The age at which a container whose ``probes`` have never passed is unhealthy."""
        age = _whole(self.start_period_seconds) + self.retries * _whole(self.interval_seconds)
        return min(age, _MAX_START_SECONDS)


def starting(previous: JSONMapping | None) -> JSONObject:
    """Return ``State.Health`` at the start of a run. The results of earlier runs stay."""
    return {"Status": "starting", "FailingStreak": 0, "Log": previous["Log"] if previous else []}


def inherit(healthcheck: JSONMapping, image_config: JSONMapping) -> JSONObject:
    """Return ``healthcheck`` with the image's values for those that it leaves out."""
    return dict(image_config.get("Healthcheck") or {}) | {key: value for key, value in healthcheck.items() if value}


def validate(healthcheck: JSONMapping) -> None:
    for key in _DEFAULT_SECONDS:
        if healthcheck.get(key) and healthcheck[key] < _MIN_NANOSECONDS:
            raise InvalidParameterError(f"{key} in Healthcheck cannot be less than 1ms")
    if healthcheck.get("Retries", 0) < 0:
        raise InvalidParameterError("Retries in Healthcheck cannot be negative")


def _seconds(healthcheck: JSONMapping, key: str) -> float:
    nanoseconds: int = healthcheck.get(key) or 0
    return nanoseconds / 10**9 if nanoseconds > 0 else _DEFAULT_SECONDS[key]


def _whole(seconds: float) -> int:
    return min(math.ceil(seconds), _NEVER)
