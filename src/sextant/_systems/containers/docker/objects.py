"""Keeps the engine's records in the cluster. See docs/format/docker.md.

A record is a Secret, since a container's variables hold passwords. The engine is the only writer of its records, so it
reads them once, and then works from memory.
"""

import base64
import hashlib

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import NAMESPACES, SECRETS, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.containers import ENGINE_NAMESPACE, RECORD_LABEL
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks

NAMESPACE = ENGINE_NAMESPACE
_RECORD_TYPE = "sextant.dev/docker-record.v1"
_MAX_RECORD_BYTES = 1 << 20


async def create_namespace(client: RestClient) -> None:
    """Create the namespace of the engine's records, pods and claims, unless it exists."""
    labels = {"pod-security.kubernetes.io/enforce": "privileged", "istio-injection": "disabled"}
    with suppress_status(409):
        await client.create(NAMESPACES, {"metadata": {"name": NAMESPACE, "labels": labels}})


async def create_object(client: RestClient, resource: ResourceType, obj: JSONObject) -> JSONObject:
    """Create an object in the engine's namespace, and that namespace too if somebody has deleted it."""
    with suppress_status(404):
        return await client.create(resource, obj, NAMESPACE)
    await create_namespace(client)
    return await client.create(resource, obj, NAMESPACE)


class Records[Record]:
    """The stored records of one ``kind``, such as ``container``, each under a key of any form."""

    def __init__(self, client: RestClient, kind: str, record_type: type[Record]) -> None:
        self._client = client
        self._kind = kind
        self._decoder = msgspec.json.Decoder(record_type)
        self._stored: set[str] = set()
        self._locks = KeyedLocks()

    async def load(self) -> list[Record]:
        """Return all records. An unreadable one is an error, since its files would otherwise count as unused."""
        records = []
        selection = Selection(labels=f"{RECORD_LABEL}={self._kind}")
        async for page in self._client.list_pages(SECRETS, NAMESPACE, selection=selection):
            for secret in page["items"]:
                name = secret["metadata"]["name"]
                if secret["type"] != _RECORD_TYPE:
                    raise DockerError(f"the Secret {NAMESPACE}/{name} has the unknown format {secret['type']}")
                try:
                    records.append(self._decoder.decode(base64.b64decode(secret["data"]["record"])))
                except (KeyError, msgspec.DecodeError) as error:
                    raise DockerError(f"the Secret {NAMESPACE}/{name} is damaged: {error}") from error
                self._stored.add(name)
        return records

    async def save(self, key: str, record: Record) -> None:
        name = self._name(key)
        async with self._locks.hold(name):
            encoded = msgspec.json.encode(record)
            if len(encoded) > _MAX_RECORD_BYTES:
                raise InvalidParameterError(f"the settings of a {self._kind} may have 1 MiB in all")
            secret = {
                "metadata": {"name": name, "namespace": NAMESPACE, "labels": {RECORD_LABEL: self._kind}},
                "type": _RECORD_TYPE,
                "data": {"record": base64.b64encode(encoded).decode()},
            }
            if name in self._stored:
                with suppress_status(404):
                    await self._client.update(SECRETS, secret)
                    return
            self._stored.add(name)  # before the request, whose reply may be lost
            await create_object(self._client, SECRETS, secret)

    async def delete(self, key: str) -> None:
        name = self._name(key)
        async with self._locks.hold(name):
            with suppress_status(404):
                await self._client.delete(SECRETS, name, NAMESPACE)
            self._stored.discard(name)

    def _name(self, key: str) -> str:
        return f"{self._kind}-{hashlib.sha256(key.encode()).hexdigest()[:32]}"
