"""The InferenceService controller. Revisions are stored in the status, so a canary survives a restart."""

from functools import partial
from pathlib import Path

from sextant.addons.inference.catalogue import Catalogue
from sextant.addons.inference.errors import InferenceError
from sextant.addons.inference.kserve.kind import InferenceService, Revision, Status
from sextant.addons.inference.kserve.storage import load_model
from sextant.addons.inference.model import Model
from sextant.client.controller import Context, Operator
from sextant.client.egress import egress_policy
from sextant.client.rest import RestClient
from sextant.foundation.errors import SextantError
from sextant.wire.egress import EgressPolicy


def model_name(service: InferenceService) -> str:
    """Return the model's name: ``NAME.NAMESPACE``, or just ``NAME`` in the default namespace if that is unambiguous."""
    is_plain = service.namespace == "default" and "." not in service.name
    return service.name if is_plain else f"{service.name}.{service.namespace}"


class InferenceServiceController:
    """Reconciles InferenceServices. A revision gets traffic only once it is loaded and warmed up."""

    def __init__(
        self, client: RestClient, catalogue: Catalogue, url: str, image_policy: str, volumes_directory: str = ""
    ) -> None:
        self._client = client
        self._catalogue = catalogue
        self._url = url
        self._image_policy = image_policy
        self._volumes = Path(volumes_directory) if volumes_directory else None
        self._loaded: dict[str, dict[Revision, Model]] = {}
        self.operator = Operator("sextant-inference", client)
        register = self.operator.reconciler(
            InferenceService, concurrency=2, finalizer="serving.kserve.io/model", cleanup=self._withdraw
        )
        register(self._reconcile)

    async def _reconcile(self, service: InferenceService, ctx: Context[InferenceService]) -> None:
        status: Status = ctx.status
        predictor, name = service.spec.predictor, model_name(service)
        spec = predictor.model or predictor.onnx or predictor.triton
        assert spec is not None, "the definition's rule asks for one"
        known = [revision for revision in (status.latest_rolled_out, status.latest_ready) if revision]
        fresh = Revision(service.metadata["generation"], spec.storage_uri)
        latest = next((revision for revision in known if revision.storage_uri == spec.storage_uri), fresh)
        percent = predictor.canary_traffic_percent
        if percent is None or status.latest_rolled_out in (None, latest):
            percent = 100
        stable = status.latest_rolled_out if status.latest_rolled_out and percent < 100 else latest
        egress = egress_policy(self._client, service.metadata, partial(ctx.event, "Warning"))
        try:
            await self._serve(service, [stable, latest], percent, egress)
        except (SextantError, OSError) as error:
            ctx.conditions.set("Ready", False, "ModelLoadFailed", str(error))
            if known and name not in self._loaded:
                await self._serve(service, known, status.latest_percent or 0, egress)
            raise
        status.latest_rolled_out, status.latest_ready, status.latest_percent = stable, latest, percent
        status.url = f"{self._url}/v2/models/{name}"
        ctx.conditions.set("Ready", True, "Loaded", f"version {latest.version} has {percent}% of the traffic")

    async def _serve(
        self, service: InferenceService, revisions: list[Revision], percent: int, egress: EgressPolicy
    ) -> None:
        name = model_name(service)
        if name in self._catalogue.rollouts and name not in self._loaded:
            raise InferenceError(f"the model repository has a model named {name} already")
        loaded = self._loaded.get(name, {})
        self._loaded[name] = models = {
            revision: loaded.get(revision)
            or await load_model(
                revision.storage_uri, self._client, service.namespace, self._image_policy, egress, volumes=self._volumes
            )
            for revision in dict.fromkeys(revisions)
        }
        self._catalogue.serve(name, {str(one.version): model for one, model in models.items()}, percent)

    async def _withdraw(self, service: InferenceService, _ctx: Context[InferenceService]) -> None:
        if self._loaded.pop(model_name(service), None):
            self._catalogue.withdraw(model_name(service))
