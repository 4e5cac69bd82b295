"""Loads the egress policy, which limits the addresses that API objects can make Sextant connect to.

It consists of the administrator's allow-list and per-object exemptions, both read from the API.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from typing import Final

import msgspec

from sextant.apimachinery.status import StatusError
from sextant.client.resources import CONFIGMAPS
from sextant.client.response_status import is_not_found
from sextant.client.rest import RestClient
from sextant.foundation import yamlio
from sextant.foundation.jsonio import JSONMapping
from sextant.wire.egress import (
    ALLOW_LIST_NAME,
    ALLOW_LIST_NAMESPACE,
    EXEMPTIONS_NAME,
    LOCAL_REGISTRY_KEY,
    LOCAL_REGISTRY_NAME,
    LOCAL_REGISTRY_NAMESPACE,
    AllowList,
    EgressPolicy,
    Exemption,
)
from sextant.wire.http.messages import TransportError

WARNING_REASON: Final = "EgressExempted"
ConfigMapReader = Callable[[str, str], Awaitable[dict[str, str]]]
"""A function that returns a ConfigMap's data by namespace and name, or an empty dict if it is missing."""

logger = logging.getLogger("sextant.client.egress")


def egress_policy(
    client: RestClient, metadata: JSONMapping, record_event: Callable[[str, str], None] | None = None
) -> EgressPolicy:
    """Return the egress policy for outbound connections made on behalf of the object with this ``metadata``.

    The use of an exemption is logged, and passed to ``record_event`` as the reason and message of a Warning.
    """

    def warn(message: str) -> None:
        _warn_once(f"{metadata.get('namespace')}/{metadata.get('name')}: {message}")
        if record_event is not None:
            record_event(WARNING_REASON, message)

    return stored_egress_policy(partial(_read, client), [metadata], warn)


def stored_egress_policy(
    read: ConfigMapReader, objects: Sequence[JSONMapping], warn: Callable[[str], None]
) -> EgressPolicy:
    """Return the egress policy (allowed outbound addresses) stored in ConfigMaps, which ``read`` fetches.

    It includes the exemptions of the objects whose metadata is in ``objects``. ``warn`` is called when one is used.
    """
    return EgressPolicy(partial(_read_allow_list, read), partial(_read_exemptions, read, objects), warn)


def shared_egress_policy(client: RestClient, objects: Sequence[JSONMapping]) -> EgressPolicy:
    """Return the egress policy for an outbound request made on behalf of several objects (their metadata)."""
    exemptions = partial(_read_exemptions, partial(_read, client), objects)
    return replace(egress_policy(client, objects[0]), exemptions=exemptions)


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


async def _read_exemptions(read: ConfigMapReader, objects: Sequence[JSONMapping]) -> AllowList:
    """Read the egress exemptions recorded for these objects.

    A record must match the UID and generation. The API server sets both, so a recreated or edited object is not exempt.
    """
    records = await _read_records(read)
    return AllowList.of(
        entry
        for metadata in objects
        if (record := records.get(metadata.get("uid", ""))) and record.generation == metadata.get("generation")
        for entry in record.allow
    )


async def _read_records(read: ConfigMapReader) -> dict[str, Exemption]:
    records = {}
    for uid, text in (await read(ALLOW_LIST_NAMESPACE, EXEMPTIONS_NAME)).items():
        try:
            records[uid] = msgspec.json.decode(text, type=Exemption)
        except msgspec.DecodeError as error:
            _warn_once(f"ConfigMap {EXEMPTIONS_NAME}: the record {uid} is invalid: {error}")
    return records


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
