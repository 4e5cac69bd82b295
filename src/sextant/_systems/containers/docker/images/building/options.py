"""Reads the parameters of a build. One that cannot be honoured is refused."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from sextant._shared.images.oci.reference import Reference
from sextant._systems.containers.docker.errors import InvalidParameterError, UnsupportedError
from sextant._systems.containers.docker.images.building.job import Job
from sextant._systems.containers.docker.images.catalog import Catalog
from sextant._systems.containers.docker.images.names import parse_tag, require_host_platform
from sextant._systems.containers.docker.model import hosts
from sextant._systems.containers.docker.model.decoding import Body, decode

_LIMITS = {
    "memory": "memory",
    "memswap": "memory-swap",
    "cpushares": "cpu-shares",
    "cpuperiod": "cpu-period",
    "cpuquota": "cpu-quota",
    "cpusetcpus": "cpuset-cpus",
    "cpusetmems": "cpuset-mems",
    "cgroupparent": "cgroup-parent",
}
"""buildah's option for each parameter that needs a cgroup."""
_REFUSED = ("outputs", "securityopt", "squash", "isolation")
_UNSET = ("", "0", "false", "no", "none", "null", "[]", "default")


class BuildOptions(NamedTuple):
    """The worker's part of a build, and the session's."""

    job: Job
    tags: list[Reference]
    labels: dict[str, str]
    pulls: bool
    remote: str
    """The URL of the context, or "" if that is the request's body."""


class _Ulimit(Body):
    name: str = ""
    soft: int = 0
    hard: int = 0


def parse_options(query: Mapping[str, list[str]], catalog: Catalog) -> BuildOptions:
    given = {key: values[0] for key, values in query.items()}
    enabled = {key for key, value in given.items() if value.lower() not in _UNSET}
    if given.get("version", "") not in ("", "1"):
        raise UnsupportedError("Sextant does not support BuildKit's protocol: set DOCKER_BUILDKIT=0")
    limits = {key for key in _LIMITS if key in enabled or (key.startswith("cpuset") and given.get(key))}
    extra_hosts = list(filter(None, query.get("extrahosts", ())))
    privileged = limits | {f"extrahosts={entry}" for entry in extra_hosts if entry.endswith(hosts.HOST_GATEWAY)}
    if privileged and catalog.daemon.context.findings.clamps.is_rootless:
        raise InvalidParameterError(f"the build option {min(privileged)} is not supported by Sextant without root")
    if refused := enabled.intersection(_REFUSED):
        raise InvalidParameterError(f"the build option {min(refused)} is not supported by Sextant")
    require_host_platform(given.get("platform", ""))
    remote = given.get("remote", "")
    if remote and (not remote.startswith(("http://", "https://")) or remote.partition("#")[0].endswith(".git")):
        raise InvalidParameterError(
            "the build option remote takes only the URL of an archive or a Dockerfile: for Git, build with BuildKit"
        )
    options = [f"--{_LIMITS[key]}={given[key]}" for key in sorted(limits)]
    options += [f"--shm-size={given['shmsize']}"] if "shmsize" in enabled else []
    for limit in decode(given.get("ulimits", "").encode(), list[_Ulimit]):
        options.append(f"--ulimit={limit.name}={limit.soft}:{limit.hard}")
    node = catalog.daemon.node
    arguments = decode(given.get("buildargs", "").encode(), dict[str, str | None])
    sources = decode(given.get("cachefrom", "").encode(), list[str])
    # As in Docker, naming sources of the cache turns off the local one, unless an image of those is here.
    has_cache = not sources or any(map(catalog.node.find, sources))
    job = Job(
        dockerfile=given.get("dockerfile") or "Dockerfile",
        target=given.get("target", ""),
        build_args={name: value for name, value in arguments.items() if value is not None},
        buildah_options=options,
        network_options=list(_network_options(given.get("networkmode", ""), extra_hosts)),
        closed_ranges=[cidr for cidr in (node.cluster_cidr, node.pod_cidr, node.network.service_cidr) if cidr],
        reuses_steps=has_cache and "nocache" not in enabled,
    )
    tags = list(dict.fromkeys(parse_tag(tag) for tag in query.get("t", ()) if tag))
    labels = decode(given.get("labels", "").encode(), dict[str, str])
    return BuildOptions(job, tags, labels, "pull" in enabled, remote)


def _network_options(mode: str, extra_hosts: list[str]) -> Iterator[str]:
    """``RUN`` has a network of its own, the node's, or none."""
    if mode in ("host", "none"):
        yield f"--network={mode}"
    elif mode not in ("", "default", "bridge"):
        raise InvalidParameterError(
            f"the build option networkmode={mode} is not supported by Sextant: use host or none"
        )
    hosts.validate({"ExtraHosts": extra_hosts})
    for entry in extra_hosts:
        yield f"--add-host={entry}"
