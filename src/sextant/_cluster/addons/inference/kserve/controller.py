"""The InferenceService controller. Revisions are stored in the status, so a canary survives a restart."""

from pathlib import Path

import msgspec
from msgspec.structs import replace

from sextant._cluster.addons.inference.catalogue import Catalogue
from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.kserve.kind import Address, InferenceService, Revision, Status
from sextant._cluster.addons.inference.kserve.pullsecrets import read_secrets
from sextant._cluster.addons.inference.kserve.storage import REGISTRY_SCHEMES, Fetched, Storage
from sextant._cluster.addons.inference.session import DEFAULT_BACKEND, Backend
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.controller.bundled import BundledOperator
from sextant._shared.kube.client.controller.custom import definition_of
from sextant._shared.kube.client.controller.reconciliation import Context
from sextant._shared.kube.client.egress import egress_policy
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS
from sextant._shared.kube.client.rest import RestClient


def model_name(service: InferenceService) -> str:
    """Return the model's name: ``NAME.NAMESPACE``, or just ``NAME`` in the default namespace if that is unambiguous."""
    is_plain = service.namespace == "default" and "." not in service.name
    return service.name if is_plain else f"{service.name}.{service.namespace}"


class InferenceServiceController:
    """Reconciles InferenceServices. A revision gets traffic only once it is loaded and warmed up."""

    def __init__(
        self,
        client: RestClient,
        catalogue: Catalogue,
        url: str,
        image_policy: str,
        volumes_directory: str = "",
        *,
        backend: Backend = DEFAULT_BACKEND,
        pod_url: str = "",
    ) -> None:
        self._backend = backend
        self._pod_url = pod_url
        self._client = client
        self._catalogue = catalogue
        self._url = url
        self._image_policy = image_policy
        self._volumes = Path(volumes_directory) if volumes_directory else None
        self._loaded: dict[str, dict[tuple[int, str], Fetched]] = {}
        self._owners: dict[str, str] = {}
        """By model name, the UID of the InferenceService whose revisions are loaded."""
        self.operator = BundledOperator("sextant-inference", client)
        register = self.operator.reconciler(
            InferenceService,
            concurrency=2,
            finalizer="serving.kserve.io/model",
            cleanup=self._withdraw,
            timeout=None,  # a large model may take hours to fetch
        )
        register(self._reconcile)
        self.operator.on_delete(InferenceService)(self._withdraw)  # another server, or a user, may take the finalizer

    async def _reconcile(self, service: InferenceService, ctx: Context[InferenceService]) -> None:
        """Roll out, and leave only conditions that the CRD accepts: a refused status would lose the revisions."""
        declared = await _condition_fields(self._client)
        try:
            await self._roll_out(service, ctx)
        finally:
            if declared:
                ctx.conditions.items = [
                    {key: value for key, value in condition.items() if key in declared}
                    for condition in ctx.conditions.items
                ]

    async def _roll_out(self, service: InferenceService, ctx: Context[InferenceService]) -> None:
        status: Status = ctx.status
        predictor, name = service.spec.predictor, model_name(service)
        spec = predictor.model or predictor.onnx or predictor.triton
        assert spec is not None, "the definition's rule asks for one"
        if ignored := predictor.ignored_fields():
            ctx.event("Warning", "FieldIgnored", f"{', '.join(ignored)}: no effect, as all models run in one process")
        known = [revision for revision in (status.latest_rolled_out, status.latest_ready) if revision]
        fresh = Revision(service.metadata["generation"], spec.storage_uri)
        latest = next((revision for revision in known if revision.storage_uri == spec.storage_uri), fresh)
        percent = 100 if predictor.canary_traffic_percent is None else predictor.canary_traffic_percent
        if percent < 100 and latest != status.latest_rolled_out:
            status.previous_rolled_out = None  # or withdrawing this canary would look like a rollback
        stable = _stable_revision(status, latest, percent)
        if stable == latest and percent < 100:
            cause = f"version {latest.version} is the only one rolled out"
            ctx.event("Warning", "CanaryIgnored", f"canaryTrafficPercent: no effect, as {cause}")
            percent = 100
        try:
            stable, latest = await self._serve(service, ctx, [stable, latest], percent)
        except (SextantError, OSError) as error:
            ctx.conditions.set("Ready", False, "ModelLoadFailed", str(error))
            if known and name not in self._loaded:
                await self._serve(service, ctx, known[:1], 100)  # alone first, as its canary may no longer load
                await self._serve(service, ctx, known, status.latest_percent or 0)
            raise
        if status.latest_rolled_out and status.latest_rolled_out.version != stable.version:
            status.previous_rolled_out = status.latest_rolled_out if percent == 100 else None
        status.latest_rolled_out, status.latest_ready, status.latest_percent = stable, latest, percent
        status.url = f"{self._url}/v2/models/{name}"
        status.address = Address(f"{self._pod_url}/v2/models/{name}") if self._pod_url else None
        ctx.conditions.set("Ready", True, "Loaded", f"version {latest.version} has {percent}% of the traffic")

    async def _serve(
        self, service: InferenceService, ctx: Context[InferenceService], revisions: list[Revision], percent: int
    ) -> list[Revision]:
        """Load the revisions that are not loaded yet, route the traffic to them, and return them with their digests."""
        name = model_name(service)
        if name in self._catalogue.rollouts and name not in self._loaded:
            raise InferenceError(f"the model repository has a model named {name} already")
        uid = service.metadata["uid"]
        loaded, models = self._loaded[name] if self._owners.get(name) == uid else {}, {}
        for revision in dict.fromkeys(revisions):
            found = loaded.get((revision.version, revision.storage_uri))
            if found is None or (_is_artifact(revision) and revision.digest not in ("", found.digest)):
                found = await self._load(service, ctx, revision)
            models[revision.version, revision.storage_uri] = found
        self._loaded[name], self._owners[name] = models, uid
        versions = {str(version): found.model for (version, _), found in models.items()}
        self._catalogue.serve(name, versions, percent, service.spec.predictor.timeout or None)
        return [replace(one, digest=one.digest or models[one.version, one.storage_uri].digest) for one in revisions]

    async def _load(self, service: InferenceService, ctx: Context[InferenceService], revision: Revision) -> Fetched:
        egress = egress_policy(self._client)
        storage = Storage(self._client, service.namespace, self._image_policy, egress, self._volumes, self._backend)
        stored = {"metadata": service.metadata, "spec": msgspec.to_builtins(service.spec)}
        secrets, problems = await read_secrets(self._client, stored) if _is_artifact(revision) else ([], [])
        try:
            fetched = await storage.load(revision.storage_uri, revision.digest, secrets)
        except SextantError as error:
            if not problems:
                raise
            raise InferenceError("; ".join([str(error), *problems])) from error
        if revision.digest not in ("", fetched.digest):
            changed = (
                f"{revision.storage_uri} is now {fetched.digest}; version {revision.version} was {revision.digest}"
            )
            ctx.event("Warning", "ModelChanged", changed)
        return fetched

    async def _withdraw(self, service: InferenceService, _ctx: object) -> None:
        if self._owners.get(name := model_name(service)) == service.metadata["uid"]:
            del self._loaded[name], self._owners[name]
            self._catalogue.withdraw(name)


def _stable_revision(status: Status, latest: Revision, percent: int) -> Revision:
    """Return the revision that gets the traffic which ``latest`` does not."""
    if percent == 100:
        return latest
    if latest == status.latest_rolled_out:
        return status.previous_rolled_out or latest
    return status.latest_rolled_out or latest


async def _condition_fields(client: RestClient) -> set[str]:
    """Return the fields to which a stored CRD limits a condition, if it does. KServe's lacks ``observedGeneration``."""
    resource = definition_of(InferenceService).resource
    stored = await find(client, CUSTOMRESOURCEDEFINITIONS, resource.group_resource)
    for version in stored["spec"]["versions"] if stored else ():
        if version["name"] == resource.version:
            schema = version["schema"]["openAPIV3Schema"]
            for name in ("status", "conditions"):
                schema = schema.get("properties", {}).get(name, {})
            condition = schema.get("items", {})
            if not condition.get("x-kubernetes-preserve-unknown-fields"):
                return set(condition.get("properties", ()))
    return set()


def _is_artifact(revision: Revision) -> bool:
    return revision.storage_uri.lower().startswith(REGISTRY_SCHEMES)
