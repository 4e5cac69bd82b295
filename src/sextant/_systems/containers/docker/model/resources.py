"""A container's limits of memory, CPU time and processes."""

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.errors import ConflictError, InvalidParameterError

THROTTLES = {
    "BlkioDeviceReadBps": "throttleReadBpsDevice",
    "BlkioDeviceWriteBps": "throttleWriteBpsDevice",
    "BlkioDeviceReadIOps": "throttleReadIOPSDevice",
    "BlkioDeviceWriteIOps": "throttleWriteIOPSDevice",
}
"""The limits for block devices, with their names in the OCI spec."""
_MIN_MEMORY_BYTES = 6 << 20
_CPU_PERIOD_MICROSECONDS = 100_000
_UPDATABLE = (
    "BlkioWeight", "CpuShares", "NanoCpus", "CpuPeriod", "CpuQuota", "CpusetCpus", "CpusetMems",
    "Memory", "MemorySwap", "MemoryReservation",
)  # fmt: skip
_CFS_TITLES = {"CpuPeriod": "CPU Period", "CpuQuota": "CPU Quota"}


def validate(host_config: JSONMapping, *, is_update: bool = False) -> None:
    if problem := _memory_problem(host_config, is_update=is_update) or _cpu_problem(host_config):
        raise InvalidParameterError(problem)


def _memory_problem(host_config: JSONMapping, *, is_update: bool) -> str:
    memory, swap, reservation = (host_config[key] for key in ("Memory", "MemorySwap", "MemoryReservation"))
    swappiness = host_config["MemorySwappiness"] or 0
    if memory and memory < _MIN_MEMORY_BYTES:
        return "Minimum memory limit allowed is 6MB"
    if 0 < swap < memory:
        return "Minimum memoryswap limit should be larger than memory limit, see usage"
    if swap > 0 and not memory and not is_update:
        return "You should always set the Memory limit when using Memoryswap limit, see usage"
    if not -1 <= swappiness <= 100:
        return f"Invalid value: {swappiness}, valid memory swappiness range is 0-100"
    if 0 < reservation < _MIN_MEMORY_BYTES:
        return "Minimum memory reservation allowed is 6MB"
    if 0 < memory < reservation:
        return "Minimum memory limit can not be less than memory reservation limit, see usage"
    return ""


def _cpu_problem(host_config: JSONMapping) -> str:
    for key, title in _CFS_TITLES.items():
        if host_config["NanoCpus"] > 0 and host_config[key] > 0:
            return f"Conflicting options: Nano CPUs and {title} cannot both be set"
    if host_config["CpuPeriod"] and not 1000 <= host_config["CpuPeriod"] <= 1_000_000:
        return "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)"
    if 0 < host_config["CpuQuota"] < 1000:
        return "CPU cfs quota can not be less than 1ms (i.e. 1000)"
    if host_config["CpuShares"] < 0:
        return "CpuShares cannot be negative"
    return ""


def updated(host_config: JSONMapping, changes: JSONMapping) -> JSONObject:
    """Return ``host_config`` with the limits that are set in ``changes``."""
    for key, title in _CFS_TITLES.items():
        if changes["NanoCpus"] > 0 and host_config[key] > 0:
            raise ConflictError(f"Conflicting options: Nano CPUs cannot be updated as {title} has already been set")
        if changes[key] > 0 and host_config["NanoCpus"] > 0:
            raise ConflictError(f"Conflicting options: {title} cannot be updated as NanoCPUs has already been set")
    if 0 <= host_config["MemorySwap"] < changes["Memory"] and not changes["MemorySwap"]:
        raise ConflictError(
            "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time"
        )
    result = dict(host_config) | {key: changes[key] for key in _UPDATABLE if changes[key]}
    if changes["PidsLimit"] is not None:
        result["PidsLimit"] = max(changes["PidsLimit"], 0)
    return result


def oci_resources(host_config: JSONMapping) -> JSONObject:
    """Return the OCI spec's ``linux.resources``, without the parts that name devices."""
    memory = nonzero(
        limit=host_config["Memory"],
        reservation=max(host_config["MemoryReservation"], 0),
        swap=max(host_config["MemorySwap"], 0),
        disableOOMKiller=host_config["OomKillDisable"],
    )
    if host_config["MemorySwappiness"] is not None:
        memory["swappiness"] = host_config["MemorySwappiness"]
    cpu = nonzero(
        shares=host_config["CpuShares"],
        period=host_config["CpuPeriod"],
        quota=host_config["CpuQuota"],
        cpus=host_config["CpusetCpus"],
        mems=host_config["CpusetMems"],
    )
    if host_config["NanoCpus"]:
        cpu["period"] = _CPU_PERIOD_MICROSECONDS
        cpu["quota"] = host_config["NanoCpus"] * _CPU_PERIOD_MICROSECONDS // 10**9
    pids = None if host_config["PidsLimit"] is None else {"limit": host_config["PidsLimit"] or -1}
    return nonzero(memory=memory, cpu=cpu, pids=pids)


def nonzero(**values: object) -> JSONObject:
    return {key: value for key, value in values.items() if value}
