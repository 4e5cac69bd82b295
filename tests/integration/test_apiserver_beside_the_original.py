"""Objects generated from published definitions are judged as kube-apiserver judges them.

The CustomResourceDefinitions are the YAML files in the folder ``crds`` of the outside test data.
"""

import asyncio
import random
import re
from collections import Counter

import orjson
import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery.schema import compile_schema
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from tests.support.apiservers import bare_cluster, eventually
from tests.support.effort import scaled
from tests.support.peers import SHARED_DATA, find_peer, needs_peer

APISERVER = find_peer("kube-apiserver")
DEFINITIONS = SHARED_DATA / "crds"
OBJECTS = scaled(2000)
TEXTS = ["", "a", "b", "*", "/", "/a/../b", "a.example", "*.a.example", "a.example/b", "0s", "5s", "1h", "192.0.2.1"]
TEXTS += ["192.0.2.0/24", "2001:db8::1", "https://a.example/b", "unix:///a", "80", "1:1", "2030-01-01T00:00:00Z"]


class Generator:
    """Values that mostly fit a schema, so that its rules are reached; texts also come from those rules' literals."""

    def __init__(self):
        self.random = random.Random(1)
        self._fitting = {}

    def value(self, schema, words=()):
        rules = " ".join(one["rule"] for one in schema.get("x-kubernetes-validations", ()))
        words = (*words, *re.findall(r"""['"]([\w./:*-]*)['"]""", rules))
        if schema.get("type") == "array":
            count = min(max(self.random.choice((0, 1, 1, 2)), schema.get("minItems", 0)), schema.get("maxItems", 2))
            return [self.value(schema["items"], words) for _ in range(count)]
        if schema.get("type") != "object":
            return self.random.choice(self._scalars(schema, words))
        if isinstance(more := schema.get("additionalProperties"), dict):
            return {self.random.choice(TEXTS[1:7]): self.value(more, words)}
        properties, required = schema.get("properties", {}), schema.get("required", ())
        chosen = (
            one for one in properties if one in required or self.random.random() < min(0.6, 2.5 / len(properties))
        )
        return {name: self.value(properties[name], words) for name in chosen}

    def _scalars(self, schema, words):
        if id(schema) not in self._fitting:
            compiled = compile_schema(schema)
            candidates = schema.get("enum") or [*TEXTS, *dict.fromkeys(words), 0, 1, 3, 80, 500, 70000, True, False]
            self._fitting[id(schema)] = [one for one in candidates if not compiled.validate(one)] or ["a"]
        return self._fitting[id(schema)]


async def verdict(request):
    """The spec as it is stored, or the causes of the refusal."""
    try:
        return (await request).get("spec", {})
    except StatusError as error:
        return sorted({f"{one.get('field')}: {one['message']}" for one in error.details.get("causes", ())}) or [
            str(error)
        ]


def differ_only_in_types(ours, theirs):
    """For a broken rule, kube-apiserver 1.34 prints the type of the field, and 1.37 its value if that is a scalar."""
    if not isinstance(ours, list) or not isinstance(theirs, list):
        return False
    ours, theirs = {*ours} - {*theirs}, {*theirs} - {*ours}
    ours = [re.sub(r'(?<=Invalid value: )("[^"]*"|\d+|true|false): ', "SCALAR: ", one) for one in ours]
    theirs = [re.sub('(?<=Invalid value: )"(string|integer|number|boolean)": ', "SCALAR: ", one) for one in theirs]
    return sorted(ours) == sorted(re.sub('(?<=Invalid value: )"(object|array)": ', "", one) for one in theirs)


async def kinds_with_rules(clients, definitions):
    """Install the definitions everywhere; return the kinds whose spec has rules, with its schema."""
    kinds = []
    for definition in definitions:
        spec = definition["spec"]
        version = next(one for one in spec["versions"] if one["storage"])
        schema = version["schema"]["openAPIV3Schema"].get("properties", {}).get("spec", {})
        if version["served"] and b"x-kubernetes-validations" in orjson.dumps(schema):
            names, is_namespaced = spec["names"], spec["scope"] == "Namespaced"
            kinds.append(
                (ResourceType(spec["group"], version["name"], names["plural"], names["kind"], is_namespaced), schema)
            )
            alone = {**definition, "spec": {**spec, "versions": [version]}}
            await asyncio.gather(*(client.create(CUSTOMRESOURCEDEFINITIONS, alone) for client in clients))
    await asyncio.gather(*(eventually(client.list, kind) for client in clients for kind, _ in kinds))
    return kinds


async def differences(clients, kinds, count):
    """Create objects, and give those that are taken another spec."""
    generator, found, seen = Generator(), [], Counter()
    for number in range(count):
        (kind, schema), name = kinds[number % len(kinds)], f"o{number}"
        namespace, spec = "default" if kind.namespaced else "", generator.value(schema)
        obj = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": name}, "spec": spec}
        ours, theirs = await asyncio.gather(*(verdict(one.create(kind, obj, namespace)) for one in clients))
        seen[type(theirs)] += 1
        if ours == theirs and isinstance(ours, dict) and number % 3 == 0:
            spec = generator.value(schema)
            ours, theirs = await asyncio.gather(
                *(verdict(one.patch(kind, name, {"spec": spec}, namespace)) for one in clients)
            )
        if ours != theirs:
            found.append({"kind": kind.kind, "spec": spec, "ours": ours, "theirs": theirs})
    return found, seen


@needs_peer("kube-apiserver")
@pytest.mark.skipif(not DEFINITIONS.is_dir(), reason=f"no CustomResourceDefinitions in {DEFINITIONS}")
@pytest.mark.long
@pytest.mark.timeout(1800)
async def test_generated_objects_are_judged_alike(tmp_path):
    documents = [one for file in sorted(DEFINITIONS.glob("*.yaml")) for one in yamlio.load_all(file.read_bytes())]
    definitions = [one for one in documents if one and one["kind"] == "CustomResourceDefinition"]
    async with bare_cluster() as ours, started(Commands([APISERVER], SEXTANT.etcd), tmp_path) as theirs:
        clients = ours.client(), theirs.client
        found, seen = await differences(clients, await kinds_with_rules(clients, definitions), OBJECTS)
        if int((await theirs.client.call("GET", "/version"))["minor"].rstrip("+")) < 37:
            found = [one for one in found if not differ_only_in_types(one["ours"], one["theirs"])]
    (tmp_path / "differences.json").write_bytes(orjson.dumps({"taken": seen[dict], "differences": found}))
    assert min(seen[dict], seen[list]) > OBJECTS / 10
    assert not found, f"{len(found)} differ, see {tmp_path}"
