"""Reads a cluster's address ranges from an external etcd, before an API server starts on it."""

import asyncio
from dataclasses import dataclass

import orjson

from sextant._cluster.layout import Layout
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.reporting import CommandError
from sextant._systems.etcd.engine import Engine, RangeRequest, StoreError
from sextant._systems.etcd.factory import cluster_at, create_engine
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config
from sextant._systems.kubernetes.apiserver.persistence.encryption import EncryptedBackend
from sextant._systems.kubernetes.apiserver.persistence.keys import resource_prefix


@dataclass(frozen=True, slots=True)
class Ranges:
    """A range is None if it is not known. The store has that of pods once a join token was made."""

    cluster_cidr: str | None
    service_cidr: str | None


def ranges_for(layout: Layout, store: str, flags: Ranges) -> Ranges:
    """Return the ranges of the cluster at the URL ``store``, and those of the ``flags`` where it has none yet."""
    try:
        stored = asyncio.run(_read_ranges(layout, store))
    except (StoreError, orjson.JSONDecodeError) as error:
        raise CommandError(f"the cluster's ranges cannot be read from {store.partition('?')[0]}: {error}") from error
    return Ranges(
        _agreed("--cluster-cidr", flags.cluster_cidr, stored.cluster_cidr),
        _agreed("--service-cidr", flags.service_cidr, stored.service_cidr),
    )


def _agreed(flag: str, given: str | None, stored: str | None) -> str | None:
    if given and stored and given != stored:
        raise CommandError(f"{flag} {given}: the cluster in this store has {stored}; leave the flag out")
    return stored or given


async def _read_ranges(layout: Layout, store: str) -> Ranges:
    engine = create_engine(cluster_at(store), {})
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            info = await _read_object(layout, engine, "", "configmaps", b"kube-public/cluster-info")
            network = await _read_object(layout, engine, "networking.k8s.io", "servicecidrs", b"kubernetes")
        finally:
            await engine.stop()
    return Ranges(info.get("data", {}).get("cluster-cidr"), network["spec"]["cidrs"][0] if network else None)


async def _read_object(layout: Layout, engine: Engine, group: str, plural: str, name: bytes) -> JSONObject:
    file = layout.root / "encryption.yaml"
    ciphers = read_encryption_config(file).ciphers_of(group, plural) if presence.has_settings(file) else []
    backend = EncryptedBackend(engine, ciphers) if ciphers else engine
    found = await backend.range(RangeRequest(resource_prefix(group, plural, built_in=True) + name))
    return dict(orjson.loads(found.kvs[0].value)) if found.kvs else {}
