"""A service's process: the keys of the tables, its health check, restart policy, limits and log."""

import os
import re
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

from sextant._compose.configs import keys
from sextant._compose.configs.draft import Draft
from sextant._docker.errors import DockerError
from sextant._docker.model import logs, resources, restarts
from sextant._docker.model.signals import parse_signal
from sextant._project.containers.protections import restart_policy

_ARCHITECTURES = {"x86_64": "amd64|x86_64", "aarch64": "arm64|aarch64"}
_DEFAULTS = {
    "deploy.mode": "replicated(-job)?",
    "isolation": "default",
    "platform": f"linux(/({_ARCHITECTURES.get(os.uname().machine, os.uname().machine)})(/.*)?)?",
    "runtime": r"runc|io\.containerd\.runc\.v2",
}
"""The values of ignored keys that hold anyway."""


def plan_process(draft: Draft) -> None:
    entry = draft.plan.entry
    draft.config.update(keys.translate(entry, keys.CONFIG), AttachStdout=True, AttachStderr=True)
    draft.host_config.update(keys.translate(entry, keys.HOST_CONFIG))
    if check := keys.translate(entry, keys.HEALTHCHECK):
        if "StartInterval" in check and "StartPeriod" not in check:
            draft.fail("healthcheck.start_interval requires healthcheck.start_period to be set")
        draft.config["Healthcheck"] = check
    if problem := refusal_of(parse_signal, draft.get("stop_signal", "TERM")):
        draft.drop("stop_signal", draft.config.pop("StopSignal"), problem)
    _plan_restarts(draft)
    _plan_limits(draft)
    _plan_log(draft)
    for key, reason in keys.IGNORED.items():
        value = None if key.startswith("build.") else draft.get(key)  # a build warns of its own
        if value and not (key in _DEFAULTS and re.fullmatch(_DEFAULTS[key], value)):
            draft.drop(key, value, reason)


def refusal_of(validate: Callable[[Any], object], value: object) -> str:
    """Return why one of the engine's checks would refuse a value, or ""."""
    try:
        validate(value)
    except DockerError as error:
        return str(error)
    return ""


def _plan_restarts(draft: Draft) -> None:
    policy = restart_policy(draft.plan.key, draft.plan.entry)
    if refusal_of(restarts.validate, policy):
        reason = "it limits only the condition on-failure"
        draft.drop("deploy.restart_policy.max_attempts", policy.pop("MaximumRetryCount"), reason)
    draft.host_config["RestartPolicy"] = policy


def _plan_limits(draft: Draft) -> None:
    host_config, cpu_count = draft.host_config, os.cpu_count() or 1
    if "NanoCpus" in host_config:  # the engine refuses more, which would limit nothing either
        host_config["NanoCpus"] = min(host_config["NanoCpus"], cpu_count * 10**9)
    for key, (field, convert) in keys.TUNING.items():
        if not draft.get(key):
            continue
        value = convert(draft.get(key))
        if field in resources.THROTTLES and not all(Path(limit["Path"]).is_block_device() for limit in value):
            draft.drop(key, value, "this machine lacks the device")
        elif key == "cpuset" and any(int(cpu) >= cpu_count for cpu in re.findall("[0-9]{1,9}", value)):
            draft.drop(key, value, f"this machine has {cpu_count} CPUs")
        elif problem := refusal_of(resources.validate, defaultdict(int, host_config | {field: value})):
            draft.drop(key, value, problem)
        else:
            host_config[field] = value


def _plan_log(draft: Draft) -> None:
    if not draft.get("logging"):
        return
    driver, options = draft.get("logging.driver", ""), {}
    if refusal_of(logs.validate, {"LogConfig": {"Type": driver, "Config": {}}}):
        draft.drop("logging.driver", driver, "the log is kept on this machine")
        return
    for name, value in draft.get("logging.options", {}).items():
        if problem := refusal_of(logs.validate, {"LogConfig": {"Type": driver, "Config": {name: value}}}):
            draft.drop("logging.options", name, problem)
        else:
            options[name] = value
    draft.host_config["LogConfig"] = {"Type": driver, "Config": options}
