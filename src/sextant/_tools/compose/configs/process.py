"""A service's process: its variables, health check, restart policy, limits and log."""

import os
import re
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.model import logs, resources, restarts
from sextant._systems.containers.docker.model.signals import parse_signal
from sextant._tools.compose.configs.draft import Draft
from sextant._tools.project.containers.demands import is_hint
from sextant._tools.project.containers.model import restart_policy

_CHECKED_LIMITS = (
    *("BlkioDeviceReadBps", "BlkioDeviceReadIOps", "BlkioDeviceWriteBps", "BlkioDeviceWriteIOps"),
    *("CpuPeriod", "CpuQuota", "CpuShares", "CpusetCpus", "MemoryReservation", "MemorySwappiness", "MemorySwap"),
)
"""Fields of ``HostConfig`` that are refused if they do not fit the machine, or the limits before them."""


def plan_process(draft: Draft) -> None:
    config = draft.config
    config.update(AttachStdout=True, AttachStderr=True)
    if "Env" in config:
        config["Env"] = _variables(config["Env"])
    if "StopTimeout" in config:
        config["StopTimeout"] = max(0, int(config["StopTimeout"]))
    check = config.get("Healthcheck", {})
    if "StartInterval" in check and "StartPeriod" not in check:
        draft.fail("healthcheck.start_interval requires healthcheck.start_period to be set")
    if problem := refusal_of(parse_signal, config.get("StopSignal", "TERM")):
        draft.refuse("stop_signal", config.pop("StopSignal"), problem)
    _plan_restarts(draft)
    _plan_limits(draft)
    _plan_log(draft)
    _note_lacking_keys(draft)


def _variables(values: JSONMapping) -> list[str]:
    return [name if value is None else f"{name}={value}" for name, value in sorted(values.items()) if name]


def _note_lacking_keys(draft: Draft) -> None:
    for key, value, reason in draft.model.lacking_keys():
        if not value or key.startswith("build."):  # a build has its own checks
            continue
        if is_hint(draft.model.table, key):
            draft.ignore(key, value, reason)
        else:
            draft.refuse(key, value, reason)


def refusal_of(validate: Callable[[Any], object], value: object) -> str:
    """Return why one of the engine's checks would refuse a value, or ""."""
    try:
        validate(value)
    except DockerError as error:
        return str(error)
    return ""


def _plan_restarts(draft: Draft) -> None:
    policy = restart_policy(draft.plan.key, draft.model)
    if refusal_of(restarts.validate, policy):
        reason = "it limits only the condition on-failure"
        draft.refuse("deploy.restart_policy.max_attempts", policy.pop("MaximumRetryCount"), reason)
    draft.host_config["RestartPolicy"] = policy


def _plan_limits(draft: Draft) -> None:
    host_config = draft.host_config
    cpu_count = os.cpu_count() or 1
    if "NanoCpus" in host_config:  # the engine refuses more, which would limit nothing either
        host_config["NanoCpus"] = min(host_config["NanoCpus"], cpu_count * 10**9)
    wanted = {field: draft.take(f"HostConfig.{field}") for field in _CHECKED_LIMITS}
    for field, value in wanted.items():
        if not value:
            continue
        if problem := _problem_of_limit(host_config, field, value, cpu_count):
            for key in draft.model.keys_of(f"HostConfig.{field}"):
                draft.refuse(key, value, problem)
        else:
            host_config[field] = value


def _problem_of_limit(host_config: JSONMapping, field: str, value: Any, cpu_count: int) -> str:
    """Return why a limit cannot be added to ``host_config``, or ""."""
    if field in resources.THROTTLES and not all(Path(limit["Path"]).is_block_device() for limit in value):
        return "this machine lacks the device"
    if field == "CpusetCpus" and any(int(cpu) >= cpu_count for cpu in re.findall("[0-9]{1,9}", value)):
        return f"this machine has {cpu_count} CPUs"
    return refusal_of(resources.validate, defaultdict(int, {**host_config, field: value}))


def _plan_log(draft: Draft) -> None:
    wanted = draft.take("HostConfig.LogConfig")
    if not wanted:
        return
    driver = wanted.get("Type", "")
    options = {}
    if refusal_of(logs.validate, {"LogConfig": {"Type": driver, "Config": {}}}):
        draft.refuse("logging.driver", driver, "logs are kept only on this machine")
        return
    for name, value in wanted.get("Config", {}).items():
        if problem := refusal_of(logs.validate, {"LogConfig": {"Type": driver, "Config": {name: value}}}):
            draft.ignore("logging.options", name, problem)
        else:
            options[name] = value
    draft.host_config["LogConfig"] = {"Type": driver, "Config": options}
