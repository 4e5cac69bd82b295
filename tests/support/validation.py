"""Table-driven validation cases that can be sent to any API server."""

import copy
from dataclasses import dataclass

from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import WriteOptions
from sextant._shared.kube.kinds.kinds import catalog

DRY_RUN = WriteOptions(dry_run=True)
ACCEPTED = ""


@dataclass(frozen=True)
class Case:
    """A valid object, changes to it by dotted path (None removes), and the field at which the server must refuse.

    ``on`` is "create", "update", or the subresource to which the changed object is written.
    """

    base: dict
    changes: dict
    refused_at: str
    on: str = "create"


def table(base, *rows, on="create"):
    """Make cases from rows of (path, value), refused at that path, (path, value, field) and (changes, field)."""
    cases = []
    for first, second, *rest in rows:
        if isinstance(first, dict):
            cases.append(Case(base, first, second, on))
        else:
            own = "".join(f"[{step}]" if step.isdigit() else f".{step}" for step in first.split("."))[1:]
            cases.append(Case(base, {first: second}, rest[0] if rest else own, on))
    return cases


def valid(api_version, kind, **body):
    return {"apiVersion": api_version, "kind": kind, "metadata": {}, **body}


def changed(obj, changes):
    obj = copy.deepcopy(obj)
    for path, value in changes.items():
        *steps, last = (int(step) if step.isdigit() else step for step in path.split("."))
        holder = obj
        for step in steps:
            holder = holder[step] if isinstance(step, int) else holder.setdefault(step, {})
        if value is None:
            del holder[last]
        else:
            holder[last] = copy.deepcopy(value)
    return obj


def resource_of(obj):
    row = catalog().by_gvk(*parse_api_version(obj["apiVersion"]), obj["kind"])
    return ResourceType(row.group, row.version, row.plural, row.kind, row.namespaced)


async def refused_fields(client, case, name):
    """Return the fields that the server names in refusing the case; none if it accepts it."""
    resource = resource_of(case.base)
    place = {"namespace": "default"} if resource.namespaced else {}
    obj = {**case.base, "metadata": {"name": name, **place, **case.base["metadata"]}}
    if case.on != "create":
        obj = await client.create(resource, obj)
    try:
        if case.on == "create":
            await client.create(resource, changed(obj, case.changes), options=DRY_RUN)
        else:
            subresource = "" if case.on == "update" else case.on
            await client.update(resource, changed(obj, case.changes), subresource=subresource, options=DRY_RUN)
    except StatusError as error:
        if error.code != 422:
            return [f"{error.code}: {error}"]
        return [cause.get("field") for cause in error.details["causes"]]
    return []


async def disagreements(client, cases):
    """Describe each case that the server does not judge as the table says."""
    found = []
    for number, case in enumerate(cases):
        fields = await refused_fields(client, case, f"case-{number}")
        if not (case.refused_at in fields if case.refused_at else not fields):
            found.append(f"{case.base['kind']} {case.on} {case.changes}: expected {case.refused_at!r}, got {fields}")
    return found
