"""Sends mutated objects to Sextant and to kube-apiserver as dry runs, and compares their answers.

Usage: python -m tests.support.validation_differential KUBE-APISERVER [--slices FIRST LAST] [--seed N] [--only REGEX]

The answers of kube-apiserver are cached under ~/.cache/sextant, so a rerun starts only Sextant.
"""

import argparse
import asyncio
import base64
import datetime as dt
import hashlib
import re
import sys
import tempfile
import zlib
from collections import Counter
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

import orjson
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery import fieldset
from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from tests.support.peers import find_peer
from tests.support.validation_mutations import Mutation, mutations_of

CACHE = Path.home() / ".cache/sextant/validation-answers"
# Controllers inside the API servers write the status of these kinds at their own pace.
_SELF_MANAGED = ("APIService", "CustomResourceDefinition", "FlowSchema")
_SUBRESOURCE_FIELDS = {"resize": "spec", "ephemeralcontainers": "spec", "finalize": "spec", "approval": "status"}
_WITH_SUBRESOURCES = ("pod", "pod-sized", "namespace", "csr", "csr-pending")
SUBRESOURCE_KINDS = {"Scale": "scale", "Binding": "binding", "Eviction": "eviction", "TokenRequest": "token"}
# Kinds whose status decides which changes of the spec are allowed.
_STATUS_MATTERS = ("Job", "PersistentVolumeClaim", "Service")
_MANAGER = "differential"
_AFTER_STATUS = ("transition", "change")
_VOLATILE = re.compile(
    rb'"20(?:2[3-9]|[3-9]\d)-[-\dT:.]+Z"|"[0-9a-f]{8}-[0-9a-f]{4}-4[-0-9a-f]{21}"|"10\.0\.0\.\d+"|"X509SHA256=\w+"|(?<=odePort":)\d+'
)
# A token's default audience is the server's address, whose port differs from run to run.
_ISSUER = re.compile(rb"https://127\.0\.0\.1:\d+")
# Sextant's own warnings about features that it lacks.
_UNSUPPORTED = re.compile("Sextant does not|IPv4 addresses only")


class Case(NamedTuple):
    """A mutation of a valid object, sent as ``verb``: create, update, or the name of a subresource.

    "status" is written to the new object, "transition" to one that already has the unmutated status, and
    "change" is an update of such an object.
    """

    title: str
    verb: str
    mutation: Mutation

    def __str__(self):
        return f"{self.title} {self.verb} {self.mutation}"


def credentials():
    """Return a fixed certificate, request and key, by the words that stand for them in the valid objects."""
    key, name = Ed25519PrivateKey.from_private_bytes(bytes(32)), x509.Name.from_rfc4514_string("CN=test")
    times = dt.datetime(2020, 1, 1, tzinfo=dt.UTC), dt.datetime(2022, 1, 1, tzinfo=dt.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, *times)
    certificate = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True).sign(key, None)
    request = x509.CertificateSigningRequestBuilder(name).sign(key, None)
    encoded = {
        "$CERTIFICATE": certificate.public_bytes(Encoding.PEM),
        "$REQUEST": request.public_bytes(Encoding.PEM),
        "$STUB": request.public_bytes(Encoding.DER),
        "$KEY": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    }
    found = {word: base64.b64encode(value).decode() for word, value in encoded.items()}
    return {**found, "$PEM": orjson.dumps(encoded["$CERTIFICATE"].decode()).decode()}


def valid_objects():
    """Return the valid objects by title; each has its title as its namespace and, by default, as its name."""
    text = Path(__file__).with_name("validation_objects.yaml").read_text()
    for word, value in credentials().items():
        text = text.replace(word, value)
    objects = {
        title: obj for title, obj in orjson.loads(orjson.dumps(yamlio.load(text.encode()))).items() if title != "shared"
    }
    for title, obj in objects.items():
        obj["metadata"] = {} if obj["kind"].endswith("Review") else {"name": title, **obj.get("metadata", {})}
    return objects


def resource_of(obj):
    return catalog().by_gvk(*parse_api_version(obj["apiVersion"]), obj["kind"])


def all_cases(objects):
    for title, obj in objects.items():
        if "of" in obj:
            name, parent = SUBRESOURCE_KINDS[obj["kind"]], objects[obj["of"]]
            schema = resource_of(parent).subresource(name).schema
            yield from (Case(title, name, mutation) for mutation in mutations_of(obj, schema))
            continue
        resource = resource_of(obj)
        subresources = [
            name for name in _SUBRESOURCE_FIELDS if resource.subresource(name) and title in _WITH_SUBRESOURCES
        ]
        for mutation in mutations_of(obj, resource.schema):
            part = mutation.path[0] if mutation.path else None
            verbs = [name for name in subresources if part in (None, _SUBRESOURCE_FIELDS[name])]
            if part != "status" or len(mutation.path) == 1 or obj["kind"] == "Node":
                verbs += ["create", "update"] if resource.persistent else ["create"]
            if "status" in obj and (part in (None, "status") or mutation.path[:2] == ("metadata", "labels")):
                verbs += ["status", "transition"]
            if "status" in obj and part == "spec" and obj["kind"] in _STATUS_MATTERS:
                verbs.append("change")
            yield from (Case(title, verb, mutation) for verb in verbs)


def sample(objects, slices, seed=1, *, with_unchanged=False):
    """Return the cases of some ``slices``, in the order in which they can be sent.

    The seed deals all cases into 100 disjoint slices. A case keeps its slice when other cases are added.
    ``with_unchanged`` adds the cases that send a valid object as it is.
    """
    chosen = [
        case
        for case in all_cases(objects)
        if zlib.crc32(f"{seed} {case}".encode()) % 100 in slices or (with_unchanged and not case.mutation.path)
    ]
    return sorted(chosen, key=lambda case: (case.title, case.verb in _AFTER_STATUS, case.verb != "create"))


async def _send(client, method, path, body=None):
    data = b"" if body is None else orjson.dumps(body)
    if body is not None:
        path += f"{'&' if '?' in path else '?'}fieldManager={_MANAGER}"
    try:
        response = await client.transport.request(
            method, path, headers=[("content-type", "application/json")], body=data
        )
    except TransportError as error:  # kube-apiserver drops the connection when a handler panics
        return 599, {"message": str(error)}, []
    warnings = [text for text in response.headers.get_all("warning") if not _UNSUPPORTED.search(text)]
    if not response.body.startswith(b"{"):
        return response.status, {"message": response.body.decode()}, []
    return response.status, orjson.loads(response.body), sorted(warnings)


def _owners(entries):
    """Return the test's own managedFields as sorted lines. The servers' controllers write at their own pace."""
    return sorted(
        f"{entry['operation']} {entry['apiVersion']} {entry.get('subresource', '-')} {fieldset.path_text(path)}"
        for entry in entries
        if entry.get("manager") == _MANAGER
        for path in fieldset.iterate(entry.get("fieldsV1") or {})
    )


async def _answer(client, collection, obj, case, stored):
    """Send one case. ``stored`` keeps the stored object between cases; it is read again after a conflict."""
    if case.verb == "create":
        sent = case.mutation.applied_to(obj)
        code, reply, warnings = await _send(client, "POST", f"{collection}?dryRun=All", sent)
    elif "of" in obj:
        sent = case.mutation.applied_to({key: value for key, value in obj.items() if key != "of"})
        path = f"{collection}/{obj['metadata']['name']}/{case.verb}?dryRun=All"
        code, reply, warnings = await _send(client, "PUT" if case.verb == "scale" else "POST", path, sent)
        if case.verb == "token" and code < 300:
            del reply["status"]
    else:
        path = f"{collection}/{obj['metadata']['name']}"
        subresource = {"update": "", "change": "", "transition": "/status"}.get(case.verb, f"/{case.verb}")
        for attempt in range(5):
            if attempt or not stored:
                stored |= {"object": (await _send(client, "GET", path))[1]}
            current = stored["object"]
            sent = case.mutation.applied_to(
                {**current, "status": obj["status"]} if subresource and "status" in obj else current
            )
            code, reply, warnings = await _send(client, "PUT", f"{path}{subresource}?dryRun=All", sent)
            if code != 409:
                break
    if code >= 300:
        causes = (reply.get("details") or {}).get("causes") or ()
        return {
            "code": code,
            "fields": sorted({cause.get("field", "") for cause in causes}),
            "message": reply["message"][:300],
        }
    reply.get("metadata", {}).pop("resourceVersion", None)
    owners = _owners(reply.get("metadata", {}).pop("managedFields", None) or ())
    if case.verb == "update" and obj["kind"] in _SELF_MANAGED:
        del reply["status"]
    return {
        "code": code,
        "reply": orjson.loads(_VOLATILE.sub(b'"*"', orjson.dumps(_without_nulls(reply)))),
        "warnings": warnings,
        "owners": owners,
    }


async def _answers_of(client, title, objects, cases):
    """Store one valid object as late as its cases allow, and yield the answer to each of them."""
    obj = objects[title]
    valid = {**objects[obj["of"]], "metadata": obj["metadata"]} if "of" in obj else obj
    resource = resource_of(valid)
    root = f"/apis/{resource.api_version}" if resource.group else "/api/v1"
    collection = f"{root}/namespaces/{title}/{resource.plural}" if resource.namespaced else f"{root}/{resource.plural}"
    if resource.namespaced:
        await _send(client, "POST", "/api/v1/namespaces", {"metadata": {"name": title}})
    stored, has_status, latest = None, False, {}
    refusal = None  # an older version may refuse the object, or lack its kind
    for case in cases:
        if stored is None and case.verb != "create":
            code, stored, _ = await _send(client, "POST", collection, valid)
            refusal = None if code == 201 else {"code": code, "fields": [], "message": f"setup: {stored['message']}"}
        if not (refusal or has_status) and case.verb in _AFTER_STATUS:
            path, has_status = f"{collection}/{obj['metadata']['name']}", True
            current = (await _send(client, "GET", path))[1]
            code, reply, _ = await _send(client, "PUT", f"{path}/status", {**current, "status": obj["status"]})
            if code not in (200, 409):
                refusal = {"code": code, "fields": [], "message": f"setup: {reply['message']}"}
        yield refusal or await _answer(client, collection, obj, case, latest)


async def answers(command, directory, objects, cases):
    """Start an API server and return its answer to each case."""
    etcd = [found] if (found := find_peer("etcd")) else SEXTANT.etcd  # the original costs less CPU time
    async with started(Commands(command, etcd), directory) as server:
        return [
            answer
            for title, own in groupby(cases, lambda case: case.title)
            async for answer in _answers_of(server.client, title, objects, list(own))
        ]


async def cached_answers(program, directory, objects, cases):
    """Return the answers of the kube-apiserver ``program``, starting it only for those that are not cached."""
    file = CACHE / f"{Path(program).stat().st_size}-with-owners.json"

    def cached():
        return orjson.loads(file.read_bytes()) if file.exists() else {}

    known = cached()
    digests = {title: hashlib.sha256(orjson.dumps(obj)).hexdigest() for title, obj in objects.items()}
    keys = [hashlib.sha256(f"{digests[case.title]} {case!r}".encode()).hexdigest()[:20] for case in cases]
    if missing := {key: case for key, case in zip(keys, cases, strict=True) if key not in known}:
        known |= zip(missing, await answers([program], directory, objects, list(missing.values())), strict=True)
        CACHE.mkdir(parents=True, exist_ok=True)
        file.write_bytes(orjson.dumps(cached() | known))  # another run may have added some
    return [known[key] for key in keys]


def _first_difference(ours, theirs, path=""):
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        ours, theirs = dict(enumerate(ours)), dict(enumerate(theirs))
    if not (isinstance(ours, dict) and isinstance(theirs, dict)):
        return f"{path}: {ours!r:.150}, but kube-apiserver {theirs!r:.150}"
    key = next(key for key in {**theirs, **ours} if ours.get(key, "absent") != theirs.get(key, "absent"))
    return _first_difference(ours.get(key, "absent"), theirs.get(key, "absent"), f"{path}.{key}")


def _owner_differences(ours, theirs):
    lines = [f"{'+' if line in ours else '-'}{line}" for line in sorted({*ours} ^ {*theirs})]
    return ["; ".join(lines)] if lines else []


def compare(cases, ours, theirs):
    """Return how many cases were compared in each respect, and the differences as (respect, case, description)."""
    totals, differences = Counter(), []
    for case, own, other in zip(cases, ours, theirs, strict=True):
        if all(answer["code"] == 404 or answer.get("message", "").startswith("setup: ") for answer in (own, other)):
            continue
        totals["verdict"] += 1
        if ("reply" in own) != ("reply" in other) or own["code"] >= 500 > other["code"]:
            told = own.get("message") or f"accepted, but kube-apiserver: {other['message']}"
            differences.append(("verdict", case, told))
            continue
        if case.verb == "update" and own.get("reply", {}).get("kind") == "ValidatingAdmissionPolicy":
            # Sextant checks the types of a policy inside the API server, upstream in the controller manager.
            own["reply"]["status"] = other["reply"].get("status")
        if case.verb == "token" and "reply" in own:
            own, other = (orjson.loads(_ISSUER.sub(b"*", orjson.dumps(one))) for one in (own, other))  # noqa: PLW2901
        for respect in ("reply", "warnings", "owners") if "reply" in own else ("code", "fields"):
            totals[respect] += 1
            if respect == "owners":
                differences += [(respect, case, text) for text in _owner_differences(own[respect], other[respect])]
            elif own[respect] != other[respect]:
                differences.append((respect, case, _first_difference(own[respect], other[respect])))
    return totals, differences


async def run(program, directory, objects, cases, version=""):
    flags = [f"--emulated-version={version}"] if version else []
    for name in ("ours", "theirs"):
        (directory / name).mkdir()
    ours, theirs = await asyncio.gather(
        answers([*SEXTANT.kube_apiserver, *flags], directory / "ours", objects, cases),
        cached_answers(program, directory / "theirs", objects, cases),
    )
    return compare(cases, ours, theirs)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the kube-apiserver to compare with")
    parser.add_argument("--slices", type=int, nargs=2, default=(0, 9), help="the first and last of 100 to run")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", default="", help="a regular expression for the titles of the objects")
    parser.add_argument("--emulated-version", default="", help="the version of an older kube-apiserver")
    arguments, objects = parser.parse_args(), valid_objects()
    slices = range(arguments.slices[0], arguments.slices[1] + 1)
    cases = [case for case in sample(objects, slices, arguments.seed) if re.search(arguments.only, case.title)]
    with tempfile.TemporaryDirectory() as directory:
        comparison = run(arguments.program, Path(directory), objects, cases, arguments.emulated_version)
        totals, differences = asyncio.run(comparison)
    for respect, case, description in differences:
        sys.stdout.write(f"{respect}\t{case}\t{description!s:.300}".replace("\n", " ") + "\n")
    for respect, total in totals.items():
        same = total - sum(difference[0] == respect for difference in differences)
        sys.stdout.write(f"same {respect}: {same} of {total} ({same / total:.2%})\n")


def _without_nulls(value):
    if isinstance(value, dict):
        return {key: _without_nulls(item) for key, item in value.items() if item is not None}
    return list(map(_without_nulls, value)) if isinstance(value, list) else value


if __name__ == "__main__":
    main()
