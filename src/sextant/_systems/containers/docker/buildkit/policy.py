"""Applies the cluster's image policies to the images that a build uses.

BuildKit asks a build's policy session about each source before it reads it: base images, those of ``COPY --from``, and
the front end that ``# syntax=`` names. The engine serves that session. It has a tag resolved to a digest, asks the
cluster whether it would run that image, and pins the build to the digest, so that the tag cannot move meanwhile.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import JOBS
from sextant._shared.kube.client.rest import WriteOptions
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, GrpcServer, Health, Services, Status, UnaryCall
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.server import UnixListener
from sextant._systems.containers.docker.buildkit import upgrades
from sextant._systems.containers.docker.buildkit.protocol import MESSAGE_BYTES, MESSAGES, Message, encode, read_map
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import ForbiddenError
from sextant._systems.containers.docker.images.names import familiar, parse_name
from sextant._systems.containers.docker.objects import NAMESPACE
from sextant._systems.containers.runtime.image.verification import Verifiers
from sextant._systems.containers.runtime.plugins.graph import Plugins

if TYPE_CHECKING:
    from sextant._systems.containers.runtime.image.transfer import Transfer

_CHECK = "/moby.buildkit.v1.sourcepolicy.policysession.PolicyVerifier/CheckPolicy"
_IMAGE_SCHEME = "docker-image://"
_BLOB_SCHEME = "docker-image+blob://"
_AGENT_ATTRIBUTE = "http.header.user-agent"
_ALLOW, _CONVERT = 0, 2
_UNKNOWN_IMAGE = f"sha256:{'0' * 64}"
_POLICY_VERIFIER = "policy"
"""The node's verifier for the policies that admission has applied already, and with the cluster's pull secrets."""


@asynccontextmanager
async def guarding(daemon: Daemon, channel: GrpcChannel, request: Message) -> AsyncIterator[None]:
    """Give a ``SolveRequest`` a policy session, which lasts as long as the block.

    The cluster is asked only once the build runs, since a client gives up on a build that has not begun in seconds.

    Raises:
        ForbiddenError: the cluster restricts images, but the client has a policy session, and BuildKit asks only one.

    """
    if request.policy_session:
        if await _restricts_images(daemon):
            raise ForbiddenError(
                "a build cannot have a source policy of its own while the cluster has image policies: "
                "add --policy disabled=true"
            )
        yield
        return
    request.policy_session = secrets.token_hex(16)
    services = Services(message_bytes=MESSAGE_BYTES)
    services.unary(_CHECK, _Verifier(daemon, read_map(request.options).get("image-resolve-mode", "")).check)
    Health().register(services)
    socket = daemon.socket.with_name(f"bk-{request.policy_session[:8]}.sock")
    server = GrpcServer(services, [UnixListener(str(socket), 0o600)], clock=daemon.clock, guard=None)
    metadata = [(f"{upgrades.SESSION_HEADER}uuid", request.policy_session)]
    metadata.append((f"{upgrades.SESSION_HEADER}grpc-method", _CHECK))
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(running({"policy session": server}, clock=daemon.clock))
        stream = await stack.enter_async_context(upgrades.connected(socket))
        session = asyncio.create_task(upgrades.carry_session(channel, metadata, stream), name="policy session")
        stack.push_async_callback(asyncio.wait, [session])
        stack.callback(session.cancel)
        yield


class _Verifier:
    """Judges the sources of one build. ``resolve_mode`` says whether it prefers the node's images to a registry's."""

    def __init__(self, daemon: Daemon, resolve_mode: str) -> None:
        self._daemon = daemon
        self._resolve_mode = resolve_mode
        self._is_restricted: bool | None = None
        self._admitted: set[Reference] = set()

    async def check(self, encoded: bytes, _call: UnaryCall) -> bytes:
        try:
            return encode(await self._decide(MESSAGES["PolicyRequest"].FromString(encoded)))
        except (SextantError, TransportError, OSError) as error:
            raise GrpcError(Status.UNKNOWN, one_sentence(error)) from error

    async def _decide(self, request: Message) -> Message:
        response = MESSAGES["PolicyResponse"]
        source = request.resolved.source
        if _AGENT_ATTRIBUTE in map(str.lower, read_map(source.attributes)):
            raise ForbiddenError("a build cannot set the User-Agent of a download: Sextant's own ports know it by that")
        if not source.identifier.startswith((_IMAGE_SCHEME, _BLOB_SCHEME)):
            return response(decision={"action": _ALLOW})
        if self._is_restricted is None:
            self._is_restricted = await _restricts_images(self._daemon)
        if not self._is_restricted:  # so that BuildKit does not blame a policy for an image that it cannot find
            return response(decision={"action": _ALLOW})
        if source.identifier.startswith(_BLOB_SCHEME):  # a policy judges an image's signatures, and a layer has none
            raise ForbiddenError(f"a build cannot read {source.identifier} while the cluster has image policies")
        image = parse_name(source.identifier.removeprefix(_IMAGE_SCHEME))
        if image.digest:
            await self._admit(image.with_digest(image.digest))
            return response(decision={"action": _ALLOW})
        if digest := request.resolved.image.digest:  # BuildKit asks again about the pinned source
            pinned = {"identifier": f"{source.identifier}@{digest}", "attributes": source.attributes}
            return response(decision={"action": _CONVERT, "update": pinned})
        mode = read_map(source.attributes).get("image.resolvemode", self._resolve_mode)
        platform = request.platform if request.HasField("platform") else None
        return response(request={"source": source, "platform": platform, "resolve_mode": mode})

    async def _admit(self, image: Reference) -> None:
        if image in self._admitted:
            return
        if objection := await _objection(self._daemon, str(image)):
            raise ForbiddenError(f"the cluster does not admit the base image {familiar(image)}: {objection}")
        await self._verify_as_a_pull(image)
        self._admitted.add(image)

    async def _verify_as_a_pull(self, image: Reference) -> None:
        """Ask the verifiers of the node's pulls, unless the node has the image."""
        verifiers = _other_verifiers(self._daemon)
        images = self._daemon.metadata.images
        if verifiers and not images.find(str(image)) and not images.find(image.digest):
            transfer: Transfer = self._daemon.plugin("transfer")
            async with transfer.connect(image, Credentials()) as repository:
                top, _ = await repository.manifest(image.digest)
                await verifiers.verify(image, top, repository)


async def _restricts_images(daemon: Daemon) -> bool:
    """Whether the node has a verifier, or the cluster refuses an image without a name, as any image policy makes it."""
    return bool(_other_verifiers(daemon) or await _objection(daemon, _UNKNOWN_IMAGE))


def _other_verifiers(daemon: Daemon) -> Verifiers:
    plugins = Plugins("image-verifier", daemon.context.plugins)
    others = {name: verifier for name, verifier in plugins.items() if name != _POLICY_VERIFIER}
    return Verifiers(others, plugins.failures, daemon.clock)


async def _objection(daemon: Daemon, image: str) -> str:
    """Return why the cluster would not run an image, or "". A Job passes the same policies as a pod, but no quota."""
    pod = {"restartPolicy": "Never", "containers": [{"name": "base", "image": image}]}
    job = {"metadata": {"generateName": "build-"}, "spec": {"template": {"spec": pod}}}
    try:
        await daemon.client.create(JOBS, job, NAMESPACE, options=WriteOptions(dry_run=True))
    except StatusError as error:
        return one_sentence(error)
    return ""
