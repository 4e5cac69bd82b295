"""Loads the egress policy, which limits the addresses that API objects can make Sextant connect to.

The administrator's allow-list is read from the API.
"""

import logging
from collections.abc import Awaitable, Callable
from functools import lru_cache, partial

import msgspec

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.egress import (
    ALLOW_LIST_NAME,
    ALLOW_LIST_NAMESPACE,
    LOCAL_REGISTRY_KEY,
    LOCAL_REGISTRY_NAME,
    LOCAL_REGISTRY_NAMESPACE,
    AllowList,
    EgressPolicy,
)
from sextant._shared.wire.http.messages import TransportError

type ConfigMapReader = Callable[[str, str], Awaitable[dict[str, str]]]
"""A function that returns a ConfigMap's data by namespace and name, or an empty dict if it is missing."""

logger = logging.getLogger("sextant.client.egress")


def egress_policy(client: RestClient) -> EgressPolicy:
    """Return the egress policy for outbound connections made on behalf of a namespaced object."""
    return stored_egress_policy(partial(_read, client))


def stored_egress_policy(read: ConfigMapReader) -> EgressPolicy:
    """Return the egress policy (allowed outbound addresses) stored in ConfigMaps, which ``read`` fetches."""
    return EgressPolicy(partial(_read_allow_list, read))


async def read_allow_list(client: RestClient) -> AllowList:
    """Read the egress allow-list: the administrator's entries plus the cluster's own registry.

    A source that cannot be read allows nothing.
    """
    return await _read_allow_list(partial(_read, client))


async def _read_allow_list(read: ConfigMapReader) -> AllowList:
    entries = (await read(ALLOW_LIST_NAMESPACE, ALLOW_LIST_NAME)).get("allow", "")
    hosting = (await read(LOCAL_REGISTRY_NAMESPACE, LOCAL_REGISTRY_NAME)).get(LOCAL_REGISTRY_KEY, "")
    allowed = AllowList.parse(f"{entries}\n{_registry_entry(hosting)}")
    for entry in allowed.invalid:
        _warn_once(f"ConfigMap {ALLOW_LIST_NAME}: {entry!r} is not HOST, HOST:PORT, a CIDR or an absolute path")
    return allowed


def _registry_entry(hosting: str) -> str:
    try:
        host: str = msgspec.convert(yamlio.load(hosting) or {}, dict[str, str]).get("host", "")
    except (yamlio.YAMLError, msgspec.ValidationError) as error:
        _warn_once(f"ConfigMap {LOCAL_REGISTRY_NAME} is invalid: {error}")
        return ""
    return host.replace("localhost:", "127.0.0.1:") if host.startswith("localhost:") else host


async def _read(client: RestClient, namespace: str, name: str) -> dict[str, str]:
    try:
        return dict((await client.get(CONFIGMAPS, name, namespace)).get("data") or {})
    except (StatusError, TransportError) as error:
        if not (isinstance(error, StatusError) and is_not_found(error)):
            _warn_once(f"ConfigMap {namespace}/{name} cannot be read, so it allows nothing: {error}")
        return {}


@lru_cache(maxsize=1024)
def _warn_once(message: str) -> None:
    logger.warning("%s", message)
