"""The routes about images, registries and builds."""

import logging
from collections import deque
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING

import orjson

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.reference import Reference, is_digest
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.containers.docker.api.calls import JSON_TYPE, Call, Routes, json_reply
from sextant._systems.containers.docker.errors import InvalidParameterError, UnsupportedError
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.images import archives, creation, logins, registries, views
from sextant._systems.containers.docker.images.building.options import parse_options
from sextant._systems.containers.docker.images.building.session import Build
from sextant._systems.containers.docker.images.messages import Messages, failure, output
from sextant._systems.containers.docker.images.names import (
    parse_name,
    parse_platform,
    parse_tag,
    repository_of,
    require_host_platform,
)
from sextant._systems.containers.docker.images.removal import PRUNE_FILTERS, Removal
from sextant._systems.containers.docker.model import fields
from sextant._systems.containers.docker.model.decoding import decode, parse_json

if TYPE_CHECKING:
    from sextant._systems.containers.docker.buildkit import builds as buildkit_builds
else:
    buildkit_builds = DeferredModule("sextant._systems.containers.docker.buildkit.builds")

logger = logging.getLogger("sextant.docker")

ROUTES = Routes()
_QUIET_MESSAGES = 1000
"""How much of its output a quiet build shows if it fails."""


@ROUTES.on("GET", "/images/json")
async def list_images(call: Call) -> Reply:
    filters = call.filters(views.LIST_FILTERS)
    if call.version < (1, 41) and call.text("filter"):
        values = {name: filters.get(name) for name in views.LIST_FILTERS if filters.get(name)}
        values.setdefault("reference", []).append(call.text("filter"))
        filters = Filters(orjson.dumps(values).decode())
    listed = views.summaries(
        call.engine.images.catalog, filters, with_parents=call.flag("all"), with_shared_size=call.flag("shared-size")
    )
    for summary in listed:
        if call.version < (1, 43) and not (summary["RepoTags"] or summary["RepoDigests"]):
            summary.update(RepoTags=["<none>:<none>"], RepoDigests=["<none>@<none>"])
        if call.version < (1, 44):
            summary["VirtualSize"] = summary["Size"]
    return json_reply(listed)


@ROUTES.on("GET", "/images/search")
async def search(_call: Call) -> Reply:
    raise UnsupportedError("Sextant does not support searching Docker Hub")


@ROUTES.on("GET", "/images/{name}/json")
async def inspect(call: Call) -> Reply:
    catalog = call.engine.images.catalog
    return json_reply(views.inspect(catalog, catalog.get(call.name), call.version))


@ROUTES.on("GET", "/images/{name}/history")
async def history(call: Call) -> Reply:
    catalog = call.engine.images.catalog
    return json_reply(views.history(catalog, catalog.get(call.name)))


@ROUTES.on("POST", "/images/{name}/tag")
async def tag(call: Call) -> Reply:
    catalog = call.engine.images.catalog
    reference = parse_tag(call.text("repo"), call.text("tag"))
    catalog.tag(catalog.get(call.name), reference)
    return Response(201)


@ROUTES.on("DELETE", "/images/{name}")
async def remove(call: Call) -> Reply:
    if not call.name.strip():
        raise InvalidParameterError("image name cannot be blank")
    catalog = call.engine.images.catalog
    removal = await Removal.begin(catalog, call.engine.store)
    removal.remove(call.name, is_forced=call.flag("force"), with_parents=not call.flag("noprune"))
    await catalog.node.collect_in_thread()
    return json_reply(removal.report)


@ROUTES.on("POST", "/images/prune")
async def prune(call: Call) -> Reply:
    catalog = call.engine.images.catalog
    removal = await Removal.begin(catalog, call.engine.store)
    removal.prune(call.filters(PRUNE_FILTERS))
    await catalog.node.collect_in_thread()
    catalog.daemon.events.publish("image", "prune", "", {"reclaimed": str(removal.freed_bytes)})
    return json_reply({"ImagesDeleted": removal.report or None, "SpaceReclaimed": removal.freed_bytes})


@ROUTES.on("POST", "/images/create")
async def pull_or_import(call: Call) -> Reply:
    catalog = call.engine.images.catalog
    require_host_platform(call.text("platform"))
    if name := call.text("fromImage").removesuffix(":"):
        reference, platform = _remote_name(name, call.text("tag")), parse_platform(call.text("platform"))
        return await _stream(registries.pull(catalog, reference, _login(call), platform))
    if call.text("fromSrc") != "-":
        raise InvalidParameterError(
            "importing from a URL is not supported by Sextant: send the archive, with fromSrc=-"
        )
    wanted = _new_image(call, call.text("message") or "Imported from -")
    image = await creation.import_files(catalog, call.request.body_stream, wanted)
    return Response(200, [JSON_TYPE], _encode({"status": image.id}))


@ROUTES.on("POST", "/images/{name}/push")
async def push(call: Call) -> Reply:
    reference = _remote_name(call.name, call.text("tag"))
    return await _stream(registries.push(call.engine.images.catalog, reference, _login(call)))


@ROUTES.on("POST", "/auth")
async def log_in(call: Call) -> Reply:
    await registries.check_login(call.engine.images.catalog, decode(await call.json_body(), logins.Login))
    return json_reply({"IdentityToken": "", "Status": "Login Succeeded"})


@ROUTES.on("GET", "/distribution/{name}/json")
async def inspect_remote(call: Call) -> Reply:
    return json_reply(await registries.describe(call.engine.images.catalog, parse_name(call.name), _login(call)))


@ROUTES.on("POST", "/images/load")
async def load(call: Call) -> Reply:
    try:
        return await _stream(archives.load(call.engine.images.catalog, call.request.body_stream))
    except SextantError as error:  # Docker reports even an early one as a message
        return Response(200, [JSON_TYPE], _encode(failure(error)))


@ROUTES.on("GET", "/images/get")
@ROUTES.on("GET", "/images/{name}/get")
async def save(call: Call) -> Reply:
    catalog = call.engine.images.catalog
    images = archives.select(catalog, [call.name] if call.name else call.query.get("names", ()))
    return Response(200, [("content-type", "application/x-tar")], archives.save(catalog, images))


@ROUTES.on("POST", "/commit")
async def commit(call: Call) -> Reply:
    catalog, store = call.engine.images.catalog, call.engine.store
    body = await call.json_body()
    document = parse_json(body.strip() or b"null")
    config = None if document in (None, {}) else fields.omit_empty(fields.read_config(document))
    wanted = _new_image(call, call.text("comment"))
    container = store.get(call.text("container"))
    image = await creation.commit(catalog, store, container, wanted, config, pauses=call.flag("pause", default=True))
    return json_reply({"Id": image.id}, 201)


@ROUTES.on("POST", "/build")
async def build(call: Call) -> Reply:
    if call.text("version") == "2":
        return await _stream(buildkit_builds.build(await call.engine.relay(), call.query, call.request.body_stream))
    catalog = call.engine.images.catalog
    credentials = logins.parse_logins(call.request.headers.get("x-registry-config"))
    messages = Build(catalog, parse_options(call.query, catalog), credentials).run(call.request.body_stream)
    return await _stream(_quiet(messages) if call.flag("q") else messages)


def _login(call: Call) -> Credentials:
    return logins.parse_login(call.request.headers.get("x-registry-auth"))


def _remote_name(name: str, target: str) -> Reference:
    """Return what to pull or push. ``target`` is a tag or a digest; without any, all tags are meant."""
    reference = parse_name(name)
    if is_digest(target) or reference.digest:
        return reference.with_digest(target if is_digest(target) else reference.digest)
    return parse_tag(name, target) if target or name != repository_of(name) else replace(reference, tag="")


def _new_image(call: Call, comment: str) -> creation.NewImage:
    reference = parse_tag(call.text("repo"), call.text("tag")) if call.text("repo") else None
    return creation.NewImage(reference, call.query.get("changes", ()), comment, call.text("author"))


async def _quiet(messages: Messages) -> Messages:
    """Reduce a build's messages to the image's ID, unless it fails."""
    held: deque[JSONObject] = deque(maxlen=_QUIET_MESSAGES)
    try:
        async with aclosing(messages):
            async for message in messages:
                held.append(message)
                if "aux" in message:
                    yield output(message["aux"]["ID"])
    except SextantError:
        for message in held:
            yield message
        raise


async def _stream(messages: Messages) -> Reply:
    """Answer with an operation's messages. A failure before the first gets an HTTP status, a later one a message."""
    first = await anext(messages, None)

    async def lines() -> AsyncIterator[bytes]:
        try:
            async with aclosing(messages):
                if first is not None:
                    yield _encode(first)
                async for message in messages:
                    yield _encode(message)
        except Exception as error:
            if not isinstance(error, SextantError):
                logger.exception("an operation on images has failed")
            yield _encode(failure(error))

    return Response(200, [JSON_TYPE], lines())


def _encode(message: JSONObject) -> bytes:
    return orjson.dumps(message) + b"\r\n"
