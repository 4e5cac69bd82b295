"""Build src/sextant/_shared/kube/kinds/assets/constraints.json from a kube-apiserver. A step of `make kubernetes`.

Usage: build_api_constraints.py PATH-TO-KUBE-APISERVER

The server is started on loopback. Its OpenAPI document gives the enums. Kubernetes does not enforce everything that
the document calls an enum or required, so each such field is probed with a dry run, once for every field that refers
to its type, and only those that the server refuses are recorded as enforced.
"""

import asyncio
import json
import sys
import tempfile
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient, WriteOptions
from sextant._shared.kube.kinds import schemas
from sextant._shared.kube.kinds.kinds import Resource, catalog
from sextant._shared.kube.kinds.versions.history import ON_IN_SEXTANT
from sextant._shared.kube.kinds.versions.release import NEWEST
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started

ASSET = Path(__file__).resolve().parents[2] / "src/sextant/_shared/kube/kinds/assets/constraints.json"
# Admission answers for a Pod before validation does, so PodTemplate stands in; definitions have their own validation.
NOT_PROBED = ("Pod", "CustomResourceDefinition")
UNSUPPORTED = "NoSuchValue"
SAMPLES = {"string": "a", "integer": 1, "boolean": True, "array": []}
Steps = tuple[str | int, ...]


def enums_of(document: JSONObject) -> dict[str, dict[str, list[str]]]:
    """Return the values of each enum field, by definition. Those of a list or map apply to its elements."""
    found: dict[str, dict[str, list[str]]] = {}
    for name in schemas.names():
        for key, node in document["definitions"].get(name, {}).get("properties", {}).items():
            values = (node.get("items") or node.get("additionalProperties") or node).get("enum")
            # A server that emulates an older version also publishes the fields of its own.
            if values and key in schemas.published(name).get("properties", {}):
                found.setdefault(name, {})[key] = values
    return found


def places(resources: list[Resource]) -> Iterator[tuple[str, str, Resource, Steps]]:
    """Yield each kind and each field of a struct type once: its key, its definition, and a shortest way to it."""
    queue: deque[tuple[str, str, Resource, Steps]] = deque((row.schema, row.schema, row, ()) for row in resources)
    seen = set()
    while queue:
        _, name, resource, steps = place = queue.popleft()
        yield place
        for key, node in schemas.published(name).get("properties", {}).items():
            target = node.get("items", node).get("$ref")
            if target and key not in ("metadata", "status") and (name, key) not in seen:
                seen.add((name, key))
                way = (*steps, key, 0) if "items" in node else (*steps, key)
                queue.append((f"{name}.{key}", schemas.name_of(target), resource, way))


async def causes(client: RestClient, resource: Resource, steps: Steps, value: Any) -> set[tuple[str, str]]:
    """Return the fields and messages with which the server refuses an object that holds only this value."""
    for step in reversed(steps):
        value = [value] if step == 0 else {step: value}
    kind = ResourceType(resource.group, resource.version, resource.plural, resource.kind, resource.namespaced)
    try:
        namespace = "default" if resource.namespaced else ""
        await client.create(
            kind, {**value, "metadata": {"name": "probe"}}, namespace, options=WriteOptions(dry_run=True)
        )
    except StatusError as error:
        return {(cause.get("field", ""), cause["message"]) for cause in error.details.get("causes", ())}
    return set()


async def enforced(client: RestClient, name: str, resource: Resource, steps: Steps, enums: list[str]) -> JSONObject:
    """Return which of a definition's required fields and enums the server enforces at this place."""
    node = schemas.published(name)
    found: dict[str, list[str]] = {}
    wanted = [key for key in node.get("required", ()) if key not in ("metadata", "status")]
    when_empty = await causes(client, resource, steps, {}) if wanted else set()
    for key in wanted:
        path = "".join("[0]" if step == 0 else f".{step}" for step in (*steps, key))[1:]
        is_named = any(at == path or at.startswith(f"{path}.") for at, _ in when_empty)
        if not is_named and (sample := SAMPLES.get(node["properties"][key].get("type"))):
            # Some causes have the path of the server's internal type.
            cured = when_empty - await causes(client, resource, steps, {key: sample})
            is_named = any(at.endswith(key) for at, _ in cured)
        if is_named:
            found.setdefault("required", []).append(key)
    for key in enums:
        value = [UNSUPPORTED] if "items" in node["properties"][key] else UNSUPPORTED
        if any(UNSUPPORTED in text for _, text in await causes(client, resource, steps, {key: value})):
            found.setdefault("enums", []).append(key)
    return found


def server_flags() -> list[str]:
    """Return the flags with which kube-apiserver serves the whole catalogue, its beta versions included."""
    flags = [f"--emulated-version={NEWEST}"]
    if betas := {row.api_version for row in catalog().resources() if "beta" in row.version}:
        flags += [f"--runtime-config={name}=true" for name in sorted(betas)]
        flags += [f"--feature-gates={name}=true" for name in ON_IN_SEXTANT]
    return flags


async def main(program: str) -> None:
    resources = [row for row in catalog().resources() if row.persistent and row.kind not in NOT_PROBED]
    with tempfile.TemporaryDirectory() as folder:
        async with started(Commands([program], SEXTANT.etcd), Path(folder), *server_flags()) as server:
            enums = enums_of(await server.client.call("GET", "/openapi/v2"))
            rules = {}
            for key, name, resource, steps in places(resources):
                if found := await enforced(server.client, name, resource, steps, list(enums.get(name, ()))):
                    rules[key] = found
    core = "io.k8s.api.core.v1."
    rules[f"{core}Pod.spec"] = rules[f"{core}PodTemplateSpec.spec"]
    sections = [
        f'"{title}": {{\n' + ",\n".join(f'"{key}": {json.dumps(rows[key])}' for key in sorted(rows)) + "\n}"
        for title, rows in (("enums", enums), ("enforced", rules))
    ]
    ASSET.write_text("{\n" + ",\n".join(sections) + "\n}\n")
    print(f"{ASSET.name}: enums of {len(enums)} types, rules for {len(rules)} places")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
