"""The transport-independent implementation of the Open Inference Protocol's calls."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from sextant import __version__
from sextant._cluster.addons.inference.catalogue import Catalogue, Prediction
from sextant._cluster.addons.inference.classification import classify
from sextant._cluster.addons.inference.errors import InferenceError, UnknownModelError
from sextant._cluster.addons.inference.modelconfig import PLATFORM
from sextant._cluster.addons.inference.repository import Repository
from sextant._cluster.addons.inference.stats import ModelStats
from sextant._cluster.addons.inference.tensors import Tensor
from sextant._shared.foundation.formats.jsonio import JSONObject

SERVER = {
    "name": "sextant",
    "version": __version__,
    "extensions": [
        "binary_tensor_data",
        "classification",
        "model_configuration",
        "model_repository",
        "schedule_policy",
        "statistics",
    ],
}
MAX_TENSORS = 1024
_UNSUPPORTED = frozenset({"shared_memory_region", "config"})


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
        self,
        name: str,
        version: str,
        inputs: list[tuple[str, Tensor]],
        outputs: list[str],
        timeout_microseconds: int,
        *,
        priority: int = 0,
        classes: Mapping[str, object] | None = None,
    ) -> Prediction:
        """Run a model. ``classes`` has, by output, the number of classes to return in place of the tensor."""
        if len(by_name := dict(inputs)) != len(inputs):
            raise InferenceError(f"an input is given twice: {[key for key, _ in inputs]!r:.400}")
        counts = {output: _class_count(output, count) for output, count in (classes or {}).items() if count}
        chosen = self.catalogue.choose(name, version)
        prediction = await self.catalogue.infer(
            chosen,
            by_name,
            outputs,
            max_wait=timeout_microseconds / 1e6 or math.inf,
            priority=priority,
            timeout_seconds=self.catalogue.rollouts[name].timeout_seconds,
        )
        model, results = chosen.model, prediction.outputs
        for output, count in counts.items():
            labels = model.labels.get(output, ())
            results[output] = classify(output, results[output], count, labels, is_batched=model.max_batch_size > 0)
        return prediction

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
        """Return a model's completed configuration."""
        return {"max_batch_size": 0, **_fields(self.catalogue.find(name, version).model.config), "name": name}

    def statistics(self, name: str, version: str) -> JSONObject:
        if name:
            self.catalogue.find(name, version)
        stats = [
            {"name": model, "version": number, **_statistics(figures)}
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


def _class_count(output: str, count: object) -> int:
    if type(count) is not int or count < 0:
        raise InferenceError(f"output {output!r:.200}: classification is {count!r:.40}, and must be a count")
    return count


def _statistics(figures: ModelStats) -> JSONObject:
    return {
        "inference_count": figures.inferences,
        "execution_count": figures.batches.total(),
        "inference_stats": {
            "success": {"count": figures.served, "ns": int(figures.seconds * 1e9)},
            "fail": {"count": figures.failed + figures.dropped},
            "queue": {"count": figures.served, "ns": int(figures.queue_seconds * 1e9)},
            "compute_infer": {"count": figures.served, "ns": int(figures.compute_seconds * 1e9)},
        },
        "batch_stats": [
            {"batch_size": size, "compute_infer": {"count": count}} for size, count in sorted(figures.batches.items())
        ],
    }


def _fields(part: Any) -> JSONObject:
    """Return a message's fields in Triton's JSON form, where unlike in protobuf's 64-bit integers are numbers."""
    return {descriptor.name: _value(descriptor, value) for descriptor, value in part.ListFields()}


def _value(descriptor: Any, value: Any) -> object:
    if isinstance(value, Mapping):
        return {key: _value(descriptor.message_type.fields_by_name["value"], item) for key, item in value.items()}
    if hasattr(value, "ListFields"):
        return _fields(value)
    if not isinstance(value, str | int | float):
        return [_value(descriptor, item) for item in value]
    named = descriptor.enum_type and descriptor.enum_type.values_by_number.get(value)
    return named.name if named else value
