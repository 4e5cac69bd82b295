"""``why`` answers for whatever the API server accepts: no rule fails, and nothing raises.

Each round takes a scene of the other tests, adds a few objects with many fields, and varies some fields. The API server
decides what is valid, and adds its defaults. ``SEXTANT_EFFORT`` multiplies the seeds.
"""

import contextlib
import json
import random
from dataclasses import replace
from functools import cache
from pathlib import Path

import orjson
import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import MERGE_PATCH
from sextant._shared.kube.kinds.changes import Change, FieldChange
from sextant._shared.kube.kinds.containers import STATE_ANNOTATION
from sextant._shared.kube.kinds.kinds import catalog
from sextant._systems.mesh.model.kinds import definitions
from sextant._tools.diagnosis import collector, report
from sextant._tools.diagnosis.engine import diagnose, notes
from sextant._tools.diagnosis.engine_pods import as_usual_pods
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.health import workload_health
from sextant._tools.diagnosis.portcheck import ports_to_check
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.manifests import apply_object
from tests.support.applications import obj
from tests.support.effort import scaled
from tests.support.validation import DRY_RUN, resource_of
from tests.support.validation_differential import valid_objects
from tests.support.validation_mutations import REMOVE, Mutation, mutations_of
from tests.unit.diagnosis import test_diagnosis_of_compose_projects as compose
from tests.unit.diagnosis import test_diagnosis_rules as rules

pytestmark = pytest.mark.slow

ROUNDS = 40
ANY_VALUES = (REMOVE, "", "text", 7, True, [], ["text"], [{}], {}, {"a": 1})
CONTAINER_STATES = [
    {"status": "running", "networkMode": "container:other"},
    {"status": "created", "error": "failed to bind 192.0.2.10:80: cannot assign requested address"},
    {"status": "exited", "exitCode": 1},
    {"status": "restarting", "restartCount": 2},
    {"status": "running", "health": "unhealthy", "healthCheck": ["true"]},
    {"status": "exited", "isEarlierRun": True},
]


def dial_nothing(server):
    """The objects name nodes, webhooks and extension servers at addresses that are not the test's."""
    server.dialer.refuses_all = True


def free_form(kind):
    """Return a definition that accepts any JSON. Its kind may have a built-in one's name, as Knative's Service has."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": f"{kind.lower()}s"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    return obj("CustomResourceDefinition", f"{kind.lower()}s.example.com", "apiextensions.k8s.io/v1", spec=spec)


FREE_KINDS = ("Widget", "Service", "Pod", "Deployment", "Job")
DEFINITIONS = [*map(free_form, FREE_KINDS), *definitions().values()]


def as_json(value):
    return orjson.loads(orjson.dumps(value, option=orjson.OPT_NON_STR_KEYS))


def row_of(one):
    return catalog().by_gvk(*parse_api_version(one["apiVersion"]), one["kind"])


def type_of(one):
    """Return the resource of a built-in kind or of one of the definitions; None for others."""
    if row_of(one):
        return resource_of(one)
    group_name, version = parse_api_version(one["apiVersion"])
    for spec in (definition["spec"] for definition in DEFINITIONS):
        if (spec["group"], spec["names"]["kind"]) == (group_name, one["kind"]):
            return ResourceType(group_name, version, spec["names"]["plural"], one["kind"], spec["scope"] != "Cluster")
    return None


def mesh_objects():
    for file in sorted((Path(__file__).parents[3] / "examples/mesh-shop").glob("*.yaml")):
        yield from (one for one in yamlio.load_all(file.read_bytes()) if one and not row_of(one) and type_of(one))
    listener = {"name": "http", "port": 80, "protocol": "HTTP", "hostname": "*.example.com"}
    spec = {"gatewayClassName": "istio", "listeners": [listener]}
    refusal = {
        "type": "Accepted",
        "status": "False",
        "reason": "A",
        "message": "a",
        "lastTransitionTime": rules.CREATED,
    }
    yield rules.GATEWAY | {"spec": spec, "status": {"conditions": [refusal]}}
    parent = {"parentRef": {"name": "edge"}, "controllerName": "example.com/a", "conditions": [refusal]}
    yield rules.http_route() | {"status": {"parents": [parent]}}


@cache
def rich_objects():
    found = (one for one in valid_objects().values() if "of" not in one and row_of(one))
    return [*(one for one in found if collector._is_wanted(resource_of(one))), *mesh_objects()]


def scene(generator, folder):
    """Return the snapshot of a Compose project or of workloads, beside Docker containers and unrelated objects."""
    extra = [rules.named(one, one["metadata"]["name"]) for one in generator.sample(rich_objects(), 3)]
    for number, state in enumerate(generator.sample(CONTAINER_STATES, generator.choice((0, 0, 2)))):
        annotations = {STATE_ANNOTATION: json.dumps({"name": f"box{number}", **state})}
        extra += rules.app(f"box{number}", metadata={"annotations": annotations, "ownerReferences": []})[1:]
    failed = {"type": generator.choice(("Ready", "Succeeded")), "status": "False", "message": "no luck"}
    status = {"conditions": [failed | {"reason": "Broken", "lastTransitionTime": rules.CREATED}]}
    custom = obj(generator.choice(FREE_KINDS), "web", "example.com/v1", spec={"replicas": 1}, status=status)
    custom["metadata"] |= {"namespace": "shop", "creationTimestamp": rules.CREATED}
    if generator.random() < 0.25:
        folder.mkdir()
        state = compose.project(folder, **(generator.choice(list(compose.BROKEN.values())) | {"extra": extra}))
    else:
        state = rules.snapshot(*generator.choice([*rules.BROKEN.values(), *rules.HEALTHY.values()]), extra)
    objects = as_json({**state.objects, "custom": [custom]})
    everything = [one for same in objects.values() for one in same]
    for _ in range(generator.randrange(3)):
        owned, owner = generator.sample(everything, 2)
        reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"]}
        owned["metadata"]["ownerReferences"] = [reference | {"controller": True}]
    return replace(state, objects=objects)


def paths_in(value, path=()):
    for key, inner in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        yield (*path, key)
        yield from paths_in(inner, (*path, key))


def varied(generator, one):
    """Change one to three fields. Taking a field away is the likeliest way to surprise a rule."""
    if row_of(one):
        mutations = list(mutations_of(one, row_of(one).schema))
    else:
        paths = (path for path in paths_in(one) if path[0] in ("spec", "status"))
        mutations = [Mutation((), REMOVE), *(Mutation(path, value) for path in paths for value in ANY_VALUES)]
    removals = [mutation for mutation in mutations if mutation.value in (REMOVE, "", [], {}, 0)]
    for _ in range(generator.randint(1, 3)):
        one = generator.choice(generator.choice((mutations, removals))).applied_to(one)
    return one


def sendable(one):
    one = as_json(one)
    metadata = one.setdefault("metadata", {})
    for key in ("uid", "creationTimestamp", "deletionTimestamp", "managedFields", "namespace"):
        metadata.pop(key, None)
    for owner in metadata.get("ownerReferences") or ():
        owner |= {"uid": "1", "apiVersion": owner.get("apiVersion", "apps/v1")}
    metadata |= {"namespace": "shop"} if type_of(one).namespaced else {}
    return one


async def accepted(client, one):
    """Return an object as the API server would store it, with its status; None if it refuses either."""
    resource = type_of(one)
    has_status = row_of(one).subresource("status") if row_of(one) else resource.group != "example.com"
    try:
        stored = await client.create(resource, sendable(one))
    except StatusError:
        return None
    path = resource.path("shop" * resource.namespaced, stored["metadata"]["name"])
    try:
        if has_status and "status" in one:
            wanted = stored | {"status": as_json(one["status"])}
            stored = await client.update(resource, wanted, subresource="status", options=DRY_RUN)
    except StatusError:
        return None
    finally:
        with contextlib.suppress(StatusError):  # a namespace stays, and its namesakes are then refused
            await client.call("PATCH", path, body={"metadata": {"finalizers": None}}, content_type=MERGE_PATCH)
            await client.call("DELETE", path, body={"gracePeriodSeconds": 0, "propagationPolicy": "Background"})
    kept = {key: one["metadata"][key] for key in ("uid", "creationTimestamp") if key in one.get("metadata", ())}
    return collector._trimmed(resource, stored | {"metadata": stored["metadata"] | kept})


async def with_variations(client, generator, state):
    """Replace a snapshot's objects with variations that the API server accepts. Returns also how many there are."""
    objects, count = [], 0
    for one in (one for same in state.objects.values() for one in same):
        resource, variation = type_of(one), None
        for _ in range(3 if resource and generator.random() < 0.6 else 0):
            variation = variation or await accepted(client, varied(generator, one))
        count += bool(variation)
        stored = variation or (resource and await accepted(client, one)) or one
        objects.append((collector._key(resource) if resource else one["kind"], stored))
    state = replace(state, objects=dict.fromkeys(state.objects, ()) | group(objects))
    return replace(state, objects={**state.objects, "Pod": list(as_usual_pods(state))}), count


def edit_of(generator, ref):
    path = generator.choice(("data.PASSWORD", "spec.template.spec.containers[web].args", "spec.replicas"))
    field = FieldChange(path, generator.choice(("add", "remove", "replace")), *generator.sample(ANY_VALUES, 2))
    time, operation = meta.rfc3339(rules.NOW - 30), generator.choice(("update", "update", "create", "delete"))
    return Change("1", time, operation, ref.kind, ref.name, "bob", ref.group, namespace=ref.namespace, fields=(field,))


def ask(generator, state):
    refs = [ObjectRef.of(one) for kind, same in state.objects.items() if kind != "Event" for one in same]
    urls = ("http://api/", "http://localhost:8080/a", "https://shop.example.com/cart")
    collector._neighbours(state)
    ports = {(ObjectRef.of(pod), port): generator.choice(("open", "closed")) for pod, port in ports_to_check(state)}
    changes = [edit_of(generator, ref) for ref in generator.sample(refs, generator.randrange(4))]
    state = replace(state, ports=ports, changes=changes or None)
    list(workload_health(state))
    for target in (None, generator.choice(urls), *generator.sample(refs, 3)):
        findings, remarks = diagnose(state, target), notes(state, target)
        assert [(one.object.name, one.cause) for one in findings if one.object.kind == "Rule"] == []
        lines = [*report.format_findings(findings), report.format_verdict(state, target, remarks)]
        assert all([*lines, *report.format_notes(remarks), orjson.dumps([findings, remarks])])


@pytest.mark.parametrize("seed", range(scaled(2)))
async def test_any_accepted_objects_get_an_answer(tmp_path, seed):
    generator, variations = random.Random(seed), 0
    async with Cluster(ClusterOptions.api_only(), _before_serving=dial_nothing) as cluster:
        client = cluster.client()
        discovery = Discovery(client)
        for one in (obj("Namespace", "shop"), obj("ServiceAccount", "default"), *DEFINITIONS):
            await apply_object(client, discovery, sendable(one), "test")
        for number in range(ROUNDS):
            state, count = await with_variations(client, generator, scene(generator, tmp_path / str(number)))
            variations += count
            ask(generator, state)
        for one in generator.sample(rich_objects(), 25):
            with contextlib.suppress(StatusError):
                await client.create(type_of(one), sendable(varied(generator, one)))
        ask(generator, await collector.collect(client, generator.choice(("", "shop"))))
    assert variations > ROUNDS
