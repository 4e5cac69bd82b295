"""The registry system: configuration, listener and access control."""

import asyncio
import os
import re
import shutil
import sys
from contextlib import AsyncExitStack, closing
from pathlib import Path
from typing import Annotated
from urllib.parse import unquote

import msgspec
from msgspec import Meta

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.path_access import NoAccess, OutputDirectory, ReadPath
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.images.registry.api import DistributionAPI
from sextant._shared.images.registry.audit import FILE_NAME, AuditLog
from sextant._shared.images.registry.dependencies.cache import DependencyCache
from sextant._shared.images.registry.dependencies.golang import GoProxy
from sextant._shared.images.registry.dependencies.proxy import DependencyProxy, Ecosystem
from sextant._shared.images.registry.dependencies.python import PythonProxy
from sextant._shared.images.registry.dependencies.rules import GO, PYPI, Rules
from sextant._shared.images.registry.dependencies.sumdb import ChecksumDatabase
from sextant._shared.images.registry.dependencies.upstream import Upstream
from sextant._shared.images.registry.errors import ProtocolError
from sextant._shared.images.registry.node import NodeImages
from sextant._shared.images.registry.storage import Storage
from sextant._shared.images.registry.uploads import IDLE_SECONDS, Uploads
from sextant._shared.images.registry.users import Users
from sextant._shared.wire.egress import BUILD_STEPS_ADDRESS, LIMITED_PODS_ADDRESS, OPEN_REGISTRY_HEADER
from sextant._shared.wire.http.host_guard import HostGuard
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import health_page
from sextant._shared.wire.http.proxies import is_loopback
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import Limits
from sextant._shared.wire.tls import ServerTLS
from sextant._shared.wire.tolerance import redirecting_unclean_paths

_ALWAYS = [("docker-distribution-api-version", "registry/2.0"), ("x-content-type-options", "nosniff")]
_READS = ("GET", "HEAD")
COLLECT_SECONDS = 3600.0
_ANSWER_SECONDS = 600.0
_ANSWER_POLL_SECONDS = 1.0
_KEEP_ALL = sys.maxsize
_SHORT_FRACTION, _SHORT_BYTES = 0.2, 10 << 30
"""A disk is short if less than both is free. By default a node evicts pods only later, at 15% and 5 GiB."""


class RegistryConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    directory: Annotated[
        OutputDirectory[str], Meta(description="Where images and the audit log are kept. Required.")
    ] = ""
    host: Annotated[str, Meta(description="The address to listen on; 127.0.0.1 by default.")] = "127.0.0.1"
    port: Annotated[int, Meta(description="The port; 5000 by default.", ge=0, le=65535)] = 5000
    tls_certificate: Annotated[ReadPath[str], Meta(description="Serve HTTPS with this certificate file.")] = ""
    tls_key: Annotated[ReadPath[str], Meta(description="The file with the certificate's key.")] = ""
    htpasswd: Annotated[
        ReadPath[str], Meta(description="Require basic authentication against this htpasswd file (bcrypt).")
    ] = ""
    anonymous_pull: Annotated[bool, Meta(description="With --htpasswd, allow anonymous reads.")] = False
    read_only: Annotated[bool, Meta(description="Refuse pushes and deletions.")] = False
    allow_delete: Annotated[bool, Meta(description="Let clients delete tags, manifests and blobs.")] = False
    insecure: Annotated[bool, Meta(description="Listen beyond loopback without both TLS and --htpasswd.")] = False
    max_blob_bytes: Annotated[int, Meta(description="The maximum blob size; 16 GiB by default.", gt=0)] = 16 << 30
    runtime_directory: Annotated[
        NoAccess[str], Meta(description="A node's runtime directory, with which identical blobs are shared.")
    ] = ""
    serve_node_images: Annotated[bool, Meta(description="Serve that node's images too, below node/.")] = False
    keep_untagged: Annotated[
        int,
        Meta(
            description="How many former manifests each tag keeps on a nearly full disk; 0, the default, keeps all.",
            ge=0,
        ),
    ] = 0
    go_upstream: Annotated[str, Meta(description="Cache this GOPROXY at /go, such as https://proxy.golang.org.")] = ""
    go_sumdb: Annotated[
        str, Meta(description="The checksum database's KEY [URL], or off; sum.golang.org by default.")
    ] = "sum.golang.org"
    go_private: Annotated[
        tuple[str, ...], Meta(description="A pattern of Go modules that the checksum database does not have.")
    ] = ()
    python_upstream: Annotated[
        str, Meta(description="Cache this index at /pypi/simple, such as https://pypi.org/simple.")
    ] = ""
    allow_dependency: Annotated[
        tuple[str, ...],
        Meta(description="Of its ecosystem, serve only such dependencies: go:PATH[@VERSION] or pypi:NAME[SPECIFIER]."),
    ] = ()
    deny_dependency: Annotated[tuple[str, ...], Meta(description="Refuse such dependencies, even if cached.")] = ()
    max_dependency_bytes: Annotated[
        int, Meta(description="The size of the dependency cache; 10 GiB by default, and 0 for no limit.", ge=0)
    ] = 10 << 30
    digests_in_use: Annotated[
        NoAccess[str],
        Meta(description="A file of digests to keep. Each collection deletes it, and waits until it is written again."),
    ] = ""


class RegistryServer:
    """The registry server. After start, ``address`` is the ``HOST:PORT`` to use in image references."""

    _api: DistributionAPI
    _audit: AuditLog
    _dependencies: DependencyProxy

    def __init__(self, config: RegistryConfig) -> None:
        if not config.directory:
            raise ConfigError("the registry needs --directory, the place for its images")
        if config.serve_node_images and not config.runtime_directory:
            raise ConfigError("--serve-node-images needs --runtime-directory, such as /var/lib/sextant/runtime")
        if bool(config.tls_certificate) != bool(config.tls_key):
            raise ConfigError("--tls-certificate and --tls-key belong together")
        if not (is_loopback(config.host) or config.insecure or (config.htpasswd and config.tls_key)):
            raise ConfigError(
                f"other machines reach {config.host!r}: give --htpasswd, --tls-certificate and --tls-key, or --insecure"
            )
        self.address = ""
        self._config = config
        self._users = Users(Path(config.htpasswd)) if config.htpasswd else None
        self._rules = Rules(config.allow_dependency, config.deny_dependency)
        self._stack = AsyncExitStack()
        self._unlimited_because = _why_pushes_are_unlimited(config)

    async def start(self, host: Host) -> None:
        config, directory = self._config, Path(self._config.directory)
        runtime = Path(config.runtime_directory) if config.runtime_directory else None
        node = NodeImages(runtime) if runtime and config.serve_node_images else None
        if runtime and node and not os.access(runtime / "images", os.R_OK):
            host.logger.warning("no images of a node are served until %s can be read", runtime / "images")
        async with AsyncExitStack() as stack:
            storage = stack.enter_context(Storage(directory, runtime / "content" if runtime else None))
            self._audit = stack.enter_context(closing(AuditLog(directory / FILE_NAME, host.clock)))
            uploads = stack.enter_context(closing(Uploads(storage.content, host.clock, config.max_blob_bytes)))
            self._api = DistributionAPI(storage, uploads, self._audit, node)
            self._dependencies = DependencyProxy(self._ecosystems(host, stack), self._rules, self._audit)
            tls = ServerTLS(config.tls_certificate, config.tls_key) if config.tls_key else None
            listeners, guard = [TCPListener(config.host, config.port, tls)], HostGuard(guards_writes_everywhere=True)
            server = HttpServer(
                redirecting_unclean_paths(self._handle), listeners, Limits(body_seconds=120.0), host.clock, guard=guard
            )
            await server.start(host)
            stack.callback(lambda: host.logger.info("the audit log ends at %s", self._audit.head))
            stack.push_async_callback(server.stop)
            self._stack = stack.pop_all()
        host.spawn(_expire_uploads(uploads, host), name="expiry of uploads")
        if config.keep_untagged and not config.read_only:
            host.spawn(self._collect(host), name="garbage collection")
        name = f"[{config.host}]" if ":" in config.host else config.host
        self.address = f"{name}:{server.addresses[0][1]}"
        host.logger.info("serving %s at %s; the audit log goes on from %s", directory, self.address, self._audit.head)

    def _ecosystems(self, host: Host, stack: AsyncExitStack) -> dict[str, Ecosystem]:
        config, ecosystems = self._config, dict[str, Ecosystem]()
        cache = DependencyCache(Path(config.directory) / "dependencies", host)
        if config.max_dependency_bytes and (config.go_upstream or config.python_upstream):
            host.spawn(cache.keep_within(config.max_dependency_bytes), name="trimming of dependencies")
        if config.go_upstream:
            upstream, database = Upstream(config.go_upstream, host.clock), None
            stack.push_async_callback(upstream.close)
            if config.go_sumdb != "off":
                database = ChecksumDatabase(config.go_sumdb, upstream, cache, host.clock)
                stack.push_async_callback(database.close)
            ecosystems[GO] = GoProxy(upstream, cache, database, config.go_private)
        if config.python_upstream:
            upstream = Upstream(config.python_upstream, host.clock)
            stack.push_async_callback(upstream.close)
            ecosystems[PYPI] = PythonProxy(upstream, cache, config.max_blob_bytes)
        return ecosystems

    async def _collect(self, host: Host) -> None:
        async for attempt in every(
            COLLECT_SECONDS,
            "registry garbage collection",
            host.clock,
            host.logger,
            complaint="garbage collection failed",
        ):
            with attempt:
                keep, in_use = await self._retention(host)
                await asyncio.to_thread(self._api.collect_garbage, keep, in_use)

    async def _retention(self, host: Host) -> tuple[int, set[str]]:
        """Return how many former manifests of each tag stay, and the digests that stay in any case.

        All stay while there is room, since a client that this registry cannot ask may have pinned one.
        """
        if not await asyncio.to_thread(_is_disk_short, self._config.directory):
            return _KEEP_ALL, set()
        try:
            async with timeout(host.clock, _ANSWER_SECONDS):
                in_use = await self._ask_for_digests(host)
        except OSError as error:  # no list can be written on a full disk, where unused blobs must still go
            host.logger.warning("no image expires, since those in use are unknown: %s", str(error) or "no answer")
            return _KEEP_ALL, set()
        keep = self._config.keep_untagged
        host.logger.warning("the disk is nearly full: each tag keeps only its last %d former manifests", keep)
        return keep, in_use

    async def _ask_for_digests(self, host: Host) -> set[str]:
        if not self._config.digests_in_use:
            return set()
        file = Path(self._config.digests_in_use)
        await asyncio.to_thread(file.parent.mkdir, mode=0o700, exist_ok=True)
        await asyncio.to_thread(file.unlink, missing_ok=True)
        while not await asyncio.to_thread(file.exists):
            await host.clock.sleep(_ANSWER_POLL_SECONDS)
        return set((await asyncio.to_thread(file.read_text)).split())

    async def stop(self) -> None:
        await self._stack.aclose()

    async def _handle(self, request: Request) -> Response:
        if request.path in ("/healthz", "/livez", "/readyz"):
            return health_page(request.path, request.query(), {})
        try:
            user = await self._identify(request)
            self._check_allowed(request)
            response = await self._dependencies.answer(request, user) or await self._answer_for_images(request, user)
        except ProtocolError as refusal:
            response = refusal.response
        response.headers.extend(_ALWAYS)
        if request.path == "/v2/" and self._unlimited_because:
            response.headers.append((OPEN_REGISTRY_HEADER, " ".join(self._unlimited_because)))
        return response

    async def _answer_for_images(self, request: Request, user: str) -> Response:
        if _comes_from(request, BUILD_STEPS_ADDRESS):
            raise ProtocolError(403, "DENIED", "the steps of a build may use this registry only as a package mirror")
        return await self._api.answer(request, user)

    async def _identify(self, request: Request) -> str:
        if self._users is None:
            return ""
        shown = request.headers.get("authorization")
        if user := await self._users.authenticate(shown):
            return user
        # Clients learn from /v2/ that there is a login; without one, some then show an empty name and password.
        if shown not in ("", "Basic Og=="):
            self._audit.append("denied", {"address": request.peer.address}, durable=False)
        elif self._config.anonymous_pull and request.method in _READS and request.path != "/v2/":
            return ""
        raise ProtocolError(
            401, "UNAUTHORIZED", "authentication required", ("www-authenticate", 'Basic realm="registry"')
        )

    def _check_allowed(self, request: Request) -> None:
        if request.method in _READS:
            return
        if self._config.read_only:
            raise ProtocolError(405, "UNSUPPORTED", "this registry is read-only")
        if "tls" in self._unlimited_because and _comes_from(request, LIMITED_PODS_ADDRESS):
            remedy = "start the registry without TLS, or with --htpasswd"
            raise ProtocolError(403, "DENIED", f"the node cannot limit this pod's pushes through TLS: {remedy}")
        is_upload = unquote(request.path).rpartition("/")[0].endswith("/blobs/uploads")
        if request.method == "DELETE" and not (self._config.allow_delete or is_upload):
            raise ProtocolError(405, "UNSUPPORTED", "deleting is off: start the registry with --allow-delete")


def _comes_from(request: Request, address: str) -> bool:
    return address in re.split(r"[]:]", request.peer.address)  # also [::ffff:ADDRESS]:PORT


def _is_disk_short(directory: str) -> bool:
    usage = shutil.disk_usage(directory)
    return usage.free < min(usage.total * _SHORT_FRACTION, _SHORT_BYTES)


def _why_pushes_are_unlimited(config: RegistryConfig) -> list[str]:
    if config.htpasswd or config.read_only:
        return []
    causes = {"tls": bool(config.tls_key), "address": config.host not in ("127.0.0.1", "localhost")}
    return [cause for cause, applies in causes.items() if applies]


def create(config: RegistryConfig, _requires: Deps) -> RegistryServer:
    """A registry for images and other OCI artifacts, and a proxy for dependencies, with an audit log."""
    return RegistryServer(config)


FACTORY = Factory("system", "registry", RegistryConfig, create)


async def _expire_uploads(uploads: Uploads, host: Host) -> None:
    async for attempt in every(
        IDLE_SECONDS, "upload expiry", host.clock, host.logger, complaint="an abandoned upload was not deleted"
    ):
        with attempt:
            uploads.expire()
