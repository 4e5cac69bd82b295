"""onnxruntime sessions: execution providers, session options and external data. Only this module uses the library."""

import os
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.messages import message
from sextant._cluster.addons.inference.modelconfig import FILE_NAME
from sextant._shared.foundation.extras import import_extra

CPU, CUDA = "CPUExecutionProvider", "CUDAExecutionProvider"
MAX_THREADS = 256
_ACCELERATORS = {
    "gpu": {"tensorrt": "TensorrtExecutionProvider", "cuda": CUDA},
    "cpu": {"openvino": "OpenVINOExecutionProvider"},
}
_TENSORRT_NAMES = {
    "max_workspace_size_bytes": "trt_max_workspace_size",
    "int8_calibration_table_name": "trt_int8_calibration_table_name",
    "int8_use_native_calibration_table": "trt_int8_use_native_calibration_table",
}
_GRAPH_LEVELS = {-1: "ORT_ENABLE_BASIC", 1: "ORT_ENABLE_EXTENDED", 2: "ORT_DISABLE_ALL"}
_PARAMETERS = {
    "intra_op_thread_count": ("intra_op_num_threads", MAX_THREADS),
    "inter_op_thread_count": ("inter_op_num_threads", MAX_THREADS),
    "execution_mode": ("execution_mode", 1),
    "enable_mem_arena": ("enable_cpu_mem_arena", 1),
    "enable_mem_pattern": ("enable_mem_pattern", 1),
}
"""For each of Triton's model parameters, the session option and its largest value."""
_FATAL = 4
_LOCATION = re.compile(rb"\n\x08location\x12([\x80-\xff][\0-\x1f]|[\0-\x7f])")
"""A serialized ``external_data`` entry of ONNX, up to the length of its value."""
_SCAN_BYTES, _SCAN_OVERLAP = 4 << 20, 8 << 10


@dataclass(frozen=True, slots=True)
class Backend:
    """The server's settings for all models."""

    providers: Sequence[str] = ()
    """The execution providers of models that name none, in order of preference. The CPU always comes last."""
    provider_options: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    default_max_batch_size: int = 0
    triton_shapes: bool = False


DEFAULT_BACKEND = Backend()


@cache
def load_library() -> Any:
    os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # read at import: it would report its use to its makers
    library = import_extra("onnxruntime", "inference")
    library.disable_telemetry_events()
    return library


def check_providers(names: Sequence[str]) -> None:
    """Refuse execution providers that this onnxruntime lacks. The library itself would use the CPU instead."""
    available = load_library().get_available_providers()
    if missing := [name for name in names if name not in available]:
        raise InferenceError(
            f"the installed onnxruntime has no {missing[0]!r:.80} (valid values: {', '.join(available)})"
        )


def providers_of(config: Any, backend: Backend) -> dict[str, dict[str, str]]:
    """Return a model's execution providers with their options, in order of preference."""
    groups, accelerators = config.instance_group, config.optimization.execution_accelerators
    devices = {device for group in groups for device in _devices(group)}
    if len(devices) > 1:
        raise InferenceError(f"{FILE_NAME}: instance_group on several devices is not supported")
    found: dict[str, dict[str, str]] = {}
    if devices != {"cpu"}:
        found = dict(_accelerator("gpu", one) for one in accelerators.gpu_execution_accelerator)
        if devices or found:
            found.setdefault(CUDA, {})
            found = {name: {"device_id": min(devices, default="0"), **options} for name, options in found.items()}
    found |= dict(_accelerator("cpu", one) for one in accelerators.cpu_execution_accelerator)
    names = [*(found or (() if devices else backend.providers)), CPU]
    return {name: {**backend.provider_options.get(name, {}), **found.get(name, {})} for name in names}


def _devices(group: Any) -> list[str]:
    """Return an instance group's GPU numbers or ``cpu``; nothing if the server chooses."""
    defaults = {group.KIND_GPU: ["0"], group.KIND_CPU: ["cpu"]}
    return list(map(str, group.gpus)) or defaults.get(group.kind, [])


def _accelerator(device: str, accelerator: Any) -> tuple[str, dict[str, str]]:
    known = _ACCELERATORS[device]
    if accelerator.name not in known:
        raise InferenceError(
            f"{FILE_NAME}: unknown {device}_execution_accelerator {accelerator.name!r:.80} "
            f"(valid values: {', '.join(known)})"
        )
    options = {}
    for key, value in accelerator.parameters.items():
        if "path" in key or "/" in value:  # whoever supplies a model must not choose files to write or load
            raise InferenceError(f"{FILE_NAME}: {key!r:.80} names a file: set it in the server's provider_options")
        if key != "precision_mode":
            options[_TENSORRT_NAMES.get(key, key)] = value
        elif value in ("FP16", "BF16", "INT8"):
            options[f"trt_{value.lower()}_enable"] = "True"
        elif value != "FP32":
            raise InferenceError(f"{FILE_NAME}: precision_mode is {value!r:.80} (valid values: FP32, FP16, BF16, INT8)")
    return known[accelerator.name], options


def _options(config: Any) -> Any:
    library = load_library()
    options = library.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    options.log_severity_level = _FATAL
    level = _GRAPH_LEVELS.get(config.optimization.graph.level, "ORT_ENABLE_ALL")
    options.graph_optimization_level = getattr(library.GraphOptimizationLevel, level)
    for key, parameter in config.parameters.items():
        if key not in _PARAMETERS:
            raise InferenceError(f"{FILE_NAME}: unknown parameter {key!r:.80} (valid values: {', '.join(_PARAMETERS)})")
        (name, largest), text = _PARAMETERS[key], parameter.string_value.strip()
        if not re.fullmatch("[0-9]{1,3}", text) or int(text) > largest:
            raise InferenceError(f"{FILE_NAME}: {key} is {text!r:.80}, and must be in the range [0, {largest}]")
        setattr(options, name, type(getattr(options, name))(int(text)))
    if options.execution_mode.value and "inter_op_thread_count" not in config.parameters:
        options.inter_op_num_threads = 0  # with one thread, onnxruntime would fall back to sequential execution
    return options


def open_session(source: Path | bytes, config: Any = None, backend: Backend = DEFAULT_BACKEND) -> Any:
    """Return an ONNX session that no later change to the model's files can affect.

    It is single-threaded unless the ``ModelConfig`` says otherwise: on CPUs, several concurrent calls beat one
    multi-threaded call.
    """
    config = message("ModelConfig")() if config is None else config
    providers, options = providers_of(config, backend), _options(config)
    check_providers(list(providers))
    with TemporaryDirectory(prefix="sextant-model-") as private:
        try:
            file = _staged(source, Path(private))
        except OSError as error:  # onnxruntime would report only the error's number
            raise InferenceError(f"cannot load the model: {error.filename or private}: {error.strerror}") from error
        try:
            session = load_library().InferenceSession(file, options, list(providers.items()), enable_fallback=0)
        except Exception as error:  # its errors have no common base
            cause = str(error).replace(private, str(source.parent) if isinstance(source, Path) else ".")
            raise InferenceError(f"cannot load the model: {cause}") from error
    if failed := [name for name in providers if name not in session.get_providers()]:
        raise InferenceError(f"cannot load the model: {failed[0]} did not start; are its libraries installed?")
    return session


def _staged(source: Path | bytes, private: Path) -> Path:
    """Return the file to load: the model itself, or a copy in the empty directory ``private``.

    onnxruntime maps external data into memory, so overwriting that file would change or crash a running model. For a
    model in memory it would look for external data in the working directory.
    """
    if isinstance(source, bytes):
        file = private / ("model.ort" if source[4:8] == b"ORTM" else "model.onnx")
        file.write_bytes(source)
        return file
    if not (locations := external_data(source)):
        return source
    homes = (source.parent.resolve(), source.resolve().parent)
    for location in locations:
        data = source.parent / location
        if data.is_file() and any(map(data.resolve().is_relative_to, homes)):  # else onnxruntime reports it missing
            (private / location).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(data, private / location)
    return shutil.copyfile(source, private / source.name)


def external_data(model: Path) -> set[Path]:
    """Return the files below its directory from which an ONNX file takes weights, as relative paths."""
    paths = {Path(os.fsdecode(location)) for location in set(_locations(model)) if b"\0" not in location}
    return {path for path in paths if not path.is_absolute() and ".." not in path.parts}


def _locations(model: Path) -> Iterator[bytes]:
    """Scan for the entries' bytes, as parsing would need the ``onnx`` package and the whole file in memory."""
    with model.open("rb") as file:
        window = b""
        while piece := file.read(_SCAN_BYTES):
            window = window[-_SCAN_OVERLAP:] + piece
            for found in _LOCATION.finditer(window):
                size = sum((byte & 0x7F) << 7 * place for place, byte in enumerate(found[1]))
                if len(location := window[found.end() : found.end() + size]) == size:
                    yield location
