"""Obtaining and renewing the credentials of a node that joined another machine's cluster."""

import asyncio
import logging
import os
import signal
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Network

import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from sextant._cluster.keys.distribution import is_issued_by_newest, newer_bundle
from sextant._cluster.layout import Layout
from sextant._cluster.settings import CLUSTER_CIDR, SERVICE_CIDR, ClusterSettings
from sextant._cluster.wiring.identity import node_kubeconfig
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import make_dir, write_atomic
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file, single_user, write
from sextant._shared.kube.client.resources import CONFIGMAPS, NODES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.retries import retrying
from sextant._shared.kube.kinds.machine_keys import node_annotations
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.machine.tls_bootstrap import (
    claim_range,
    discover_authority,
    renewal_time,
    request_certificate,
)

_CHECK_SECONDS = 60.0
CONTACT_SECONDS = 20.0
"""How long a join waits for a server that has not answered yet, whose address may be wrong."""
RETRY_SECONDS = 300.0
"""How long it repeats each later step after transient errors."""

logger = logging.getLogger("sextant.join")


async def enrol(layout: Layout, settings: ClusterSettings, token: str, pins: Collection[str]) -> ClusterSettings:
    """Bootstrap a joining node with a token: obtain its certificates, its pod CIDR and the cluster's ranges.

    ``pins`` are the accepted hashes of the cluster's CA. Return ``settings`` updated with the result.
    """
    authority = await pinned_authority(settings.joined, pins)
    async with connected(ClientConfig(settings.joined, ca_data=authority)) as verified:
        read = partial(verified.get, CONFIGMAPS, "cluster-info", "kube-public")
        info = (await join_step("reading the cluster's ranges", read))["data"]
    settings = msgspec.structs.replace(  # the clusters of earlier releases name no ranges, and have the defaults
        settings,
        cluster_cidr=str(IPv4Network(info.get("cluster-cidr", CLUSTER_CIDR))),
        service_cidr=str(IPv4Network(info.get("service-cidr", SERVICE_CIDR))),
    )
    requester = ClientConfig(settings.joined, ca_data=authority, token=token)
    return await join_step("requesting the node's certificates", partial(_certify, layout, settings, requester))


async def pinned_authority(server: str, pins: Collection[str]) -> bytes:
    """Return the CA of the cluster at the URL ``server``, after checking it against ``pins``."""
    async with connected(ClientConfig(server, insecure=True)) as stranger:

        async def contact() -> None:
            with suppress(StatusError):  # any answer shows that a server is there
                await stranger.request("GET", "/livez", timeout_seconds=CONTACT_SECONDS)

        await retrying(f"connecting to {server}", contact, stranger.clock, CONTACT_SECONDS)
        return await join_step("reading the cluster's CA", partial(discover_authority, stranger, pins))


async def join_step[T](what: str, step: Callable[[], Awaitable[T]]) -> T:
    """Run an idempotent step of a join, and repeat it while the API server is overloaded or restarts."""
    return await retrying(what, step, SystemClock(), RETRY_SECONDS)


def keep_certificates(layout: Layout, settings: ClusterSettings) -> None:
    """Renew the node's certificates when due, or when the cluster's CA has changed.

    A renewal after start-up exits the process, for the supervisor to restart.
    """

    async def renew_later() -> None:
        def until_next_check() -> float:  # in steps, since the machine may sleep or have its clock set
            return min(left + 1, _CHECK_SECONDS) if left > 0 else _CHECK_SECONDS

        await _note_machine_key(layout, settings)
        left = _seconds_left(layout)
        async for attempt in every(
            until_next_check, "node certificate renewal", SystemClock(), logger, retry_after=_CHECK_SECONDS
        ):
            with attempt:
                if await _follow_authority(layout, settings) or await _renew_if_due(layout, settings):
                    os.kill(os.getpid(), signal.SIGTERM)
                    return
                await _note_machine_key(layout, settings)
                left = _seconds_left(layout)

    if _is_between_authorities(layout):
        asyncio.run(_follow_authority(layout, settings))
    asyncio.run(_renew_if_due(layout, settings))
    threading.Thread(target=lambda: asyncio.run(renew_later()), name="certificates", daemon=True).start()


def _is_between_authorities(layout: Layout) -> bool:
    """Whether ``_certify`` was interrupted after its first file and before its last, with a new CA."""
    file = layout.pki / "ca.crt"
    return file.exists() and file.read_bytes() != load_file(node_kubeconfig(layout)).client_config().ca_data


def _seconds_left(layout: Layout) -> float:
    return renewal_time(load_file(node_kubeconfig(layout)).client_config().cert_data or b"") - SystemClock().now()


async def _renew_if_due(layout: Layout, settings: ClusterSettings) -> bool:
    if _seconds_left(layout) > 0:
        return False
    try:
        await _certify(layout, settings, load_file(node_kubeconfig(layout)).client_config())
    except (SextantError, TransportError, OSError) as error:
        logger.warning("the node's certificates were not renewed (expired ones need 'sextant join' again): %s", error)
        return False
    logger.info("the node's certificates were renewed")
    return True


async def _follow_authority(layout: Layout, settings: ClusterSettings) -> bool:
    """Take over a rotated or extended CA, with new certificates. Return whether there was one."""
    try:
        config = load_file(node_kubeconfig(layout)).client_config()
        async with connected(config) as client:
            bundle = await newer_bundle(client, config.ca_data or b"")
        if bundle is None:
            return False
        await _certify(layout, settings, replace(config, ca_data=bundle, source=None), needs_newest=True)
    except (SextantError, TransportError, OSError, ValueError) as error:
        logger.info("the node's CA could not be brought up to date: %s", error)
        return False
    logger.info("the cluster's CA has changed, and the node has new certificates")
    return True


def _machine_key(layout: Layout) -> Ed25519PrivateKey:
    file = layout.pki / "machine.key"
    if not file.exists():
        make_dir(layout.pki)
        write_atomic(file, Ed25519PrivateKey.generate().private_bytes_raw(), mode=0o600)
    return Ed25519PrivateKey.from_private_bytes(file.read_bytes())


async def _note_machine_key(layout: Layout, settings: ClusterSettings) -> None:
    """Put the key on a Node that lacks it: one that an earlier release has made, or the agent after a deletion."""
    name = settings.effective_node_name
    try:
        annotations = node_annotations(_machine_key(layout))
        async with connected(load_file(node_kubeconfig(layout)).client_config()) as client:
            if not annotations.items() <= meta.annotations(await client.get(NODES, name)).items():
                await client.patch(NODES, name, {"metadata": {"annotations": annotations}})
    except (SextantError, TransportError, OSError, ValueError) as error:
        logger.info("the machine's key could not be compared with its Node's: %s", error)


async def _certify(
    layout: Layout, settings: ClusterSettings, requester: ClientConfig, *, needs_newest: bool = False
) -> ClusterSettings:
    name, authority = settings.effective_node_name, requester.ca_data or b""
    machine_key = _machine_key(layout)
    async with connected(requester) as client:
        own = await request_certificate(client, name, machine_key=machine_key)
    if needs_newest and not is_issued_by_newest(own.certificate, authority):
        raise SextantError("the control plane that signs certificates does not have the new CA yet")
    async with connected(replace(requester, token="", cert_data=own.certificate, key_data=own.key)) as node:
        pod_cidr = await claim_range(node, name, settings.advertise_address, machine_key=machine_key)
        settings = msgspec.structs.replace(settings, pod_cidr=pod_cidr)
        serving = await request_certificate(node, name, settings.gateway)
    for file, data in (
        ("ca.crt", authority),
        (f"node-{name}.key", serving.key),
        (f"node-{name}.crt", serving.certificate),
    ):
        write_atomic(layout.pki / file, data)
    for path in (layout.kubeconfig, node_kubeconfig(layout)):
        write(path, single_user(requester.server, f"system:node:{name}", authority, *own))
    return msgspec.structs.replace(settings, node_address=settings.gateway)


@asynccontextmanager
async def connected(config: ClientConfig) -> AsyncIterator[RestClient]:
    """Yield a client of one of the cluster's own API servers, which no proxy stands before, and close it afterwards."""
    client = connect(config, user_agent="sextant-join", is_direct=True)
    try:
        yield client
    finally:
        await client.close()
