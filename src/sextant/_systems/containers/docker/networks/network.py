"""The stored record of a network, and the request that creates one. See docs/format/docker.md."""

import re

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.compose_labels import rename_own_hash
from sextant._shared.kube.kinds.docker_networks import BRIDGE_PREFIX
from sextant._systems.containers.docker.errors import ForbiddenError, InvalidParameterError, NotFoundError
from sextant._systems.containers.docker.model.decoding import Body
from sextant._systems.containers.docker.model.extension import Extension, shown
from sextant._systems.containers.docker.networks.ipam import Pool, ip_version
from sextant._systems.containers.docker.times import format_time

PREDEFINED = {"bridge": "bridge", "host": "host", "none": "null"}
"""The networks that always exist, with their drivers."""
BRIDGE_ID_LENGTH = 5  # an interface's name has 15 characters at most
MTU = "com.docker.network.driver.mtu"
MASQUERADE = "com.docker.network.bridge.enable_ip_masquerade"
HOST_BINDING = "com.docker.network.bridge.host_binding_ipv4"
_ICC = "com.docker.network.bridge.enable_icc"
_IPV6 = "com.docker.network.enable_ipv6"
_TRUE = ("1", "t", "true")
_FALSE = ("0", "f", "false")


class Network(msgspec.Struct, rename="camel"):
    """A network. A bridge has one pool, and ``has_fixed_pools`` tells whether the client has chosen it."""

    id: str
    name: str
    created_at: int
    pools: list[Pool] = []
    has_fixed_pools: bool = False
    is_internal: bool = False
    is_attachable: bool = False
    ipam_options: dict[str, str] | None = None
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    extension: Extension | None = None

    def __post_init__(self) -> None:
        rename_own_hash(self.labels)

    @property
    def driver(self) -> str:
        return PREDEFINED.get(self.name, "bridge")

    @property
    def bridge(self) -> str:
        return BRIDGE_PREFIX + self.id[:BRIDGE_ID_LENGTH]

    @property
    def is_masqueraded(self) -> bool:
        return self.options.get(MASQUERADE, "true").lower() in _TRUE

    def describe(self, containers: JSONObject) -> JSONObject:
        pools = msgspec.to_builtins(self.pools) or None
        return {
            "Name": self.name,
            "Id": self.id,
            "Created": format_time(self.created_at),
            "Scope": "local",
            "Driver": self.driver,
            "EnableIPv6": False,
            "IPAM": {"Driver": "default", "Options": self.ipam_options, "Config": pools},
            "Internal": self.is_internal,
            "Attachable": self.is_attachable,
            "Ingress": False,
            "ConfigFrom": {"Network": ""},
            "ConfigOnly": False,
            "Containers": containers,
            "Options": self.options,
            "Labels": self.labels,
            **shown(self.extension),
        }


class _IPAM(Body):
    driver: str = ""
    options: dict[str, str] | None = None
    config: list[Pool] = msgspec.field(default_factory=list)


class NetworkRequest(Body):
    """The body of ``POST /networks/create``."""

    name: str = ""
    driver: str = ""
    scope: str = ""
    enable_ipv6: bool = False
    given_ipam: _IPAM | None = msgspec.field(default=None, name="IPAM")
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    config_only: bool = False
    config_from: dict[str, str] = msgspec.field(default_factory=dict)
    options: dict[str, str] = msgspec.field(default_factory=dict)
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    sextant: Extension | None = None

    @property
    def ipam(self) -> _IPAM:
        return self.given_ipam or _IPAM()


def new_network(request: NetworkRequest, network_id: str, now: int) -> Network:
    """Validate a request, and return its network. That has no pools yet if the request names none."""
    if request.name in (*PREDEFINED, "default") or request.name.startswith("container:"):
        raise ForbiddenError(f"operation is not permitted on predefined {request.name} network ")
    if not request.name.strip():
        raise InvalidParameterError(f"invalid name: {request.name}")
    _require_supported(request)
    pools = [pool for pool in request.ipam.config if ":" not in pool.subnet]  # as in Docker without EnableIPv6
    if problems := [problem for pool in pools for problem in pool.problems()]:
        raise InvalidParameterError("\n".join(["invalid network config:", *problems]))
    if len(pools) > 1:
        raise ForbiddenError("bridge driver doesn't support multiple subnets")
    return Network(
        network_id,
        request.name,
        now,
        pools,
        has_fixed_pools=bool(pools),
        is_internal=request.internal,
        is_attachable=request.attachable,
        ipam_options=request.ipam.options,
        options=request.options,
        labels=request.labels,
        extension=request.sextant,
    )


def _require_supported(request: NetworkRequest) -> None:
    if request.driver in ("host", "null"):
        raise ForbiddenError(f'only one instance of "{request.driver}" network is allowed')
    if request.driver == "overlay":
        raise ForbiddenError("Sextant does not support Swarm, which the driver overlay needs")
    for driver, supported in ((request.driver, "bridge"), (request.ipam.driver, "default")):
        if driver not in ("", supported):
            raise NotFoundError(f'plugin "{driver}" not found: Sextant has only the driver "{supported}"')
    if request.enable_ipv6:  # after these first words of Docker's, kind asks again without IPv6
        raise InvalidParameterError(
            f"Cannot read IPv6 setup for bridge {request.name}: Sextant does not support networks with EnableIPv6"
        )
    is_asked = {
        "Ingress": request.ingress,
        "ConfigOnly": request.config_only,
        "ConfigFrom": any(request.config_from.values()),
        f"the scope {request.scope}": request.scope not in ("", "local"),
    }
    refused = [setting for setting in is_asked if is_asked[setting]]
    refused += [f"the option {key}={value}" for key, value in request.options.items() if not _is_honoured(key, value)]
    if refused:
        raise InvalidParameterError(f"Sextant does not support networks with {', '.join(refused)}")


def _is_honoured(option: str, value: str) -> bool:
    """Whether a driver option has the effect that it has in Docker, where those of other vendors have none."""
    if option == MTU:
        return bool(re.fullmatch(r"[0-9]{2,5}", value)) and 68 <= int(value) <= 65535
    if option == HOST_BINDING:
        return ip_version(value) == 4
    accepted = {MASQUERADE: _TRUE + _FALSE, _ICC: _TRUE, _IPV6: _FALSE}
    return value.lower() in accepted.get(option, ()) or not option.startswith("com.docker.network.")
