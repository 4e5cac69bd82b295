"""Plans the services of a project. This reads the project's files, and changes nothing.

Each service's ``Draft`` passes through the steps of ``_plan_service``, and is then hashed. ``up`` replaces a container
whose hash differs, so any change of the result recreates the containers of running projects. A service that shares
another's volumes or namespaces needs that one's draft, which is why drafts are made on demand.
"""

import functools
from collections.abc import Iterable

from sextant._shared.kube.kinds.claim_names import object_name
from sextant._shared.kube.kinds.project_names import PROJECT_LABEL, resource_name
from sextant._tools.compose import ports
from sextant._tools.compose.configs.draft import Draft
from sextant._tools.compose.configs.files import plan_files
from sextant._tools.compose.configs.mounts import plan_mounts, plan_unused_volumes
from sextant._tools.compose.configs.networks import check_network, plan_network, plan_networking
from sextant._tools.compose.configs.plans import Place, ProjectPlan, ServicePlan, digest
from sextant._tools.compose.configs.process import plan_process
from sextant._tools.compose.configs.security import plan_security
from sextant._tools.compose.definition import Definition
from sextant._tools.project.containers.demands import refuse_unmet
from sextant._tools.project.containers.port_addresses import narrowed_ports_warnings
from sextant._tools.project.containers.protections import network_labels, shared_keys
from sextant._tools.project.errors import ComposeWarning, DevError


def plan_project(
    definition: Definition, place: Place, services: Iterable[str], *, is_to_run: bool = True
) -> ProjectPlan:
    """Plan ``services``. A plan that is not to run may leave demands unmet.

    Raises:
        DevError: a service is invalid, or demands what cannot be given.

    """

    @functools.cache
    def draft_of(key: str) -> Draft:
        draft = Draft(ServicePlan(key, definition, place), draft_of)
        _plan_service(draft)
        return draft

    _require_distinct_objects(definition)
    drafts = {key: draft_of(key) for key in services}
    plans = {key: draft.plan for key, draft in drafts.items()}
    used = dict.fromkeys(key for plan in plans.values() for key in plan.networks)
    volumes = {key: volume for plan in plans.values() for key, volume in plan.volumes.items()}
    unused = Draft(ServicePlan("*", definition, place), draft_of)
    if definition.has_all_resources:
        for key in definition.model.document.get("networks", {}).keys() - used.keys():
            check_network(unused, key)
        used |= dict.fromkeys(definition.model.document.get("networks", ()))
        volumes |= plan_unused_volumes(unused, volumes)
    if is_to_run:
        refuse_unmet(one for draft in (*drafts.values(), unused) for one in draft.unmet)
    networks = {key: plan_network(definition, place, key) for key in used}
    own = [
        ComposeWarning(f"service {key}: {one.reason}", key, (one.key,)) for key in plans for one in plans[key].dropped
    ]
    if not ports.uses_host_ips():
        own += narrowed_ports_warnings({key: draft.model for key, draft in drafts.items()}, "'up'")
    named = [warning.in_file(definition.files[0].name) for warning in dict.fromkeys(own)]
    return ProjectPlan(definition, place, plans, networks, volumes, [*definition.model.warnings, *named])


def _plan_service(draft: Draft) -> None:
    plan = draft.plan
    plan.config["Image"] = plan.definition.image(plan.key)
    plan.extension = plan.place.extension | {"Service": plan.key, "Mounts": {}, "SocketViews": [], "Files": {}}
    for step in (plan_process, plan_networking, plan_security, plan_mounts, plan_files):
        step(draft)
    names = [draft.document["networks"][key]["name"] for key in plan.networks]
    names += [volume.name for volume in plan.volumes.values()]
    documents = [plan.config, plan.host_config, plan.extension, plan.networks, plan.hooks]
    place = plan.place
    published = ports.extension(place.data_directory, place.namespace, place.project, resource_name(plan.key))
    uses_host_ips = published["UsesHostIps"] and "PortBindings" in plan.host_config
    hashed = [documents, names, plan.container_name(1), draft.file_digests, uses_host_ips]
    if place.any_port:
        published["AnyPort"] = True
    plan.hash = digest(hashed)
    shared = network_labels(draft.document, plan.networks.keys() & shared_keys(draft.document, "networks"))
    plan.extension |= {"Ports": published, "PodLabels": {PROJECT_LABEL: place.project, **shared}}


def _require_distinct_objects(definition: Definition) -> None:
    """Refuse names that differ only in what the name of a Service or claim cannot have."""
    volumes = [volume["name"] for volume in definition.model.document.get("volumes", {}).values()]
    for names, convert in ((list(definition.services), resource_name), (volumes, object_name)):
        owners: dict[str, str] = {}
        for name in names:
            if (other := owners.setdefault(convert(name), name)) != name:
                raise DevError(f"{other} and {name} would both be called {convert(name)}: rename one")
