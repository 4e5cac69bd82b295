"""Starts a run of a pipeline that ``init`` has installed, as a push would."""

from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, PIPELINES
from sextant._cluster.addons.pipelines.model.runs import by_name
from sextant._cluster.addons.pipelines.triggers.kinds import TEMPLATES
from sextant._cluster.addons.pipelines.triggers.templates import render
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.project.errors import DevError


async def start_run(client: RestClient, namespace: str, name: str, revision: str) -> str:
    """Create a run and return its name. The defaults are the namespace's only pipeline, and that pipeline's branch."""
    name = name or await _only_pipeline(client, namespace)
    if not revision:
        pipeline = await client.get(PIPELINES, name, namespace)
        revision = by_name(pipeline["spec"].get("params")).get("revision", {}).get("default", "")
    if not revision:
        raise DevError(f"the Pipeline {name} has no default for its parameter revision: give --revision")
    template = (await client.get(TEMPLATES, name, namespace))["spec"]
    defaults = {param["name"]: param["default"] for param in template.get("params", ()) if "default" in param}
    objects = render(template, defaults | {"commit": revision})
    # The caller may have more rights than the trigger's account, which can only create runs in this namespace.
    places = [(obj["kind"], obj["metadata"].get("namespace") or namespace) for obj in objects]
    if places != [(PIPELINERUNS.kind, namespace)]:
        raise DevError(f"the TriggerTemplate {name} makes something else than one PipelineRun in {namespace}")
    created = await client.create(PIPELINERUNS, objects[0], namespace)
    return str(created["metadata"]["name"])


async def _only_pipeline(client: RestClient, namespace: str) -> str:
    names: list[str] = [one["metadata"]["name"] for one in (await client.list(TEMPLATES, namespace))["items"]]
    if not names:
        raise DevError(f"the namespace {namespace} has no pipeline: give -n, or run 'sextant pipeline init'")
    if len(names) > 1:
        raise DevError(f"the namespace {namespace} has several pipelines: name one of {', '.join(names)}")
    return names[0]
