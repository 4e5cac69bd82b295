"""Triton's model configuration, ``config.pbtxt``.

Promises: a setting is honoured, or refused with its name; hints that cannot change a result are only warned about.
"""

import json
import logging
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from google.protobuf import text_format

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.messages import message
from sextant._cluster.addons.inference.tensors import TensorType
from sextant._shared.foundation.files import presence

PLATFORM = "onnxruntime_onnx"
BACKEND = "onnxruntime"
FILE_NAME = "config.pbtxt"
MAX_INSTANCES = 64
MAX_FILE_BYTES = 1 << 20
_CPU_INSTANCES = 2
"""Triton's default count for an instance group of ``KIND_CPU`` with this backend."""

_TENSOR = ("name", "data_type", "dims", "reshape")
_HONOURED = frozenset(
    {
        *("name", "platform", "backend", "version_policy", "max_batch_size", "default_model_filename"),
        *("parameters", "model_warmup", "dynamic_batching"),
        *(f"input.{name}" for name in (*_TENSOR, "format")),
        *(f"output.{name}" for name in (*_TENSOR, "label_filename")),
        *(f"instance_group.{name}" for name in ("name", "kind", "count", "gpus")),
        *("optimization.graph", "optimization.execution_accelerators"),
    }
)
_HINTS = frozenset(
    {
        *("response_cache", "metric_tags", "model_metrics", "cc_model_filenames"),
        *("instance_group.rate_limiter", "instance_group.host_policy"),
        *(f"optimization.{name}" for name in ("priority", "cuda", "eager_batching", "gather_kernel_buffer_threshold")),
        *("optimization.input_pinned_memory", "optimization.output_pinned_memory"),
    }
)
_PARENTS = frozenset({"input", "output", "instance_group", "optimization", "model_transaction_policy"})

logger = logging.getLogger("sextant.inference")


@dataclass(frozen=True, slots=True)
class QueuePolicy:
    """The limits of one priority level of a model's queue. A ``max_size`` of 0 means the server's limit."""

    timeout_seconds: float = math.inf
    allows_override: bool = True
    max_size: int = 0


@dataclass(frozen=True, slots=True)
class Scheduling:
    """How a model's requests are queued and combined. The default runs each request alone, in arrival order."""

    instances: int = 0
    """The number of concurrent executions; 0 means the server's default."""
    batch_size: int = 0
    """The largest dynamic batch; 0 means that requests are not combined."""
    preferred_sizes: frozenset[int] = frozenset()
    delay_seconds: float = 0.0
    preserves_order: bool = False
    priority_levels: int = 0
    default_priority: int = 0
    default_policy: QueuePolicy = QueuePolicy()
    policies: Mapping[int, QueuePolicy] = field(default_factory=dict)

    def level(self, priority: int) -> int:
        """Return the priority level of a request. As in Triton, 0 and unknown levels mean the default."""
        return priority if 0 < priority <= self.priority_levels else self.default_priority


@dataclass(frozen=True, slots=True)
class Reshape:
    """A tensor's shape in the protocol and in the model. Their dynamic dimensions correspond in order."""

    outer: tuple[int, ...]
    inner: tuple[int, ...]

    def inward(self, shape: tuple[int, ...]) -> list[int]:
        return _translated(shape, self.outer, self.inner)

    def outward(self, shape: tuple[int, ...]) -> list[int]:
        return _translated(shape, self.inner, self.outer)


def _translated(shape: tuple[int, ...], source: tuple[int, ...], target: tuple[int, ...]) -> list[int]:
    dynamic = iter([size for size, declared in zip(shape, source, strict=True) if declared == -1])
    return [next(dynamic) if size == -1 else size for size in target]


def read_config(file: Path) -> Any:
    """Read and validate a ``ModelConfig`` message. Without the file, all versions of the model are served."""
    if not (presence.exists(file) or file.is_symlink()):
        return message("ModelConfig")(version_policy={"all": {}})
    if not file.is_file() or file.stat().st_size > MAX_FILE_BYTES:
        raise InferenceError(f"{file} is not a file of at most {MAX_FILE_BYTES} bytes")
    data = file.read_bytes()
    try:
        config = text_format.Parse(data.decode(json.detect_encoding(data), "replace"), message("ModelConfig")())
    except text_format.ParseError as error:
        raise InferenceError(f"{file}:{error}") from error
    for name in dict.fromkeys(_settings(config)):
        if name in _HINTS:
            logger.warning("%s: %s has no effect", file, name)
        elif name not in _HONOURED:
            raise InferenceError(f"{file}: {name} is not supported")
    if problem := next(_problems(config), ""):
        raise InferenceError(f"{file}: {problem}")
    return config


def _settings(config: Any) -> Iterator[str]:
    """Yield the names of the fields that are set, with those of ``_PARENTS`` as ``PARENT.FIELD``."""
    for descriptor, value in config.ListFields():
        if descriptor.name not in _PARENTS:
            yield descriptor.name
            continue
        for part in [value] if hasattr(value, "ListFields") else value:
            yield from (f"{descriptor.name}.{inner.name}" for inner, _ in part.ListFields())


def _problems(config: Any) -> Iterator[str]:
    for name, valid in (("platform", PLATFORM), ("backend", BACKEND)):
        if (given := getattr(config, name)) not in ("", valid):
            yield f"{name} {given!r:.80} is not supported (valid value: {valid})"
    if config.max_batch_size < 0:
        yield f"max_batch_size is {config.max_batch_size}, and must not be negative"
    counts = [group.count for group in config.instance_group]
    if min(counts, default=0) < 0 or _instances(config) > MAX_INSTANCES:
        yield f"instance_group has the counts {counts[:16]}: at most {MAX_INSTANCES} instances are allowed"
    batching = config.dynamic_batching
    if batching.priority_levels and not 1 <= batching.default_priority_level <= batching.priority_levels:
        yield f"default_priority_level must be in the range [1, {batching.priority_levels}]"
    if batching.preserve_ordering and batching.priority_levels > 1:
        yield "preserve_ordering cannot be combined with several priority_levels"
    if any(not 1 <= level <= batching.priority_levels for level in batching.priority_queue_policy):
        yield f"the keys of priority_queue_policy must be in the range [1, {batching.priority_levels}]"
    if any(one.timeout_action for one in (batching.default_queue_policy, *batching.priority_queue_policy.values())):
        yield "timeout_action DELAY is not supported (valid value: REJECT)"


def completed(
    config: Any, inputs: Mapping[str, TensorType], outputs: Mapping[str, TensorType], default_batch_size: int
) -> Any:
    """Return a copy of ``config`` with what it leaves open filled in from the model's tensors, as Triton does.

    Raises:
        InferenceError: the configuration contradicts the model.

    """
    config = message("ModelConfig").FromString(config.SerializeToString())
    config.platform, config.backend = PLATFORM, BACKEND
    if not (config.input and config.output):
        can_batch = all(tensor.shape[:1] == (-1,) for tensor in (*inputs.values(), *outputs.values()))
        if can_batch and not any(tensor.dims for tensor in (*config.input, *config.output)):
            config.max_batch_size = config.max_batch_size or default_batch_size
        if config.max_batch_size > 1:
            config.dynamic_batching.SetInParent()
    for name in [name for name in inputs if all(tensor.name != name for tensor in config.input)]:
        config.input.add(name=name)
    for name in () if config.output else outputs:
        config.output.add(name=name)
    for role, tensors, actual in (("input", config.input, inputs), ("output", config.output, outputs)):
        for tensor in tensors:
            if tensor.name not in actual:
                raise InferenceError(f"{FILE_NAME}: unknown {role} {tensor.name!r:.200} (valid values: {list(actual)})")
            if cause := _complete_tensor(tensor, actual[tensor.name], is_batched=config.max_batch_size > 0):
                raise InferenceError(f"{FILE_NAME}: {role} '{tensor.name}': {cause}")
    if any(not 0 < size <= config.max_batch_size for size in config.dynamic_batching.preferred_batch_size):
        raise InferenceError(f"{FILE_NAME}: preferred_batch_size must be in the range [1, {config.max_batch_size}]")
    return config


def _complete_tensor(tensor: Any, actual: TensorType, *, is_batched: bool) -> str:
    """Fill in a tensor's data type and dimensions, and return what contradicts the model, if anything."""
    wanted = f"TYPE_{actual.datatype.replace('BYTES', 'STRING')}"
    types = tensor.DESCRIPTOR.fields_by_name["data_type"].enum_type
    if tensor.data_type not in (0, number := types.values_by_name[wanted].number):
        return f"data_type must be {wanted}, as in the model"
    tensor.data_type = number
    if is_batched and actual.shape[:1] not in ((), (-1,)):
        return f"max_batch_size needs a dynamic first dimension, and the model has {list(actual.shape)}"
    own = actual.shape[is_batched:]
    if not tensor.dims and not tensor.HasField("reshape"):
        tensor.dims.extend(own)
    inner = tensor.reshape.shape if tensor.HasField("reshape") else tensor.dims
    if min([*tensor.dims, *inner], default=0) < -1:
        return "a dimension must be -1 or a size"
    if _elements(tensor.dims) != _elements(inner):
        return f"dims {list(tensor.dims)} and reshape {list(inner)} have different sizes"
    if actual.shape and (len(own) != len(inner) or any(a not in (-1, b) for a, b in zip(own, inner, strict=True))):
        return f"the shape {[-1] * is_batched + list(inner)} does not fit the model's {list(actual.shape)}"
    return ""


def _elements(dims: Any) -> tuple[int, int]:
    """Return the number of dynamic dimensions, and the product of the others."""
    return list(dims).count(-1), abs(math.prod(dims))


def declared(config: Any, tensor: Any, datatype: str) -> tuple[TensorType, Reshape | None]:
    """Return a tensor of a completed configuration as the protocol shows it, and how the model's shape differs."""
    batch = (-1,) if config.max_batch_size else ()
    outer = (*batch, *tensor.dims)
    reshape = Reshape(outer, (*batch, *tensor.reshape.shape)) if tensor.HasField("reshape") else None
    return TensorType(tensor.name, datatype, outer), reshape


def scheduling(config: Any) -> Scheduling:
    """Return the scheduler's settings in a completed configuration."""
    batching = config.dynamic_batching
    return Scheduling(
        instances=1 if batching.preserve_ordering else _instances(config),
        batch_size=config.max_batch_size if config.HasField("dynamic_batching") else 0,
        preferred_sizes=frozenset(batching.preferred_batch_size),
        delay_seconds=batching.max_queue_delay_microseconds / 1e6,
        preserves_order=batching.preserve_ordering,
        priority_levels=batching.priority_levels,
        default_priority=batching.default_priority_level if batching.priority_levels else 0,
        default_policy=_policy(batching.default_queue_policy),
        policies={level: _policy(policy) for level, policy in batching.priority_queue_policy.items()},
    )


def _instances(config: Any) -> int:
    return sum(
        group.count or (_CPU_INSTANCES if group.kind == group.KIND_CPU else 1) for group in config.instance_group
    )


def _policy(policy: Any) -> QueuePolicy:
    seconds = policy.default_timeout_microseconds / 1e6
    return QueuePolicy(seconds or math.inf, policy.allow_timeout_override or not seconds, policy.max_queue_size)


def file_in(folder: Path, name: str) -> Path:
    """Return the file that a configuration names. It must lie in ``folder``, also after following links."""
    if "\0" in name or not (folder / name).resolve().is_relative_to(folder.resolve()):
        raise InferenceError(f"{FILE_NAME}: {name!r:.200} leads out of the model's directory")
    return folder / name
