"""Gives a cluster what a project's pipeline needs: tasks, keys, policies, the staging namespace and the manifests."""

import base64
import copy
import logging
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from sextant._cluster.addons.imagepolicy import definition as image_policy
from sextant._cluster.addons.pipelines.catalogue import catalogue_text
from sextant._cluster.addons.pipelines.controller import PipelinesConfig
from sextant._cluster.addons.pipelines.model.kinds import PIPELINES, TASKS
from sextant._cluster.addons.pipelines.triggers.kinds import EVENTLISTENERS, GITPOLLERS, TEMPLATES
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.steps import Progress
from sextant._shared.images.signing.keys import PrivateKey, load_private_key
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.apply.applier import Applier
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.response_status import is_conflict
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire import egress
from sextant._tools.dev.delivery.loopback import LoopbackGrants, limit_pushes
from sextant._tools.dev.delivery.manifests import BUILD_CACHE, RELEASE_KEY, Flow, claim_spec, manifest
from sextant._tools.dev.delivery.open_registry import open_registry_concerns
from sextant._tools.dev.delivery.tokens import Tokens
from sextant._tools.dev.delivery.tools import image_kind
from sextant._tools.dev.delivery.vetting import concerns_of, own_documents
from sextant._tools.project.errors import DevError
from sextant._tools.project.trust.approval import Approver, Trust
from sextant._tools.project.trust.review import ENFORCE_LABEL, Concern, host_access, host_concerns, mappings_in

_OWN_MANAGER, _APPLY_MANAGER = "sextant-pipeline-init", "sextant"
_START = "start the cluster with 'sextant up --with registry,pipelines'"
_READY_SECONDS = 90.0
_BASELINE = {ENFORCE_LABEL: "baseline"}

logger = logging.getLogger("sextant.dev")


class Installation:
    def __init__(self, client: RestClient, say: Progress = logger.warning, approver: Approver | None = None) -> None:
        self._client = client
        self._say = say
        self._approver = approver or Approver(Trust(), Path(), "", None, say)
        self._discovery = Discovery(client)

    async def require_controller(self) -> None:
        if GITPOLLERS not in (resource.type for resource in await self._discovery.mapper()):
            raise DevError(f"the cluster runs no pipelines controller: {_START}")

    async def local_registry(self) -> str:
        found = await find(
            self._client, resources.CONFIGMAPS, egress.LOCAL_REGISTRY_NAME, egress.LOCAL_REGISTRY_NAMESPACE
        )
        hosting = yamlio.load(((found or {}).get("data") or {}).get(egress.LOCAL_REGISTRY_KEY, ""))
        if not isinstance(hosting, dict) or not hosting.get("host"):
            raise DevError(f"the cluster has no registry: name one with --registry, or {_START}")
        return str(hosting["host"])

    async def install(
        self, flow: Flow, directory: Path, image_of: Callable[[str], Awaitable[str]], tokens: Tokens | None = None
    ) -> JSONObject:
        """Apply the pipeline's own objects in ``directory``, and what they refer to. Keys that exist are kept.

        ``image_of`` returns a tools image by its kind. Return the listener or poller, once it is ready.
        """
        documents, (*roles, definition) = own_documents(flow, directory, self._say), image_policy.manifests()
        tokens = tokens or Tokens()
        tokens.check(flow, documents)
        catalogue = yamlio.load_all(catalogue_text("tools"))
        tasks = [task for task in catalogue if task["metadata"]["name"] in _tasks_of(documents)]
        needs_host = any(map(host_access, (*documents, *tasks)))
        concerns = [Concern(obj, "is cluster-wide") for obj in (definition, *roles, *flow.policies("", ""))]
        concerns += await self._host_concerns(flow, tasks, needs_host=needs_host)
        grants = LoopbackGrants(self._client, flow.namespace, documents)
        concerns += await grants.concerns((flow.image, *flow.proxies), flow.repository.url)
        concerns += await open_registry_concerns(flow, documents, self._say)
        template = await find(self._client, TEMPLATES, flow.name, flow.namespace)
        for concern in concerns_of(flow, documents, [template] if template else []):
            if concern.needs_approval and await self._was_installed(concern.obj, flow):
                self._say(f"warning: {concern}. The cluster has it already")
            else:
                concerns.append(concern)
        await self._approver.decide(concerns)
        limit_pushes(documents, flow.push_limit)
        if await find(self._client, resources.CUSTOMRESOURCEDEFINITIONS, definition["metadata"]["name"], "") is None:
            await install_definitions(self._client, [definition], _APPLY_MANAGER)
        chains, _, signing_secret = PipelinesConfig().signing_secret.partition("/")
        await self._ensure_namespaces(flow, chains, needs_host=needs_host)
        await grants.apply()
        keys = [await self._public_key(*place) for place in ((RELEASE_KEY, flow.namespace), (signing_secret, chains))]
        if flow.uses_cache:
            await self._ensure(
                resources.PERSISTENTVOLUMECLAIMS, BUILD_CACHE, flow.namespace, lambda: {"spec": claim_spec("5Gi")}
            )
        if any(obj.get("kind") == EVENTLISTENERS.kind for obj in documents):
            await self._ensure(
                resources.SECRETS,
                flow.webhook_secret,
                flow.namespace,
                lambda: {"stringData": {"token": secrets.token_hex(24)}},
            )
        await self._install_tasks(documents, flow.namespace, image_of)
        await tokens.install(self._client, flow, documents, self._say)
        source: JSONObject = {}
        applier = Applier(self._client, self._discovery, _APPLY_MANAGER, force=False)
        for obj in (*roles, *flow.policies(*keys), *documents):
            resource = await applier.resource_of(obj)
            if resource.kind == GITPOLLERS.kind:
                await self._delete_failed_poller(obj["metadata"]["name"], flow.namespace)
            applied = await applier.apply(resource, obj)
            if resource.kind in (EVENTLISTENERS.kind, GITPOLLERS.kind):
                source = await self._ready(resource, applied["metadata"])
        if source:
            await self._delete_replaced_source(flow, documents)
        return source

    async def _delete_replaced_source(self, flow: Flow, documents: list[JSONObject]) -> None:
        """Delete the pipeline's poller or listener if its files no longer have it, or each push would run twice."""
        kept = {(obj["kind"], obj["metadata"]["name"]) for obj in documents}
        for resource in (GITPOLLERS, EVENTLISTENERS):
            if (resource.kind, flow.name) in kept:
                continue
            found = await find(self._client, resource, flow.name, flow.namespace)
            triggers = found["spec"].get("triggers", ()) if found else ()
            if [trigger.get("template") for trigger in triggers] == [{"ref": flow.name}]:
                await self._client.delete(resource, flow.name, flow.namespace)
                self._say(f"deleted the {resource.kind} {flow.name}, which the pipeline no longer uses")

    async def _was_installed(self, obj: JSONObject, flow: Flow) -> bool:
        """Whether the cluster has a file's object, as it is written or with the limit that ``install`` adds."""
        limited = copy.deepcopy(obj)
        limit_pushes([limited], flow.push_limit)
        return await self._is_installed(obj) or await self._is_installed(limited)

    async def _is_installed(self, obj: JSONObject) -> bool:
        """Whether the cluster has ``obj``, and applying it would change nothing."""
        resource = (await self._discovery.resource_of(obj)).type
        metadata = obj["metadata"]
        live = await find(self._client, resource, metadata["name"], metadata.get("namespace", ""))
        if live is None:
            return False
        try:
            applied = await self._client.apply(resource, obj, field_manager=_APPLY_MANAGER, dry_run=True)
        except StatusError:  # then it differs; if it is approved, the real request reports why it is refused
            return False
        return _content(applied) == _content(live)

    async def _host_concerns(self, flow: Flow, tasks: list[JSONObject], *, needs_host: bool) -> list[Concern]:
        """Return the concerns about the catalogue's ``tasks``, and about a new namespace that leaves the host open.

        The repository decides what is planned, so a Pipeline that is installed gains no privileged task unasked.
        """
        expected = {task["taskRef"]["name"] for task in flow.stages.tasks}
        if installed := await find(self._client, PIPELINES, flow.name, flow.namespace):
            expected = _tasks_of([installed])
        concerns = []
        for task in tasks:
            concerns += host_concerns(task, host_access(task) if task["metadata"]["name"] in expected else ())
        is_open = needs_host and flow.namespace != flow.staging
        if is_open and not await find(self._client, resources.NAMESPACES, flow.namespace, ""):
            namespace = manifest(resources.NAMESPACES, flow.namespace, "")
            concerns.append(Concern(namespace, "is created without Pod Security", needs_approval=True))
        return concerns

    async def _ensure_namespaces(self, flow: Flow, chains: str, *, needs_host: bool) -> None:
        """Create the missing namespaces with Pod Security ``baseline``, but for that of runs that need the host."""
        labels = {  # of two with one name, the later counts
            flow.namespace: {} if needs_host else _BASELINE,
            chains: _BASELINE,
            flow.staging: _BASELINE | {"policy.sigstore.dev/include": "true"},
        }
        levels = {}
        for name, wanted in labels.items():
            namespace = await self._ensure(resources.NAMESPACES, name, "", partial(dict, metadata={"labels": wanted}))
            levels[name] = (namespace["metadata"].get("labels") or {}).get(ENFORCE_LABEL, "privileged")
        if levels[flow.staging] == "privileged":
            self._say(
                f"warning: the namespace {flow.staging} enforces no Pod Security, so whoever can push has the node: "
                f"run 'kubectl label --overwrite namespace {flow.staging} {ENFORCE_LABEL}=baseline'"
            )
        if needs_host and (level := levels[flow.namespace]) != "privileged":
            self._say(
                f"warning: the runs need the host, which the namespace {flow.namespace} refuses, as it enforces "
                f"Pod Security {level}: choose another --namespace"
            )
        elif needs_host:
            self._say(
                f"warning: the namespace {flow.namespace} enforces no Pod Security, as the runs need the host. "
                "If an earlier release wrote their files, --force writes some that do not"
            )
        elif levels[flow.namespace] == "privileged" and flow.namespace != flow.staging:
            self._say(f"note: the runs' namespace {flow.namespace} enforces no Pod Security; a new --namespace would")

    async def _delete_failed_poller(self, name: str, namespace: str) -> None:
        """Delete a poller that has never reached its repository, so that its successor tries at once."""
        found = await find(self._client, GITPOLLERS, name, namespace)
        if found and "watched" not in found.get("status", {}):
            await self._client.delete(GITPOLLERS, name, namespace)

    async def _install_tasks(
        self, documents: list[JSONObject], namespace: str, image_of: Callable[[str], Awaitable[str]]
    ) -> None:
        used = _tasks_of(documents)
        for kind in sorted(set(map(image_kind, used))):
            for task in yamlio.load_all(catalogue_text(await image_of(kind))):
                if (name := task["metadata"]["name"]) in used and image_kind(name) == kind:
                    task["metadata"]["namespace"] = namespace
                    try:
                        await self._client.apply(TASKS, task, field_manager=_OWN_MANAGER)
                    except StatusError as problem:
                        if not is_conflict(problem):
                            raise
                        remedy = "delete it, or choose another --namespace"
                        raise DevError(f"{namespace} has another Task named {name}: {remedy}") from problem

    async def _public_key(self, name: str, namespace: str) -> str:
        def generate() -> JSONObject:
            key = PrivateKey.generate()
            return {
                "stringData": {"cosign.key": key.encrypted_pem(b"").decode(), "cosign.pub": key.public.pem().decode()}
            }

        secret = await self._ensure(resources.SECRETS, name, namespace, generate)
        data = {key: base64.b64decode(text) for key, text in (secret.get("data") or {}).items()}
        if "cosign.pub" in data and "x509.pem" not in data:
            return data["cosign.pub"].decode()
        pem = data.get("x509.pem") or data.get("cosign.key", b"")
        return (
            load_private_key(pem, data.get("cosign.password", b""), f"secret {namespace}/{name}").public.pem().decode()
        )

    async def _ready(self, resource: ResourceType, metadata: JSONObject) -> JSONObject:
        clock = self._client.clock
        name = metadata["name"]
        deadline = clock.monotonic() + _READY_SECONDS
        while clock.monotonic() < deadline:
            source = await self._client.get(resource, name, metadata["namespace"])
            condition = (source.get("status", {}).get("conditions") or [{}])[0]
            if condition.get("observedGeneration") == metadata["generation"]:
                if condition["status"] != "True":
                    hint = "; a private repository needs --git-token-file" if resource.kind == GITPOLLERS.kind else ""
                    raise DevError(
                        f"the {resource.kind} {name} is installed and keeps trying: {condition['message']}{hint}"
                    )
                return source
            await clock.sleep(0.2)
        raise DevError(
            f"the pipelines controller has not answered for the {resource.kind} {name}: see 'sextant status'"
        )

    async def _ensure(
        self, resource: ResourceType, name: str, namespace: str, fields: Callable[[], JSONObject]
    ) -> JSONObject:
        """Return an object, after creating it with ``fields`` if it does not exist."""
        if found := await find(self._client, resource, name, namespace):
            return found
        obj = manifest(resource, name, namespace)
        given = fields()
        return await self._client.create(
            resource, obj | given | {"metadata": obj["metadata"] | given.get("metadata", {})}
        )


def _tasks_of(documents: list[JSONObject]) -> set[str]:
    """Return the names of the Tasks that the pipelines among ``documents`` refer to."""
    references = (mapping.get("taskRef") for mapping in mappings_in(documents))
    return {str(reference.get("name", "")) for reference in references if isinstance(reference, dict)}


def _content(obj: JSONObject) -> JSONObject:
    """Return an object without the fields that the server keeps."""
    return obj | {"metadata": {key: obj["metadata"].get(key) for key in ("labels", "annotations")}, "status": None}
