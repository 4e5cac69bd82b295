"""Generates requests from a seed. Each is a valid request with one sloppy variation."""

import copy
import re
from collections import defaultdict
from functools import cache
from random import Random
from typing import NamedTuple
from urllib.parse import urlencode

import orjson

from sextant._shared.kube.kinds import schemas
from tests.support.sequences.kinds import all_kinds, definitions
from tests.support.sequences.session import PATCH_TYPES
from tests.support.sloppy import spellings
from tests.support.validation_differential import SUBRESOURCE_KINDS, resource_of, valid_objects
from tests.support.validation_mutations import REMOVE, Mutation, resolved, sample

_UNCHANGED = Mutation((), None)
# These objects need a newer kube-apiserver than the peer, or would make the servers call out.
_LEFT_OUT = ("recent-", "template-container", "apiservice")
_DELETE_OPTIONS = {"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0, "preconditions": {}}
_META = "io.k8s.apimachinery.pkg.apis.meta.v1."
_METHODS = {"create": "POST", "update": "PUT", "delete": "DELETE", "get": "GET", "list": "GET"}
_ENVELOPE = ["type", "type", "type", "body", "header", "parameter", "parameter"]


class Target(NamedTuple):
    """A valid ``body`` with its ``schema``, and the ``parent``: the object that is stored before a request is sent."""

    title: str
    parent: dict
    plural: str
    is_namespaced: bool
    subresource: str
    body: dict
    schema: dict
    verbs: list


class Request(NamedTuple):
    target: Target
    verb: str
    family: str
    mutations: tuple = (_UNCHANGED,)
    query: tuple = ()
    headers: tuple = ()
    frame: tuple = (b"", b"")
    raw_body: bytes | None = None

    @property
    def method(self):
        return _METHODS.get(self.verb, "PATCH")

    @property
    def content_type(self):
        return PATCH_TYPES.get(self.verb, "application/json")

    @property
    def subresource(self):
        is_of_status = self.mutations[0].path[:1] == ("status",) and "status" in self.target.parent
        return self.target.subresource or ("status" if is_of_status and self.verb != "create" else "")

    def body(self, name, stored):
        """Return the bytes to send for the object ``name``, which the server has returned as ``stored``."""
        if self.raw_body is not None or self.method == "GET":
            return self.raw_body or b""
        document = self.target.body
        if self.verb == "update" and self.target.subresource != "scale":
            document = stored | {key: document[key] for key in ("status",) if key in document and self.subresource}
        elif self.verb != "delete" and name:
            document = document | {"metadata": document["metadata"] | {"name": name}}
        for mutation in self.mutations:
            document = mutation.applied_to(document)
        paths = [mutation.path for mutation in self.mutations if mutation.path and mutation.value != REMOVE]
        if self.family not in ("key", "deprecated") and (not paths or self.family == "type"):
            paths.append(("spec", "replicas") if self.target.subresource == "scale" else ("metadata", "labels"))
        if self.verb == "jsonpatch":
            document = [_operation(document, path) for path in paths]
        elif self.verb in ("merge", "strategic"):
            document = _parts(document, paths)
        return self.frame[0] + orjson.dumps(document) + self.frame[1]

    def __str__(self):
        changes = [
            f"{'.'.join(map(str, path))}={orjson.dumps(value).decode()}" for path, value in self.mutations if path
        ]
        changes += [urlencode(self.query), *(f"{name}: {value!r}" for name, value in self.headers)]
        if self.family == "body":
            changes.append(repr(b"BODY".join(self.frame) if self.raw_body is None else self.raw_body))
        action = f"{self.verb}/{self.subresource}".rstrip("/")
        return " ".join(filter(None, [self.target.title, action, self.family, *changes]))


def _operation(document, path):
    pointer = "".join("/" + str(step).replace("~", "~0").replace("/", "~1") for step in path)
    for step in path:
        document = document[step] if isinstance(step, int) else document.get(step)
    return {"op": "replace" if isinstance(path[-1], int) else "add", "path": pointer, "value": document}


def _parts(document, paths):
    """Return the merge patch that has only the given paths of a document. A list on a path is sent whole."""
    if () in paths or not isinstance(document, dict):
        return document
    names = [name for name in document if any(path[0] == name for path in paths)]
    return {name: _parts(document[name], [path[1:] for path in paths if path[0] == name]) for name in names}


@cache
def targets():
    objects = {title: obj for title, obj in valid_objects().items() if not title.startswith(_LEFT_OUT)}
    # The servers have custom kinds in this group already.
    objects = orjson.loads(orjson.dumps(objects).replace(b"example.com", b"example.net"))
    found = [target for title in objects for target in _built_in_targets(title, objects)]
    return [*found, *_custom_targets()]


def _built_in_targets(title, objects):
    obj = copy.deepcopy(objects[title])
    parent = objects[obj.pop("of", title)]
    resource = resource_of(parent)
    target = Target(
        title, parent, resource.plural, resource.namespaced, "", obj, _reference(resource.schema), ["create"]
    )
    if name := SUBRESOURCE_KINDS.get(obj["kind"]):
        verbs = ["update", *PATCH_TYPES] if name == "scale" else ["create"]
        yield target._replace(subresource=name, schema=_reference(resource.subresource(name).schema), verbs=verbs)
    elif resource.persistent:
        obj["metadata"].setdefault("labels", {"sloppy": "yes"})
        yield target._replace(verbs=["create", "update", *PATCH_TYPES])
        if title in ("pod-sized", "configmap-plain", "deployment"):
            yield from _deletion_and_reads(target)
    else:
        yield target


def _custom_targets():
    kind = next(kind for kind in all_kinds() if kind.plural == "widgets")
    obj = kind.object | {"apiVersion": kind.versions[0], "metadata": {"name": "widget", "labels": {"sloppy": "yes"}}}
    schema = definitions({})[0]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    schema = schema | {"properties": schema["properties"] | {"metadata": _reference(f"{_META}ObjectMeta")}}
    target = Target(
        "widget", obj, "widgets", True, "", obj, schema, ["create", "update", "merge", "jsonpatch", "apply"]
    )
    yield target
    yield from _deletion_and_reads(target)


def _deletion_and_reads(target):
    yield target._replace(body=_DELETE_OPTIONS, schema=_reference(f"{_META}DeleteOptions"), verbs=["delete"])
    yield target._replace(schema={}, verbs=["get", "list"])


def _reference(definition):
    return {"$ref": schemas.REF_PREFIX + definition}


def _variations(value, reference, path):
    """Yield the family and the mutations of each variation of a value, and of the fields that it has or lacks."""
    node, definition = resolved(reference)
    if path:
        yield from (("empty", (Mutation(path, empty),)) for empty in spellings.EMPTY)
    if isinstance(value, list):
        for position, item in enumerate(value):
            yield from _variations(item, node.get("items", {}), (*path, position))
    elif isinstance(value, dict):
        yield from _field_variations(value, node, definition, path)
    else:
        family, others = spellings.of_scalar(value, node)
        yield from ((family, (Mutation(path, other),)) for other in others)


def _field_variations(value, node, definition, path):
    properties = node.get("properties", {})
    for name, item in value.items():
        for other in sorted({name[:1].upper() + name[1:], name.lower(), ""} - {name}):
            yield "key", (Mutation((*path, name), REMOVE), Mutation((*path, other), item))
        if path or name not in ("apiVersion", "kind"):
            yield from _variations(item, properties.get(name) or node.get("additionalProperties") or {}, (*path, name))
    for name in sorted(properties.keys() - value.keys()):
        example = sample(properties[name], schemas.enums(definition).get(name, ()), 2)
        if re.search("(?i)deprecated", schemas.descriptions(definition).get(name, "")):
            yield "deprecated", (Mutation((*path, name), example),)
        if isinstance(example, dict | list):
            yield from (("empty", (Mutation((*path, name), empty),)) for empty in (None, type(example)()))
        else:
            yield from _variations(example, properties[name], (*path, name))


def _by_family(target):
    found = defaultdict(list)
    for family, mutations in _variations(target.body, target.schema, ()) if target.schema else ():
        found[family].append(mutations)
    return found


def _with_other_envelope(random, request):
    """Vary what is around the fields: the type, the body as a whole, a header or a parameter."""
    body = request.target.body
    if request.family == "type":
        version = Mutation(("apiVersion",), random.choice(spellings.api_versions(body["apiVersion"])))
        kind = Mutation(("kind",), random.choice(spellings.kinds(body["kind"])))
        return request._replace(mutations=random.choice([(version,), (version,), (kind,), (version, kind)]))
    if request.family == "body":
        framed = request._replace(frame=random.choice(spellings.FRAMES))
        return random.choice([framed, request._replace(raw_body=random.choice(spellings.BODIES))])
    if request.family == "header":
        content_type = "content-type", random.choice(spellings.content_types(request.content_type))
        accept = "accept", random.choice(spellings.ACCEPTS)
        return request._replace(headers=(random.choice([content_type, content_type, accept]),))
    name, values = random.choice(list(spellings.parameters(request.method).items()))
    query = (random.choice([name] * 5 + [name.lower(), name.upper()]), random.choice(values))
    return request._replace(query=(query,), raw_body=b"" if request.verb == "delete" else None)


def round_of(seed, count):
    """Return ``count`` requests. Those with a body of their own, such as an Eviction, are the likelier ones."""
    random = Random(seed)
    every = targets()
    weights = [5 if one.subresource or one.verbs == ["delete"] or one.title == "widget" else 1 for one in every]
    variations = [_by_family(target) for target in every]
    requests = []
    for position in random.choices(range(len(every)), weights, k=count):
        target, by_family = every[position], variations[position]
        family = random.choice([*by_family, *by_family, *_ENVELOPE] if by_family else ["header", *["parameter"] * 5])
        request = Request(target, random.choice(target.verbs), family)
        if family in by_family:
            requests.append(request._replace(mutations=random.choice(by_family[family])))
        else:
            requests.append(_with_other_envelope(random, request))
    return requests
