"""The control plane as one component.

Like istiod, it listens once it has loaded all objects. As part of a local cluster it listens first, so that it does not
delay the cluster's start, and ``/ready`` reports when it is serving.
"""

import asyncio
import logging
import tempfile
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from sextant._shared.foundation.component import Component, Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import first_of, guard
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.leaderelection import Candidacy
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.grpc.calls import UnaryCall
from sextant._shared.wire.grpc.server import GrpcServer
from sextant._shared.wire.http.messages import Reply, Request
from sextant._shared.wire.http.server import HttpServer
from sextant._shared.wire.limits import raise_open_files
from sextant._shared.wire.tls import ServerTLS
from sextant._shared.wire.tolerance import redirecting_unclean_paths
from sextant._systems.mesh.ca.authority import ROOT_SECONDS, Authority
from sextant._systems.mesh.ca.identity import Authenticator
from sextant._systems.mesh.ca.issuer import CREATE_CERTIFICATE, Issuer
from sextant._systems.mesh.inject.image import REPOSITORY, ImageRegistry, proxy_tag
from sextant._systems.mesh.inject.pods import DEFAULT_IMAGE, InjectionConfig
from sextant._systems.mesh.kubernetes import webhooks
from sextant._systems.mesh.kubernetes.definitions import define, follow_definitions
from sextant._systems.mesh.kubernetes.reconciler import Reconciler
from sextant._systems.mesh.kubernetes.registration import register
from sextant._systems.mesh.kubernetes.rejections import SharedRejections
from sextant._systems.mesh.model.kinds import CORE_KINDS
from sextant._systems.mesh.model.patches import Patch
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.settings import MeshSettings, read_settings
from sextant._systems.mesh.model.without_effect import explained
from sextant._systems.mesh.model.workloads import LOOPBACK
from sextant._systems.mesh.server.basic_auth import CHECK, BasicAuthService
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.control import PushController
from sextant._systems.mesh.server.load_reports import STREAM_LOAD_STATS, Traffic
from sextant._systems.mesh.server.monitoring import Monitoring
from sextant._systems.mesh.server.startup import (
    RELOAD_SECONDS,
    Handover,
    closing,
    configured_listeners,
    current_authority,
    listener_at,
    persistently,
    webhook_url,
)
from sextant._systems.mesh.sources.cluster import ClusterSource, follow_settings
from sextant._systems.mesh.sources.files import DirectorySource
from sextant._systems.mesh.sources.jwks import JwksResolver
from sextant._systems.mesh.sources.module_cache import ModuleCache
from sextant._systems.mesh.sources.wasm import WasmFetcher
from sextant._systems.mesh.xds.discovery_server import server_limits

HOLD_SECONDS: Final = 5.0
"""How long the stand-by's connections wait for the objects to be read, before ``/ready`` says that they are not."""

logger = logging.getLogger("sextant.mesh")


class Pilot:
    """The mesh control plane component, like istiod's Pilot.

    ``client`` is the Kubernetes client, which is closed on exit. It is None if configuration comes from files.
    """

    control: PushController

    def __init__(
        self,
        config: MeshConfig,
        client: RestClient | None,
        patches: Sequence[Patch] = (),
        handover: Handover | None = None,
    ) -> None:
        self._handover = handover
        self._synced = asyncio.Event()
        self._config = config
        self._client = client
        self._patches = patches
        self._world = World(MeshSettings(root_namespace=config.namespace), config.domain)
        self._settings_text = b""
        self._stack = AsyncExitStack()
        image, address = DEFAULT_IMAGE, f"istiod.{config.namespace}.svc:15012"
        if config.bridge_address:
            image = f"{LOOPBACK}:{listener_at(config.monitoring_address).port}/{REPOSITORY}:{proxy_tag()}"
            address = f"{config.bridge_address}:{listener_at(config.secure_grpc_address).port}"
        self._installation = InjectionConfig(config.proxy_image or image, config.discovery_address or address)
        self._webhook_url = webhook_url(config)

    async def start(self, host: Host) -> None:
        self._host = host
        if self._client is not None:
            host.spawn(closing(self._client), name="client")
        raise_open_files()
        if (file := self._config.mesh_config) and not presence.has_settings(file):
            logger.warning("%s does not exist; using the default mesh configuration", file)
        self._read_settings()
        if self._config.config_dir and not self._config.config_dir.is_dir():
            raise ConfigError(f"{self._config.config_dir} is not a directory")
        if self._handover:
            authority = self._handover.authority
        else:
            fresh = Authority.create(self._world.settings.trust_domain, host.clock.now())
            authority = await persistently(host.clock, partial(self._load, fresh))
        issuer = Issuer(self._world, authority, Authenticator(self._client), self._config.certificate_seconds)
        self.control = PushController(self._world, issuer, self._patches)
        self.control.observers.append(JwksResolver(self._world, self.control.changed, host, self._client).review)
        modules = ModuleCache(self._config.directory, self._synced.is_set) if self._config.directory else None
        fetcher = WasmFetcher(self._world, self.control.changed, host, self._client, modules)
        self.control.observers.append(fetcher.review)
        self._scratch = Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="sextant-mesh-")))
        if self._config.bridge_address:
            host.spawn(self._read_objects(), name="objects")
        else:
            await self._read_objects()
        if self._handover:
            await first_of(self._synced.wait(), host.clock.sleep(HOLD_SECONDS))
        for component in (self.control, *self._servers(self._write_certificate())):
            self._stack.push_async_callback(component.stop)
            await component.start(host)
        await persistently(self._host.clock, self._register)
        host.spawn(self._reload(), name="reload")

    async def stop(self) -> None:
        await self._stack.aclose()

    def _servers(self, tls: ServerTLS) -> list[Component]:
        config, traffic = self._config, Traffic(self.control)
        services = self.control.discovery.services()
        services.unary(CREATE_CERTIFICATE, self.control.issuer.create_certificate, message_bytes=1 << 16)
        services.unary(CHECK, partial(self._check_password, BasicAuthService(self._world)), message_bytes=1 << 18)
        services.stream_stream(STREAM_LOAD_STATS, traffic.stream)
        listeners = self._handover.listeners if self._handover else configured_listeners(config)
        secure = [replace(listener, tls=tls, serves_every_user=True) for listener in listeners.secure_grpc]
        grpc = [*listeners.grpc, *secure]
        https = [replace(listener, tls=replace(tls, client_ca_file=None)) for listener in listeners.https]
        registry = ImageRegistry(self._stack.enter_context(tempfile.TemporaryFile()))  # noqa: SIM115 - closed by the stack
        monitoring = Monitoring(self.control, traffic, self._installation, registry)

        async def review(request: Request) -> Reply:
            await self._synced.wait()  # or a pod would be injected without the mesh's settings
            return await webhooks.review(self._world, self._installation, request)

        async def plain(request: Request) -> Reply:
            """Handle the plain HTTP port. As in istiod, it also serves the webhooks if there is no HTTPS port."""
            is_hook = not config.https_address and request.path.startswith(("/inject", "/validate"))
            return await (review(request) if is_hook else monitoring(request))

        return [
            GrpcServer(services, grpc, server_limits(), handler=self.control.discovery.poll, guard=None),
            HttpServer(redirecting_unclean_paths(review), https),
            HttpServer(redirecting_unclean_paths(plain), listeners.http),
        ]

    async def _check_password(self, service: BasicAuthService, message: bytes, call: UnaryCall) -> bytes:
        await self._synced.wait()
        return await service.check(message, call)

    def _roots(self) -> str:
        own = self._config.ca_cert_file
        return self.control.issuer.authority.roots + (own.read_text() if own else "")

    def _write_certificate(self) -> ServerTLS:
        """Issue the servers' certificate and write it to the files that they watch."""
        config, authority = self._config, self.control.issuer.authority
        service, pair, roots = (
            f"istiod.{config.namespace}.svc",
            self._scratch / "server.pem",
            self._scratch / "roots.pem",
        )
        outer = (self._installation.discovery_address.rpartition(":")[0], urlsplit(self._webhook_url).hostname)
        names = sorted({service, f"{service}.{config.domain}", "localhost", LOOPBACK, *filter(None, outer)})
        chain, key = authority.issue(names, self._host.clock.now(), ROOT_SECONDS)
        if chain.count("BEGIN CERTIFICATE") == 1:  # OpenSSL would find and verify the issuer in each handshake
            chain += authority.signer
        write_atomic(pair, chain + key)
        write_atomic(roots, authority.roots)
        files = (config.tls_cert_file or pair, config.tls_key_file or pair, roots)
        return ServerTLS(*map(str, files), issues_tickets=False)

    async def _load(self, fresh: Authority) -> Authority:
        return await current_authority(fresh, self._config, self._client, self._host.clock)

    async def _register(self) -> None:
        if self._client is not None:
            await register(self._client, self._config.namespace, self._webhook_url, self._roots())

    async def _read_objects(self) -> None:
        control, client, host = self.control, self._client, self._host
        if self._config.config_dir:
            directory = DirectorySource(self._config.config_dir, self._world, self._files_changed)
            directory.read()
            host.spawn(directory.follow(host.clock), name="files")
        if client is not None:
            recorder = EventRecorder(client, "sextant-mesh")
            control.warn = recorder.warning
            host.spawn(recorder.run(), name="events")
            source = ClusterSource(client, self._world, control.changed)

            async def watch_kinds(*, installs: bool = False) -> None:
                served = await persistently(self._host.clock, partial(define, client, installs=installs))
                await source.watch(host, CORE_KINDS | served)

            await watch_kinds(installs=not self._config.existing_crds_only)
            follow = partial(follow_definitions, client, watch_kinds)
            host.spawn(guard("definitions", follow, host.clock, Backoff(maximum=30.0), logger), name="definitions")
            refusals = control.refusals
            if self._config.leader_elect:
                shared = SharedRejections(client, self._world, control.refusals)
                control.observers.append(shared.changed)
                host.spawn(shared.run(), name="rejections")
                refusals = shared.of_all_replicas
            reconciler = Reconciler(
                client,
                self._world,
                source.stored,
                self._installation,
                self._roots,
                refusals,
                trusts_everywhere=not self._config.bridge_address,
            )
            control.observers.append(reconciler.changed)
            if self._config.leader_elect and self._handover:
                self._handover.run_as_leader(reconciler.run)
            elif self._config.leader_elect:
                candidacy = Candidacy(client, "sextant-mesh", reconciler.run, rejoins=True)
                self._stack.push_async_callback(candidacy.stop)
                await candidacy.start(host)
            else:
                host.spawn(reconciler.run(), name="reconciler")
        control.is_synced = True
        self._synced.set()
        logger.info("all objects are read; serving proxies")

    def _files_changed(self, kind: str) -> None:
        follow_settings(self._world)
        self.control.changed(kind)

    def _read_settings(self) -> bool:
        """Load the mesh configuration file, and return whether it changed."""
        file = self._config.mesh_config
        text = None if file is None else presence.read_settings(file)
        if text is None or text == self._settings_text:
            return False
        self._settings_text = text
        self._world.base_settings, idle = read_settings(text, MeshSettings(root_namespace=self._config.namespace))
        if idle:
            logger.warning("%s: not supported and without effect: %s", file, explained(idle))
        follow_settings(self._world)
        return True

    async def _reload(self) -> None:
        """Watch the mesh configuration file and the CA, so that a root can be rotated without a restart."""
        issuer = self.control.issuer
        async for attempt in every(
            RELOAD_SECONDS,
            "mesh settings and authority",
            self._host.clock,
            logger,
            complaint="keeping the settings and the authority",
        ):
            with attempt:
                if self._read_settings():
                    self.control.changed()
                if (authority := await self._load(issuer.authority)).files != issuer.authority.files:
                    issuer.authority = authority
                    self.control.end_revoked_streams()
                    issuer.expire(self._host.clock.now())
                    self._write_certificate()
                    self.control.changed()
                    await persistently(self._host.clock, self._register)
