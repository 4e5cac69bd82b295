"""Fetches and verifies the modules of WasmPlugins in the control plane, once for all proxies."""

import asyncio
import base64
import gzip
import io
import tarfile
import zlib
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from hashlib import sha256
from typing import Final
from urllib.parse import unquote
from weakref import WeakValueDictionary

from sextant._shared.foundation.clock import call_later, timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.fair_limiter import FairLimiter
from sextant._shared.images.artifacts import WASM_TYPES
from sextant._shared.images.errors import ImageError, VerificationError
from sextant._shared.images.locations import fetch_file
from sextant._shared.images.oci.manifest import Index, parse_manifest
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.policy.model import KIND, Policy, parse_policy
from sextant._shared.images.policy.verifier import verify_image
from sextant._shared.images.remote.access import Access, secret_credentials
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.kube.client.egress import egress_policy
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, NAMESPACES, SECRETS, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.egress import EgressPolicy
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.push_context import Key, World
from sextant._systems.mesh.model.wasm_modules import FETCHER, WASM_MODULE, Module, ModuleRequest, module_request
from sextant._systems.mesh.sources.module_cache import ModuleCache

MAX_MODULE_BYTES: Final = 32 << 20
MAX_NAMESPACE_BYTES: Final = 128 << 20
"""The most that one namespace's modules may take together, as they are held in memory."""
MAX_FETCHES: Final = 16
MAX_NAMESPACE_FETCHES: Final = 4
FETCH_SECONDS: Final = 60.0
_NO_ANSWER: Final = Module(error=f"no answer within {FETCH_SECONDS:.0f} s")
_POLICIES: Final = ResourceType("policy.sigstore.dev", "v1beta1", "clusterimagepolicies", KIND, namespaced=False)
_STRICT_LABEL: Final = "policy.sigstore.dev/include"
_MAGIC: Final = b"\0asm"


class WasmFetcher:
    """Keeps the model supplied with each plugin's module. One that cannot be had is reported, and tried again.

    Modules are verified like images: by their digest, the ClusterImagePolicies and the egress policy. While a fetch
    fails for another reason than its verification, the copy in ``cache`` is used.
    """

    def __init__(
        self,
        world: World,
        changed: Callable[[str], None],
        host: Host,
        client: RestClient | None = None,
        cache: ModuleCache | None = None,
    ) -> None:
        self._cache = cache
        self._client = client
        self._world = world
        self._changed = changed
        self._host = host
        self._followed: dict[Key, ModuleRequest] = {}
        self._tasks: WeakValueDictionary[Key, asyncio.Task[None]] = WeakValueDictionary()
        self._limiter = FairLimiter(MAX_FETCHES, MAX_NAMESPACE_FETCHES)
        world.put(FETCHER)

    def review(self) -> None:
        """Start fetching for new and changed plugins, and forget the modules of the others."""
        wanted = {plugin.key: module_request(plugin) for plugin in self._world.all("WasmPlugin")}
        for key in [key for key, request in self._followed.items() if wanted.get(key) != request]:
            del self._followed[key]
            if task := self._tasks.pop(key, None):
                task.cancel()  # frees its turn
            self._world.remove((WASM_MODULE, *key[1:]))
        for key in wanted.keys() - self._followed.keys():
            self._followed[key] = wanted[key]
            self._host.spawn(self._follow(key, wanted[key]), name="wasm module")
        if self._cache:
            self._cache.prune(wanted.values())

    async def _follow(self, key: Key, request: ModuleRequest) -> None:
        backoff = Backoff(initial=1, maximum=60)
        while self._followed.get(key) is request:
            if (plugin := self._world.peek(*key)) is None:
                del self._followed[key]
                return
            if task := asyncio.current_task():
                self._tasks[key] = task
            # proxies wait for a first outcome, so one is due in time however long the queue is
            interim = await self._kept(request) or _NO_ANSWER
            give_up = partial(self._give_up_waiting, plugin, request, interim)
            overdue = call_later(self._host.clock, FETCH_SECONDS, give_up)
            try:
                module = await self._attempt(plugin, request)
            finally:
                overdue.cancel()
            kept = await self._kept(request) if module.error else None
            if kept:
                self._host.logger.warning("%s: using the kept copy of %s: %s", plugin.origin, request.url, module.error)
            self._publish(plugin, request, kept or module)
            if not module.error:
                if self._cache and module.code:
                    await asyncio.to_thread(self._cache.write, request, base64.b64decode(module.code))
                return
            await self._host.clock.sleep(backoff.next())

    async def _kept(self, request: ModuleRequest) -> Module | None:
        code = await asyncio.to_thread(self._cache.read, request) if self._cache else None
        return Module(base64.b64encode(code).decode()) if code else None

    async def _attempt(self, plugin: Config, request: ModuleRequest) -> Module:
        turn = nullcontext() if request.url.startswith("file://") else self._limiter.hold(plugin.namespace)
        try:
            async with turn, timeout(self._host.clock, FETCH_SECONDS):
                return await self._fetch(plugin, request)
        except TimeoutError:
            return _NO_ANSWER
        except Exception as error:  # noqa: BLE001 - a tenant's URL and bytes must not end the control plane
            if self._cache and isinstance(error, VerificationError):
                self._cache.discard(request)
            return Module(error=str(error) or repr(error))

    def _give_up_waiting(self, plugin: Config, request: ModuleRequest, interim: Module) -> None:
        if self._world.peek(WASM_MODULE, plugin.namespace, plugin.name) is None:
            self._publish(plugin, request, interim)

    def _publish(self, plugin: Config, request: ModuleRequest, module: Module) -> None:
        """Put an outcome into the model, unless it is there already or the plugin now asks for something else."""
        held = self._world.peek(WASM_MODULE, plugin.namespace, plugin.name)
        if self._followed.get(plugin.key) is not request or (held and held.spec["module"] == module):
            return
        if module.error:
            self._host.logger.warning("%s: cannot use %s: %s", plugin.origin, request.url, module.error)
        self._world.put(Config(WASM_MODULE, plugin.namespace, plugin.name, {"request": request, "module": module}))
        self._changed(WASM_MODULE)

    async def _fetch(self, plugin: Config, request: ModuleRequest) -> Module:
        scheme, _, location = request.url.partition("://")
        is_strict = await self._is_strict(plugin.namespace)
        if scheme == "oci":
            packed = await self._pull(plugin, request, is_strict=is_strict)
        elif is_strict:
            raise VerificationError(f"the namespace has the label {_STRICT_LABEL}, and image policies need oci://")
        elif scheme in ("http", "https"):
            packed = await fetch_file(request.url, MAX_MODULE_BYTES, egress=self._egress(plugin))
        elif scheme != "file" or not location:
            raise ImageError("the url must be of the form oci://, https://, http:// or file://")
        elif request.sha256:
            raise VerificationError("the sha256 of a file in the proxy's container cannot be checked")
        else:
            return Module(path=unquote(location))
        code = await asyncio.to_thread(unpack, packed)
        if scheme != "oci":
            _check_digest(request, sha256(code).hexdigest())
        if len(code) + self._held_beside(plugin) > MAX_NAMESPACE_BYTES:
            raise ImageError(f"the modules of its namespace would exceed {MAX_NAMESPACE_BYTES} bytes")
        return Module(base64.b64encode(code).decode())

    def _held_beside(self, plugin: Config) -> int:
        """Return the size of the modules of the other plugins in a plugin's namespace."""
        others = (held for held in self._world.all(WASM_MODULE, plugin.namespace) if held.name != plugin.name)
        return sum(len(held.spec["module"].code) for held in others) * 3 // 4

    async def _is_strict(self, name: str) -> bool:
        """Whether a namespace demands image policies. The API server is asked too, as the model may not know yet."""
        known = self._world.peek("Namespace", "", name)
        stored = await find(self._client, NAMESPACES, name) if self._client else None
        labels = (known.labels if known else {}, (stored["metadata"].get("labels") if stored else None) or {})
        return any(found.get(_STRICT_LABEL) == "true" for found in labels)

    async def _pull(self, plugin: Config, request: ModuleRequest, *, is_strict: bool) -> bytes:
        """Return the layer with the module: that of a Wasm artifact, or the last of an image."""
        reference, policies = parse_reference(request.url.removeprefix("oci://")), await self._policies()
        egress = None if any(policy.names_registry(reference) for policy in policies) else self._egress(plugin)
        access = Access(await self._credentials(plugin, request.secret), clock=self._host.clock, egress=egress)
        async with access.open(reference) as repository:
            top, data = await repository.manifest(reference.target)
            _check_digest(request, top.digest.removeprefix("sha256:"))
            verdict = await verify_image(
                reference.with_digest(top.digest), repository, policies, must_be_covered=is_strict
            )
            for warning in verdict.warnings:
                self._host.logger.warning("%s: %s", plugin.origin, warning)
            manifest = parse_manifest(data, top.media_type)
            if isinstance(manifest, Index):  # a module is the same on every platform
                for entry in [entry for entry in manifest.manifests if entry.platform.get("os") != "unknown"][:1]:
                    manifest = parse_manifest((await repository.manifest(entry.digest))[1], entry.media_type)
            if isinstance(manifest, Index) or not manifest.layers:
                raise ImageError(f"{reference} has no layer")
            layer = next((layer for layer in manifest.layers if layer.media_type in WASM_TYPES), manifest.layers[-1])
            if layer.size > MAX_MODULE_BYTES:
                raise ImageError(f"its layer has {layer.size} bytes, the limit is {MAX_MODULE_BYTES}")
            return await repository.blob(layer)

    async def _policies(self) -> list[Policy]:
        if self._client is None or not await find(self._client, CUSTOMRESOURCEDEFINITIONS, _POLICIES.group_resource):
            return []
        return [parse_policy(item) async for page in self._client.list_pages(_POLICIES) for item in page["items"]]

    async def _credentials(self, plugin: Config, name: str) -> dict[str, Credentials]:
        if not name:
            return {}
        if self._client is None or (secret := await find(self._client, SECRETS, name, plugin.namespace)) is None:
            raise ImageError(f"the cluster has no Secret {plugin.namespace}/{name}")
        return secret_credentials([secret])

    def _egress(self, plugin: Config) -> EgressPolicy:
        """Return a plugin's egress policy. One from a file is the administrator's, so it may use loopback addresses."""
        if self._client is None or not plugin.uid:
            return EgressPolicy().trusting("127.0.0.0/8", "::1")
        return egress_policy(self._client)


def _check_digest(request: ModuleRequest, found: str) -> None:
    if request.sha256 not in ("", found):
        raise VerificationError(f"its sha256 is {found}, and the plugin expects {request.sha256}")


def unpack(data: bytes) -> bytes:
    """Return the Wasm module in ``data``, which may be gzipped, and may be a tar archive with a ``plugin.wasm``.

    Raises:
        ImageError: there is no module, or it is larger than ``MAX_MODULE_BYTES``.

    """
    try:
        if data.startswith(b"\x1f\x8b"):
            data = gzip.GzipFile(fileobj=io.BytesIO(data)).read(MAX_MODULE_BYTES + 1)
        if len(data) > MAX_MODULE_BYTES:
            raise ImageError(f"it unpacks to more than {MAX_MODULE_BYTES} bytes")
        if not data.startswith(_MAGIC):
            with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
                files = [member for member in archive if member.isfile() and member.name.endswith(".wasm")]
                named = [member for member in files if member.name.rpartition("/")[2] == "plugin.wasm"] or files
                data = data[named[0].offset_data :][: named[0].size] if named else b""
    except (OSError, EOFError, zlib.error, tarfile.TarError) as error:
        raise ImageError(f"it is neither a Wasm module nor an archive with one: {error}") from error
    if not data.startswith(_MAGIC):
        raise ImageError("its archive has no Wasm module plugin.wasm")
    return data
