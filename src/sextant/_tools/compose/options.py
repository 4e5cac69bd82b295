"""The options with which some of a Compose project's services are built, and get their names reserved."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.dockerfile import find_dockerfile
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.projects import resource_name
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.labels import served_workload
from sextant._tools.project.builds.contents import Contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.workloads.translation import Translation, translate_model


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceOptions(DevOptions):
    """Options under which a folder holds the ``services`` of what ``define`` returns, and nothing else."""

    define: Callable[[], Definition]
    services: Collection[str]
    reserves_all: bool = False
    """Whether it holds the other services too, for the sake of their names."""

    def contents(self, *, is_local: bool = True) -> Contents:
        """Translate all services, so that the objects of one do not depend on which others are chosen."""
        definition = _without_others_inputs(self.define(), self.services)
        model = replace(definition.model, inactive_services={})  # Compose does not mention them
        whole = translate_model(model, definition.boundary, is_local=is_local, honours_all_build_keys=True)
        part = _part(whole, set(map(resource_name, definition.services if self.reserves_all else self.services)))
        others = definition.services.keys() - set(self.services)
        # As in Compose, what the loader says of the files is shown whichever services are chosen.
        part.warnings = [one for one in whole.warnings if one.service not in others or one in model.warnings]
        return Contents(part.sources, [], part, definition.files[0])

    @property
    def boundary(self) -> Boundary:
        return self.define().boundary


def _without_others_inputs(definition: Definition, chosen: Collection[str]) -> Definition:
    """Leave out the secrets, configs and missing build contexts of the services that are not needed."""
    builders = set(map(definition.builder_of, chosen))
    services = dict(definition.services)
    for key in services.keys() - set(chosen):
        entry = services[key] = services[key] | {"secrets": [], "configs": []}
        if "build" in entry and key not in builders and not _has_dockerfile(entry["build"]):
            del entry["build"]
            entry["image"] = definition.image(key)
    model = replace(definition.model, document=definition.model.document | {"services": services})
    return replace(definition, model=model)


def _has_dockerfile(build: JSONObject) -> bool:
    context = Path(build["context"])
    name = build.get("dockerfile", "")
    return (context / name).exists() or (name == "Dockerfile" and context.is_dir() and bool(find_dockerfile(context)))


def _part(whole: Translation, names: set[str]) -> Translation:
    """Return the workloads called ``names`` with their builds, Services and claims, and what all services share."""
    chosen = [obj for obj in whole.objects if pod_template(obj) and meta.name(obj) in names]
    volumes = {volume["name"] for obj in chosen for volume in obj["spec"]["template"]["spec"].get("volumes", ())}

    def is_needed(obj: JSONObject) -> bool:
        if obj["kind"] == "Service":
            return served_workload(obj) in names
        if obj["kind"] == "PersistentVolumeClaim":
            return meta.name(obj) in volumes
        return not pod_template(obj) or meta.name(obj) in names

    volumes_from = {name for obj in chosen for name in whole.deferred[meta.name(obj)].volumes_from}
    deferred = {name: one for name, one in whole.deferred.items() if name in names | volumes_from}
    built = {whole.deferred[meta.name(obj)].source for obj in chosen}
    sources = [source for source in whole.sources if source.name in built]
    unmet = [one for one in whole.unmet if resource_name(one.service) in names]
    networks = {name: external for name, external in whole.external_networks.items() if name in names}
    objects = list(filter(is_needed, whole.objects))
    return replace(whole, sources=sources, objects=objects, deferred=deferred, unmet=unmet, external_networks=networks)
