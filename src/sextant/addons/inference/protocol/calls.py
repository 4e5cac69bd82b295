"""The transport-independent implementation of the Open Inference Protocol's calls."""

import math
from collections.abc import Iterable
from dataclasses import dataclass

from sextant import __version__
from sextant.addons.inference.catalogue import Catalogue, Prediction
from sextant.addons.inference.errors import InferenceError, UnknownModelError
from sextant.addons.inference.model import PLATFORM
from sextant.addons.inference.repository import Repository
from sextant.addons.inference.tensors import Tensor, TensorType
from sextant.foundation.jsonio import JSONObject

SERVER = {
    "name": "sextant",
    "version": __version__,
    "extensions": ["binary_tensor_data", "model_configuration", "model_repository", "statistics"],
}
MAX_TENSORS = 1024
_UNSUPPORTED = frozenset({"classification", "shared_memory_region", "config"})


def check_parameters(names: Iterable[str]) -> None:
    """Reject request parameters of unsupported protocol extensions, as ignoring them would change the response."""
    if found := _UNSUPPORTED.intersection(names):
        raise InferenceError(f"the parameter '{min(found)}' is not supported")


@dataclass(frozen=True, slots=True)
class Calls:
    catalogue: Catalogue
    repository: Repository
    clients_may_load: bool

    async def infer(
        self, name: str, version: str, inputs: list[tuple[str, Tensor]], outputs: list[str], timeout_microseconds: int
    ) -> Prediction:
        if len(by_name := dict(inputs)) != len(inputs):
            raise InferenceError(f"an input is given twice: {[key for key, _ in inputs]!r:.400}")
        max_wait = timeout_microseconds / 1e6 or math.inf
        return await self.catalogue.infer(self.catalogue.choose(name, version), by_name, outputs, max_wait=max_wait)

    def are_all_ready(self) -> bool:
        """Whether all models are ready. A model counts as ready if an earlier version is still served."""
        return self.catalogue.problems.keys() <= self.catalogue.rollouts.keys()

    def is_ready(self, name: str, version: str) -> bool:
        try:
            return bool(self.catalogue.find(name, version))
        except UnknownModelError:
            return False

    def metadata(self, name: str, version: str) -> JSONObject:
        model = self.catalogue.find(name, version).model
        return {
            "name": name,
            "versions": [version] if version else [version.name for version in self.catalogue.rollouts[name].versions],
            "platform": PLATFORM,
            "inputs": [tensor._asdict() for tensor in model.inputs.values()],
            "outputs": [output._asdict() for output in model.outputs.values()],
        }

    def config(self, name: str, version: str) -> JSONObject:
        model = self.catalogue.find(name, version).model
        return {
            "name": name,
            "platform": PLATFORM,
            "backend": "onnxruntime",
            "max_batch_size": 0,
            "input": [_configured(tensor) for tensor in model.inputs.values()],
            "output": [_configured(output) for output in model.outputs.values()],
        }

    def statistics(self, name: str, version: str) -> JSONObject:
        if name:
            self.catalogue.find(name, version)
        stats = [
            {
                "name": model,
                "version": number,
                "inference_count": figures.served,
                "execution_count": figures.served,
                "inference_stats": {
                    "success": {"count": figures.served, "ns": int(figures.seconds * 1e9)},
                    "fail": {"count": figures.failed + figures.dropped},
                },
            }
            for model, rollout in self.catalogue.rollouts.items()
            for number, _, figures in rollout.versions
            if name in ("", model) and version in ("", number)
        ]
        return {"model_stats": stats}

    def index(self, *, only_ready: bool) -> list[JSONObject]:
        rollouts, problems = self.catalogue.rollouts, self.catalogue.problems
        ready = [
            {"name": name, "version": version.name, "state": "READY"}
            for name in sorted(rollouts)
            for version in rollouts[name].versions
        ]
        others = [] if only_ready else sorted({*problems, *self.repository.places()} - rollouts.keys())
        return ready + [
            {"name": name, "state": "UNAVAILABLE", "reason": problems.get(name, "unloaded")} for name in others
        ]

    async def control(self, verb: str, name: str, parameters: Iterable[str]) -> None:
        """Load or unload a model. ``verb`` is "load" or "unload"."""
        check_parameters(parameters)
        if not self.clients_may_load:
            raise InferenceError("explicit model load / unload is not allowed without --model-control-mode=explicit")
        await (self.repository.load if verb == "load" else self.repository.unload)(name)


def _configured(one: TensorType) -> JSONObject:
    return {"name": one.name, "data_type": f"TYPE_{one.datatype.replace('BYTES', 'STRING')}", "dims": one.shape}
