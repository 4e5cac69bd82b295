"""Fits a container's settings to this machine."""

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.cri.ulimits import parse_ulimits
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.linux.privileges import can_raise_hard_limits
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.model.pod import ulimit_text
from sextant._systems.containers.docker.model.resources import THROTTLES

_LIMITS_BY_CONTROLLER: dict[str, JSONObject] = {
    "memory": {"Memory": 0, "MemoryReservation": 0},
    "memory (version 1)": {"MemorySwappiness": None, "OomKillDisable": None},
    "cpu": {"NanoCpus": 0, "CpuPeriod": 0, "CpuQuota": 0, "CpuShares": 0},
    "cpuset": {"CpusetCpus": "", "CpusetMems": ""},
    "pids": {"PidsLimit": None},
    "io": dict.fromkeys(THROTTLES),
    "io weight": {"BlkioWeight": 0, "BlkioWeightDevice": None},
}
"""The fields that need a cgroup controller, with their values where it is absent."""
_MEMORY_NODES = Path("/sys/devices/system/node/online")
_CPUSET_ENTRY = re.compile(r"([0-9]{1,4})(?:-([0-9]{1,4}))?")


def fit(host_config: JSONObject, daemon: Daemon) -> list[str]:
    """Complete ``host_config``. As in Docker, a limit that the machine lacks is discarded; return those warnings."""
    clamps = daemon.context.findings.clamps
    validate_cpus(host_config)
    if not host_config["CgroupnsMode"]:
        host_config["CgroupnsMode"] = "private" if clamps.cgroup_version == 2 else "host"
    warnings = []
    controllers = cgroup_controllers(daemon)
    lacking = {}
    for controller, unset in _LIMITS_BY_CONTROLLER.items():
        for key in () if controller in controllers else unset:
            if host_config[key]:
                lacking[key] = controller
            host_config[key] = [] if isinstance(host_config[key], list) else unset[key]
    if lacking and clamps.is_rootless:
        limits = " and ".join(dict.fromkeys(lacking.values()))
        warnings.append(
            f"its {limits} limits are discarded, as this node has no cgroups for them: see 'sextant doctor'"
        )
    else:
        cause = "containers have no {} cgroup controller on this node."
        warnings += [f"{key} discarded: {cause.format(controller)}" for key, controller in lacking.items()]
    if host_config["MemorySwap"] > 0 and not (clamps.has_swap_limit and "memory" in controllers):
        if "Memory" not in lacking:  # else the limit of swap has only followed from that one
            warnings.append("MemorySwap discarded: this node cannot limit swap.")
        host_config["MemorySwap"] = -1
    return [*warnings, *_lowered_ulimits(host_config)]


def _lowered_ulimits(host_config: JSONMapping) -> Iterator[str]:
    """Yield a warning for each ulimit that the container will not get. An invalid one fails its start, as in Docker."""
    for entry in () if can_raise_hard_limits() else host_config["Ulimits"] or ():
        with contextlib.suppress(ValueError):
            [limit] = parse_ulimits(ulimit_text(entry))
            if (capped := limit.capped()) != limit:
                yield f"Ulimit {entry['Name']} lowered to {capped.hard}: this node may not raise its hard limits."


def cgroup_controllers(daemon: Daemon) -> set[str]:
    """Return the controllers that limit this node's containers."""
    version = daemon.context.findings.clamps.cgroup_version
    controllers = set(daemon.context.cgroups.controllers if version else ())
    if "blkio" in controllers:
        controllers.add("io")
    if version == 1 and "memory" in controllers:
        controllers.add("memory (version 1)")
    return controllers


def validate_cpus(host_config: JSONMapping) -> None:
    count = os.cpu_count() or 1
    if not 0 <= host_config["NanoCpus"] <= count * 10**9:
        raise InvalidParameterError(
            f"Range of CPUs is from 0.01 to {count}.00, as there are only {count} CPUs available"
        )
    requested = host_config["CpusetCpus"]
    if _highest(requested, "cpus") >= count:
        raise InvalidParameterError(
            f"Requested CPUs are not available - requested {requested}, available: 0-{count - 1}"
        )
    if requested := host_config["CpusetMems"]:
        available = _MEMORY_NODES.read_text().strip() if _MEMORY_NODES.exists() else "0"
        if _highest(requested, "mems") > _highest(available, "mems"):
            raise InvalidParameterError(
                f"Requested memory nodes are not available - requested {requested}, available: {available}"
            )


def _highest(cpuset: str, kind: str) -> int:
    """Return the highest number in a list such as ``0-2,7``."""
    highest = 0
    for entry in cpuset.split(",") if cpuset else ():
        match = _CPUSET_ENTRY.fullmatch(entry)
        if match is None or int(match[1]) > int(match[2] or match[1]):
            raise InvalidParameterError(f"Invalid value {cpuset} for cpuset {kind}: invalid format: {cpuset}")
        highest = max(highest, int(match[2] or match[1]))
    return highest
