"""Sends requests to both servers, and collects the differences."""

import asyncio
import itertools
import re
import subprocess
from collections import Counter, defaultdict
from pathlib import Path

import orjson

from tests.support.sequences import servers
from tests.support.sequences.comparison import accepted_in
from tests.support.sequences.runner import for_each

_ACCEPTED = accepted_in(Path(__file__).with_name("accepted.txt"))
_GENERATED = [
    (re.compile(pattern), symbol)
    for pattern, symbol in {
        rb'"20(?:2[3-9]|[3-9]\d)-[-\d]{5}T[\d:]{8}': rb'"$NOW',
        rb"[0-9a-f]{8}-[0-9a-f]{4}-4[-0-9a-f]{21}": rb"$UID",
        rb"10\.0\.0\.\d+": rb"$IP",
        rb'odePort":3\d{4}': rb'odePort":30000',
        rb"X509SHA256=\w+": rb"$CERTIFICATE",
        rb"127\.0\.0\.1:\d+": rb"$ADDRESS",
        rb'"(token|resourceVersion)":"[^"]+"': rb'"\1":"*"',
        rb'("name":"(?:settings|kube-api-access)-)\w{5}"': rb'\1*"',
    }.items()
]
# Controllers inside the API servers write the status of these kinds at their own pace.
_SELF_MANAGED = ("CustomResourceDefinition", "FlowSchema", "ValidatingAdmissionPolicy", "ServiceCIDR")


class _Subject:
    """The object of one target's requests on one server.

    Where objects can be stored side by side, writes are real, and each write that succeeds is followed by a new object.
    The other objects have fixed names or change how the server works, so their writes are dry runs.
    """

    def __init__(self, server, target, namespace):
        self._server = server
        self._target = target
        self._namespace = namespace
        version = target.parent["apiVersion"]
        root = f"/apis/{version}" if "/" in version else f"/api/{version}"
        self._collection = f"{root}{f'/namespaces/{namespace}' * target.is_namespaced}/{target.plural}"
        self._is_real = target.is_namespaced and target.plural != "services"
        self._names = (f"object-{number}" for number in itertools.count())
        self._stored = None

    async def begin(self):
        if self._target.is_namespaced:
            await self._server.must("POST", "/api/v1/namespaces", {"metadata": {"name": self._namespace}})

    def renew(self):
        if self._is_real:
            self._stored = None

    def _new_name(self):
        name = self._target.parent["metadata"].get("name", "")
        return next(self._names) if name and self._is_real else name

    async def _existing(self):
        if self._stored is None:
            parent = self._target.parent
            obj = parent | {"metadata": parent["metadata"] | {"name": self._new_name()}}
            self._stored = await self._server.must("POST", self._collection, obj)
        if self._stored["kind"] in _SELF_MANAGED:
            self._stored = await self._server.must("GET", f"{self._collection}/{self._stored['metadata']['name']}")
        return self._stored

    async def play(self, request):
        """Return the code of a request's reply, and either its message or what is then stored."""
        is_new = request.verb == "create" and not request.subresource
        stored = {} if is_new else await self._existing()
        name = self._new_name() if is_new else stored["metadata"]["name"]
        is_of_collection = is_new or request.verb == "list"
        path = self._collection if is_of_collection else f"{self._collection}/{name}/{request.subresource}".rstrip("/")
        query = {"fieldManager": "sloppy", "force": "true"} if request.verb == "apply" else {}
        query |= dict(request.query) | ({} if self._is_real or request.method == "GET" else {"dryRun": "All"})
        headers = {"content-type": request.content_type} | dict(request.headers)
        seen = await self._server.send_bytes(request.method, path, request.body(name, stored), query, headers)
        reply = seen["reply"]
        if not 200 <= seen["code"] < 300:
            return seen["code"], reply.get("message") or reply.get("text", "")
        if request.verb == "list":
            return seen["code"], {"items": [item["metadata"]["name"] for item in reply["items"]]}
        if self._is_real and name and request.subresource != "token":
            name = reply["metadata"]["name"] if is_new else name
            reply = (await self._server.send("GET", f"{self._collection}/{name}"))["reply"]
        return seen["code"], reply

    async def has_changed(self):
        """Whether the stored object has been written to or deleted."""
        if not (self._is_real and self._stored):
            return False
        seen = await self._server.send("GET", f"{self._collection}/{self._stored['metadata']['name']}")
        return seen["reply"]["metadata"].get("resourceVersion") != self._stored["metadata"]["resourceVersion"]

    async def decoding_error(self, obj):
        """Return why this server's decoder cannot read an object, or "" if it can."""
        query = {"dryRun": "All", "fieldValidation": "Strict"}
        seen = await self._server.send("POST", self._collection, obj, query)
        message = seen["reply"].get("message", "")
        return message if seen["code"] == 400 and "cannot be handled" in message else ""


class Runner:
    """``findings`` has a line for each unlisted difference. ``accepted`` counts the listed ones by reason."""

    def __init__(self, ours, theirs):
        self.findings = []
        self.accepted = Counter()
        self.codes = Counter()
        self._servers = ours, theirs

    async def run(self, requests):
        by_target = defaultdict(list)
        for request in requests:
            by_target[id(request.target)].append(request)
        groups = sorted(by_target.values(), key=len, reverse=True)
        # A second ServiceCIDR changes how kube-apiserver answers the dry runs of Services, so it comes last.
        last = [group for group in groups if group[0].target.title == "servicecidr"]
        await for_each([group for group in groups if group not in last], self._play_or_report)
        await for_each(last, self._play_or_report)

    async def _play_or_report(self, requests):
        try:
            await self._play(requests)
        except AssertionError as error:
            self.findings.append(f"{requests[0].target.title} cannot be set up: {error}")

    async def _play(self, requests):
        target = requests[0].target
        namespace = target.title if "create" in target.verbs else f"{target.title}-{target.verbs[0]}"
        subjects = [_Subject(server, target, namespace) for server in self._servers]
        for subject in subjects:
            await subject.begin()
        # Creations go first, since an object with a fixed name stays once another request has needed it.
        for request in sorted(requests, key=lambda request: request.verb != "create"):
            ours, theirs = await asyncio.gather(*(subject.play(request) for subject in subjects))
            self.codes[theirs[0]] += 1
            differences = list(_differences(ours, theirs))
            is_kept = isinstance(ours[1], dict) and ours[1].get("kind") == target.parent["kind"]
            if differences and is_kept and (error := await subjects[1].decoding_error(ours[1])):
                differences.append(f"unreadable: {error}")
            if isinstance(ours[1], str) and await subjects[0].has_changed():
                differences.append(f"changed in spite of {ours[0]}")
            for difference in differences:
                self._record(f"{request} => {difference}".replace("\n", " "))
            if request.method != "GET" and (differences or isinstance(theirs[1], dict)):
                for subject in subjects:
                    subject.renew()

    def _record(self, line):
        reason = next((reason for reason, pattern in _ACCEPTED.items() if pattern.search(line)), None)
        if reason is None or re.search("=> (unreadable|changed)", line):
            self.findings.append(line)
        else:
            self.accepted[reason] += 1


async def compare(program, directory, requests):
    """Play the requests on the kube-apiserver ``program``, and on a Sextant that emulates its version."""
    version = re.search(r"v(1\.\d+)", subprocess.check_output([program, "--version"], text=True))[1]
    async with (
        servers.in_process([f"--emulated-version={version}"], directory / "ours") as ours,
        servers.original(program, directory / "theirs") as theirs,
    ):
        runner = Runner(ours, theirs)
        await runner.run(requests)
    return runner


def _differences(ours, theirs):
    """Compare two outcomes. Two refusals are alike, unless only Sextant's is a server error."""
    (own_code, own), (other_code, other) = ours, theirs
    if isinstance(own, dict) and isinstance(other, dict):
        yield from _stored_differences(_comparable(own), _comparable(other), "")
    elif isinstance(own, dict):
        yield f"accepted <> {other_code} {other[-250:]}"
    elif isinstance(other, dict):
        yield f"refused <> {other_code}: {own_code} {own[-250:]}"
    elif not 400 <= own_code < 500 and 400 <= other_code < 500:
        yield f"failed <> {other_code} {other[-120:]}: {own_code} {own[-120:]}"


def _comparable(obj):
    text = orjson.dumps(obj)
    for pattern, symbol in _GENERATED:
        text = pattern.sub(symbol, text)
    obj = orjson.loads(text)
    obj.get("metadata", {}).pop("managedFields", None)  # the other two testers compare them
    obj.get("metadata", {}).pop("selfLink", None)  # kube-apiserver shows it in a dry run, but never stores it
    if obj.get("kind") in _SELF_MANAGED:
        obj.pop("status", None)
    return obj


def _stored_differences(ours, theirs, path):
    """Yield the innermost values that differ. A null is like an absent field, but 1.0 is not like 1."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in ours | theirs:
            yield from _stored_differences(ours.get(key), theirs.get(key), f"{path}.{key}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for own, other in zip(ours, theirs, strict=True):
            yield from _stored_differences(own, other, path)
    elif ours != theirs or type(ours) is not type(theirs):
        yield f"stored {path}: {orjson.dumps(ours).decode():.150} <> {orjson.dumps(theirs).decode():.150}"
