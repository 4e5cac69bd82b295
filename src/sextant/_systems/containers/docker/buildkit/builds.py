"""``POST /build?version=2``: a build for a client that does not speak gRPC, such as Tilt or Terraform's provider.

The parameters become a ``SolveRequest`` for the Dockerfile front end. The context is in the client's session, at a URL,
or in the request's body, which BuildKit then fetches from a server that lasts as long as the build.
"""

import asyncio
import base64
import secrets
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from pathlib import Path

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc import GrpcError
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.containers.docker.buildkit.exports import DIGEST
from sextant._systems.containers.docker.buildkit.protocol import MESSAGES, Message, read_map, write_map
from sextant._systems.containers.docker.buildkit.relay import Relay
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.images.messages import Messages
from sextant._systems.containers.docker.images.uploads import received
from sextant._systems.containers.docker.model import hosts
from sextant._systems.containers.docker.model.decoding import Body, decode

type Query = Mapping[str, list[str]]
_UNSET = ("", "0", "false", "no", "none")
_COPIED = {"target": "target", "platform": "platform", "cgroupparent": "cgroup-parent"}
"""The front end's option for each parameter that needs no translation."""
_READ_BYTES = 1 << 20


class _Output(Body):
    type: str = ""
    attrs: dict[str, str] | None = None


class _Ulimit(Body):
    name: str = ""
    soft: int = 0
    hard: int = 0


async def build(relay: Relay, query: Query, body: AsyncIterator[bytes]) -> Messages:
    """Run a build. Its messages have BuildKit's progress, encoded, and at the end the image's ID."""
    request = _solve_request(query, relay.buildkit.network.gateway)
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(relay.buildkit.connection())
        context = _text(query, "remote") or await stack.enter_async_context(_offered(relay.buildkit.daemon, body))
        if context != "client-session":
            request.options.add(key="context", value=context)
        makes_image = any(exporter.type in ("moby", "image") for exporter in request.exporters)
        solving = asyncio.create_task(relay.solve(request), name="build")
        stack.push_async_callback(asyncio.wait, [solving])
        stack.callback(solving.cancel)
        with suppress(GrpcError):  # a build that is refused has no progress; its own error says why
            async with aclosing(relay.progress(request.ref)) as statuses:
                async for status in statuses:
                    yield {"id": "moby.buildkit.trace", "aux": base64.b64encode(status).decode()}
        try:
            response = await solving
        except GrpcError as error:
            raise DockerError(error.message) from error
    if makes_image:
        yield {"id": "moby.image.id", "aux": {"ID": read_map(response.results)[DIGEST]}}


def _text(query: Query, key: str) -> str:
    return query.get(key, [""])[0]


def _solve_request(query: Query, gateway: str) -> Message:
    if _text(query, "remote") == "upload-request" or _text(query, "buildid").startswith("upload-request:"):
        raise InvalidParameterError("a context in a second request is not supported by Sextant: send it as the body")
    if _text(query, "squash").lower() not in _UNSET:
        raise InvalidParameterError("the build option squash is not supported by Sextant")
    request = MESSAGES["SolveRequest"](ref=secrets.token_hex(13), frontend="dockerfile.v0")
    request.session = _text(query, "session")
    options = _options(query) | _network_options(query, gateway)
    write_map(request.options, options)
    if options.get("force-network-mode") == "host":
        request.entitlements.append("network.host")
    if options.get("build-arg:BUILDKIT_INLINE_CACHE", "").lower() in ("1", "t", "true"):
        request.cache.exports.add(type="inline")
    output, *others = decode(_text(query, "outputs").encode(), list[_Output]) or [_Output("moby")]
    if others:
        raise InvalidParameterError("multiple outputs not supported")
    if output.type != "cacheonly":
        tags = ",".join(filter(None, query.get("t", ()))) if output.type in ("moby", "image") else ""
        exporter = request.exporters.add(type="moby" if output.type == "image" else output.type)
        write_map(exporter.attributes, (output.attrs or {}) | ({"name": tags} if tags else {}))
    return request


def _options(query: Query) -> dict[str, str]:
    arguments = decode(_text(query, "buildargs").encode(), dict[str, str | None])
    labels = decode(_text(query, "labels").encode(), dict[str, str])
    limits = decode(_text(query, "ulimits").encode(), list[_Ulimit])
    given = {option: _text(query, key) for key, option in _COPIED.items()} | {
        "filename": _text(query, "dockerfile"),
        "cache-from": ",".join(decode(_text(query, "cachefrom").encode(), list[str])),
        "shm-size": _text(query, "shmsize").lstrip("0"),
        "ulimit": ",".join(f"{limit.name}={limit.soft}:{limit.hard}" for limit in limits),
        "image-resolve-mode": "local" if _text(query, "pull").lower() in _UNSET else "pull",
    }
    options = {option: value for option, value in given.items() if value not in ("", ".")}
    options |= {f"build-arg:{name}": value for name, value in arguments.items() if value is not None}
    options |= {f"label:{name}": value for name, value in labels.items()}
    if _text(query, "nocache").lower() not in _UNSET:
        options["no-cache"] = ""
    return options


def _network_options(query: Query, gateway: str) -> dict[str, str]:
    mode = _text(query, "networkmode")
    if mode not in ("", "default", "host", "none"):
        raise InvalidParameterError(f'network mode "{mode}" not supported by buildkit')
    options = {"force-network-mode": mode} if mode in ("host", "none") else {}
    if entries := list(filter(None, query.get("extrahosts", ()))):
        hosts.validate({"ExtraHosts": entries})
        pairs = (entry.split(":", 1) for entry in entries)
        lines = (f"{name}={gateway if address == hosts.HOST_GATEWAY else address}" for name, address in pairs)
        options["add-hosts"] = ",".join(lines)
    return options


@asynccontextmanager
async def _offered(daemon: Daemon, body: AsyncIterator[bytes]) -> AsyncIterator[str]:
    """Yield a URL of ``body``. Other users of the machine can reach the server, but do not know the path."""
    path = f"/context/{secrets.token_hex(32)}"
    async with received(daemon, body) as archive:

        async def answer(request: Request) -> Reply:
            is_known = secrets.compare_digest(request.path.encode(), path.encode())
            return Response(200, [], _read(archive)) if is_known else Response(404)

        server = HttpServer(answer, [TCPListener("127.0.0.1", 0, serves_every_user=True)], clock=daemon.clock)
        async with running({"build context": server}, clock=daemon.clock):
            yield f"http://127.0.0.1:{server.addresses[0][1]}{path}"


async def _read(path: Path) -> AsyncIterator[bytes]:
    with path.open("rb") as file:
        while piece := await asyncio.to_thread(file.read, _READ_BYTES):
            yield piece
