"""Each setting of config.pbtxt is honoured, or refused by name."""

import re

import numpy as np
import pytest

from sextant._cluster.addons.inference.classification import classify
from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.modelconfig import read_config
from sextant._cluster.addons.inference.session import CPU, CUDA, Backend, open_session, providers_of
from tests.support.onnxmodels import echo, model, put, times

TENSORS = 'input {name: "x" data_type: TYPE_FP32 dims: 2} output {name: "y" data_type: TYPE_FP32 dims: 2}'
TENSORRT = "optimization {execution_accelerators {gpu_execution_accelerator {name: 'tensorrt' parameters {%s}}}}"


@pytest.fixture
def config(tmp_path):
    return lambda text: read_config(put(tmp_path / "config.pbtxt", text.encode()))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("max_batch_size: eight", "config.pbtxt:1:17"),
        ("max_batch_size: -1", "must not be negative"),
        ('backend: "pytorch"', "backend 'pytorch' is not supported (valid value: onnxruntime)"),
        ("sequence_batching {}", "sequence_batching is not supported"),
        ("model_transaction_policy {decoupled: true}", "model_transaction_policy.decoupled is not supported"),
        ('input {name: "x" allow_ragged_batch: true}', "input.allow_ragged_batch is not supported"),
        ('input {name: "z"}', "unknown input 'z' (valid values: ['x'])"),
        ('output {name: "y" data_type: TYPE_FP64}', "output 'y': data_type must be TYPE_FP32"),
        ('input {name: "x" dims: [-1, 3]}', "the shape [-1, 3] does not fit the model's [-1, 2]"),
        ('input {name: "x" dims: [2, 3] reshape {shape: [2, 2]}}', "have different sizes"),
        ('output {name: "y" label_filename: "../labels"}', "leads out of the model's directory"),
        ('output {name: "y" label_filename: "labels"}', "labels is not a file"),
        ("max_batch_size: 4 dynamic_batching {preferred_batch_size: 8}", "must be in the range [1, 4]"),
        ("dynamic_batching {priority_levels: 2}", "default_priority_level must be in the range [1, 2]"),
        ("dynamic_batching {default_queue_policy {timeout_action: DELAY}}", "DELAY is not supported"),
        ("instance_group {count: 1000}", "at most 64 instances"),
        ("instance_group {kind: KIND_GPU}", "the installed onnxruntime has no 'CUDAExecutionProvider'"),
        ("instance_group [{kind: KIND_GPU}, {kind: KIND_CPU}]", "several devices"),
        (TENSORRT % 'key: "trt_engine_cache_path" value: "x"', "set it in the server's provider_options"),
        ('parameters {key: "threads" value {string_value: "1"}}', "unknown parameter 'threads'"),
        ('parameters {key: "intra_op_thread_count" value {string_value: "999"}}', "in the range [0, 256]"),
        ('model_warmup {name: "w" inputs {key: "x" value {data_type: TYPE_FP32 dims: 3}}}', "model_warmup 'w': input"),
    ],
)
def test_what_cannot_be_honoured_is_refused(config, tmp_path, text, cause):
    with pytest.raises(InferenceError, match=re.escape(cause)):
        Model(times(2), config(text), tmp_path)


def test_a_batch_size_needs_a_batch_dimension(config):
    with pytest.raises(InferenceError, match="needs a dynamic first dimension"):
        Model(model("(float[1, 2] x) => (float[1, 2] y) { y = Neg(x) }"), config("max_batch_size: 8"))


@pytest.mark.parametrize(("triton_shapes", "shape"), [(False, (3,)), (True, (3, 1))])
def test_a_tensor_with_only_the_batch_dimension(config, triton_shapes, shape):
    source = model("(float[N] x) => (float[N] y) { y = Neg(x) }")
    loaded = Model(source, config("max_batch_size: 8"), backend=Backend(triton_shapes=triton_shapes))
    inputs = {"x": np.ones(shape, np.float32)}
    loaded.check(inputs, ())
    assert (loaded.run(inputs)["y"].shape, loaded.outputs["y"].shape) == (shape, (-1, *shape[1:]))


def test_hints_are_warned_about(config, caplog):
    config("response_cache {enable: true} optimization {input_pinned_memory {enable: true}}")
    warned = {record.args[1] for record in caplog.records}
    assert warned == {"response_cache", "optimization.input_pinned_memory"}


@pytest.mark.parametrize(
    ("text", "default", "limit", "batches"),
    [
        ("", 0, 0, 0),
        ("", 4, 4, 4),
        ("max_batch_size: 8", 4, 8, 8),
        (f"max_batch_size: 8 {TENSORS}", 4, 8, 0),  # Triton completes nothing once the tensors are given
        (f"max_batch_size: 8 {TENSORS} dynamic_batching {{}}", 0, 8, 8),
    ],
)
def test_batching_is_completed_as_in_triton(config, text, default, limit, batches):
    loaded = Model(times(2), config(text), backend=Backend(default_max_batch_size=default))
    assert (loaded.max_batch_size, loaded.scheduling.batch_size, loaded.inputs["x"].shape) == (limit, batches, (-1, 2))


def test_tensors_are_reshaped_and_samples_are_run(config, tmp_path):
    put(tmp_path / "warmup/one", bytes(4))
    text = """max_batch_size: 4
        input {name: "x" dims: 1 reshape {shape: []}} output {name: "y" dims: [1, 1] reshape {shape: []}}
        model_warmup {batch_size: 3 inputs {key: "x" value {data_type: TYPE_FP32 dims: 1 input_data_file: "one"}}}
        model_warmup {count: 2 inputs {key: "x" value {data_type: TYPE_FP32 dims: 1 random_data: true}}}"""
    loaded = Model(echo("float"), config(text), tmp_path)
    assert loaded.run({"x": np.array([[1], [2]], np.float32)})["y"].tolist() == [[[1]], [[2]]]


def test_session_options_reach_onnxruntime(config):
    text = """optimization {graph {level: -1}}
        parameters [{key: "intra_op_thread_count" value {string_value: "2"}},
        {key: "execution_mode" value {string_value: "1"}}, {key: "enable_mem_arena" value {string_value: "0"}}]"""
    options = open_session(times(2), config(text)).get_session_options()
    assert (options.intra_op_num_threads, options.enable_cpu_mem_arena) == (2, False)
    assert (options.execution_mode.name, options.graph_optimization_level.name) == ("ORT_PARALLEL", "ORT_ENABLE_BASIC")


def test_providers_come_from_the_model_or_else_from_the_server(config):
    backend = Backend(["XnnpackExecutionProvider"], {CUDA: {"gpu_mem_limit": "9"}})
    assert list(providers_of(config(""), backend)) == ["XnnpackExecutionProvider", CPU]
    assert list(providers_of(config("instance_group {kind: KIND_CPU}"), backend)) == [CPU]
    text = TENSORRT % 'key: "precision_mode" value: "FP16"' + " instance_group {kind: KIND_GPU gpus: 1}"
    assert list(providers_of(config(text), backend).items()) == [
        ("TensorrtExecutionProvider", {"device_id": "1", "trt_fp16_enable": "True"}),
        (CUDA, {"gpu_mem_limit": "9", "device_id": "1"}),
        (CPU, {}),
    ]


def test_classes_are_those_of_tritons_examples():
    assert classify("y", np.array([1, 5, 10, 4], np.uint32), 2, (), is_batched=False).tolist() == ["10:2", "5:1"]
    scores, labels = np.array([[1.1, 3.3, 0.5]], np.float32), ["plum", "pickle"]
    expected = [["3.300000:1:pickle", "1.100000:0:plum", "0.500000:2"]]
    assert classify("y", scores, 9, labels, is_batched=True).tolist() == expected
