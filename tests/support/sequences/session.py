"""Plays one sequence on one server, and returns observations in which generated values are symbols."""

import asyncio
import contextlib
import re

import orjson

from tests.support.sequences.kinds import merged

_METHODS = {"create": "POST", "update": "PUT", "replace": "PUT", "delete": "DELETE", "deletecollection": "DELETE"}
PATCH_TYPES = {
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "jsonpatch": "application/json-patch+json",
    "apply": "application/apply-patch+yaml",
}
_GENERATED = [
    (re.compile(pattern), symbol)
    for pattern, symbol in {
        r"20(?!20)\d\d-\d\d-\d\dT[\d:.]+Z": "$TIME",
        r"10\.0\.0\.\d+": "$IP",
        r'odePort":3\d{4}': 'odePort":30000',
        r"X509SHA256=\w+": "$CERTIFICATE",
        r'"continue":"[^"]+"': '"continue":"$TOKEN"',
        r"(generated\d+-)\w{5}": r"\1$SUFFIX",
        r"(ResourceVersion in [a-z ]+(?:: |\())\d+": r"\1$VERSION",
    }.items()
]
# A pattern that starts with a literal is found many times faster.
_UID_END = re.compile(r"-[0-9a-f]{4}-[-0-9a-f]{22}")
_VERSION = re.compile(r'("resourceVersion":")(\d+)')
_LAST = "the-end"
_WATCH_SECONDS = 90


class Session:
    """A UID or resource version is named after the write that stored it, so a needless or missing write shows."""

    def __init__(self, server, kind, namespace):
        self._server = server
        self._kind = kind
        self._namespace = namespace
        self._collection = kind.collection(kind.versions[0], namespace)
        self._reviews = namespace if kind.is_namespaced else kind.plural
        self._stored = {}
        self._symbols = {}
        self._watches = []
        self._start = ""
        self._list_versions = {}
        self.writes = 0

    async def begin(self, *, has_webhooks):
        metadata = {"name": self._namespace, "labels": {"webhooks": str(has_webhooks)}}
        namespace = await self._server.must("POST", "/api/v1/namespaces", {"metadata": metadata})
        self._start = namespace["metadata"]["resourceVersion"]
        self._symbols[self._start] = "$START"
        for version in self._kind.versions:
            seen = await self._watch(self._kind.collection(version, self._namespace), {"resourceVersion": self._start})
            assert seen["code"] == 200, seen

    async def play(self, request):
        path = self._kind.collection(request.version, self._namespace)
        if request.action not in ("create", "list", "watch", "deletecollection"):
            path = f"{path}/{request.name}/{request.subresource}".rstrip("/")
        query, body = self._resolved(request)
        if request.verb == "watch":
            seen = await self._watch(path, query)
        elif request.verb == "list":
            seen = await self._pages(path, query)
        elif request.verb == "get":
            seen = await self._server.send("GET", path)
        else:
            seen = await self._write(request, path, query, body)
        return self._symbolic(seen)

    async def events(self):
        """Return the events of each watch, up to that of an object which is created to mark the end."""
        header = {"apiVersion": self._kind.versions[0], "metadata": {"name": _LAST, "labels": {"tier": "a"}}}
        self._stored[_LAST] = await self._server.must("POST", self._collection, self._kind.object | header)
        return self._symbolic({"events": [await _events_of(watch) for watch in self._watches]})

    async def note_rewrite(self, name):
        """Let later lists at this object's version show the present, as they do on a server that has just stored it."""
        if obj := self._stored.get(name):  # no request names a generated object
            listed = await self._server.must("GET", self._collection)
            self._list_versions[obj["metadata"]["resourceVersion"]] = listed["metadata"]["resourceVersion"]

    async def close(self):
        for watch in self._watches:
            await watch.stream.close()
        if not self._kind.is_namespaced or self._kind.plural == "services":  # later sequences need names and addresses
            await self._delete_all()
        self._server.reviews.pop(self._reviews, None)

    async def _delete_all(self):
        for name, obj in self._stored.items():
            path = f"{self._collection}/{name}"
            await self._server.send("DELETE", path, {"gracePeriodSeconds": 0, "propagationPolicy": "Background"})
            if obj["metadata"].get("finalizers"):
                patch = {"metadata": {"finalizers": None, "annotations": None}}
                await self._server.send("PATCH", path, patch, content_type=PATCH_TYPES["merge"])

    def _resolved(self, request):
        stored = self._stored.get(request.name, {"metadata": {"name": request.name}, **self._kind.object})
        text = orjson.dumps([request.query, request.body]).decode()
        text = text.replace("$UID", stored["metadata"].get("uid", "none"))
        text = text.replace("$VERSION", stored["metadata"].get("resourceVersion", "$START"))
        query, body = orjson.loads(text.replace("$START", self._start))
        if request.verb == "update" and request.subresource != "scale":
            body = merged({**stored, "apiVersion": request.version}, body)
        return query, body

    async def _watch(self, path, query):
        """Open a watch and read its initial events, so that the next write cannot become one of them."""
        watch = await self._server.watch(path, query)
        if watch.stream.status != 200:
            return {"code": watch.stream.status, "reply": await watch.next()}
        self._watches.append(watch)
        if "resourceVersion" in query:
            return {"code": 200}
        selectors = {name: value for name, value in query.items() if name.endswith("Selector")}
        listed = await self._server.must("GET", path, query=selectors)
        if count := len(listed["items"]) + ("sendInitialEvents" in query):
            return {"code": 200, "events": await _events_of(watch, count)}
        await self._watches.pop().stream.close()  # nothing tells when this one has begun
        return {"code": 200}

    async def _pages(self, path, query):
        if version := self._list_versions.get(query.get("resourceVersion")):
            query = {**query, "resourceVersion": version}
        seen = await self._server.send("GET", path, query=query)
        rest = {name: value for name, value in query.items() if not name.startswith("resourceVersion")}
        pages = [seen["reply"]]
        while token := pages[-1]["metadata"].get("continue"):
            pages.append((await self._server.send("GET", path, query={**rest, "continue": token}))["reply"])
        if len(pages) > 1 and pages[-1].get("items") == []:  # under a selector, the API allows an empty last page
            pages[-2:] = [{**pages[-2], "metadata": pages[-1]["metadata"]}]
        return {**seen, "reply": pages}

    async def _write(self, request, path, query, body):
        method, content_type = _METHODS.get(request.verb, "PATCH"), PATCH_TYPES.get(request.verb, "application/json")
        seen = await self._server.send(method, path, body, query, content_type)
        seen |= self._webhook_input()
        names = sorted(self._stored) if request.verb == "deletecollection" else [request.name]
        if request.action == "create" and seen["code"] == 201:
            names = [seen["reply"]["metadata"]["name"]]
        self.writes += 1
        return {**seen, "stored": [await self._read_back(name) for name in names]}

    def _webhook_input(self):
        """Return each webhook's first review of each object and operation; a server may ask more than once."""
        found = {"mutating": {}, "validating": {}}
        for stage, review in self._server.reviews.pop(self._reviews, ()):
            old = (review.get("oldObject") or {}).get("metadata", {})
            found[stage].setdefault((old.get("name", ""), review["operation"]), review)
        return {stage: [reviews[key] for key in sorted(reviews)] for stage, reviews in found.items()}

    async def _read_back(self, name):
        answer = await self._server.send("GET", f"{self._collection}/{name}")
        if answer["code"] != 200:
            self._stored.pop(name, None)
            return answer["code"]
        obj = self._stored[name] = answer["reply"]
        self._symbols.setdefault(obj["metadata"]["uid"], f"$UID{self.writes}")
        self._symbols.setdefault(obj["metadata"]["resourceVersion"], f"$VERSION{self.writes}")
        return obj

    def _symbolic(self, seen):
        text = orjson.dumps(seen).decode().replace(self._namespace, "$NAMESPACE")
        for uid in {text[match.start() - 8 : match.end()] for match in _UID_END.finditer(text)}:
            text = text.replace(uid, self._symbols.get(uid, "$UID"))
        text = _VERSION.sub(lambda match: match[1] + self._symbols.get(match[2], "$VERSION"), text)
        for pattern, symbol in _GENERATED:
            text = pattern.sub(symbol, text)
        return orjson.loads(text)


@contextlib.asynccontextmanager
async def session_for(server, sequence):
    """Yield a session in a new namespace. Those of a kind without namespaces take turns."""
    kind = sequence.kind
    async with contextlib.nullcontext() if kind.is_namespaced else server.locks[kind.plural]:
        session = Session(server, kind, next(server.namespaces))
        await session.begin(has_webhooks=sequence.has_webhooks)
        yield session
        await session.close()


async def _events_of(watch, limit=None):
    events = []
    try:
        async with asyncio.timeout(_WATCH_SECONDS):
            while event := await watch.next():
                metadata = event["object"]["metadata"]
                if metadata.get("name") == _LAST:
                    return events
                if event["type"] != "BOOKMARK":
                    events.append(event)
                elif "annotations" in metadata:  # the end of the initial events; other bookmarks follow a timer
                    events.append({"type": "BOOKMARK", "annotations": metadata["annotations"]})
                if len(events) == limit:
                    return events
    except TimeoutError:
        return [*events, {"type": "the watch stalled"}]
    return [*events, {"type": "the watch ended"}]
