"""The model repository as Triton's users fill it: versions, changed files and config.pbtxt."""

import asyncio
import json

import pytest

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.messages import message
from sextant._cluster.addons.inference.protocol.grpc import SERVICE
from sextant._shared.wire.grpc.client import GrpcChannel
from tests.support.onnxmodels import factor_of, factors, metric, model, put, question, serving, times, times_external
from tests.support.waits import becomes


@pytest.mark.parametrize("settings", [{}, {"model_control_mode": "explicit", "load_model": ("m",)}])
@pytest.mark.parametrize("config", [None, b'backend: "onnxruntime"'])
async def test_a_failed_upload_is_no_outage_after_a_restart(tmp_path, config, settings):
    put(tmp_path / "m/1/model.onnx", times(2))
    put(tmp_path / "m/2/model.onnx", times(3)[:20])
    (tmp_path / "m/3").mkdir()
    if config:
        put(tmp_path / "m/config.pbtxt", config)
    async with serving(model_repository=str(tmp_path), **settings) as server:
        assert await factor_of(server, "m") == 2
        assert server.catalogue.problems["m"].startswith("version 3: ")
        assert (await server.http.request("GET", "/v2/health/ready")).status == 200


async def test_a_bad_file_or_configuration_leaves_the_running_version(tmp_path):
    put(tmp_path / "m/1/model.onnx", times(2))
    async with serving(model_repository=str(tmp_path)) as server:
        for name, cause in (("1/model.onnx", "cannot load the model"), ("config.pbtxt", "config.pbtxt:1")):
            put(tmp_path / "m" / name, b"damaged")
            await becomes(lambda cause=cause: cause in server.catalogue.problems.get("m", ""))
            assert await factor_of(server, "m") == 2
        put(tmp_path / "m/1/model.onnx", times(3))
        (tmp_path / "m/config.pbtxt").unlink()
        await becomes(lambda: factor_of(server, "m"), 3)
        assert server.catalogue.problems == {}


@pytest.mark.parametrize(
    ("file", "weights"), [("m/1/model.onnx", "w.bin"), ("m/1/model.onnx", "a/w"), ("m.onnx", "w.bin")]
)
async def test_external_weights_may_come_late_and_change_alone(tmp_path, file, weights):
    data = put(tmp_path / file, times_external(weights)).parent / weights
    async with serving(model_repository=str(tmp_path)) as server:
        assert await factor_of(server, "m") == 404
        for factor in (2, 3):
            put(data, factors(factor))
            await becomes(lambda: factor_of(server, "m"), factor)
        put(data, b"")  # as cp begins; a mapping of the file would now end the process
        await becomes(lambda: "m" in server.catalogue.problems)
        assert await factor_of(server, "m") == 3


async def test_a_folder_with_leading_zeros_is_no_version(tmp_path, caplog):
    for name, factor in (("1", 2), ("007", 7), ("٣", 3)):
        put(tmp_path / "m" / name / "model.onnx", times(factor))
    async with serving(model_repository=str(tmp_path)) as server:
        assert [await factor_of(server, name) for name in ("m", "m/versions/7", "m/versions/007")] == [2, 404, 404]
    assert "007 is ignored" in caplog.text


async def test_a_configuration_may_be_stricter_than_the_model_and_is_reported(tmp_path):
    put(tmp_path / "m/1/model.onnx", model("(float[n, 3, h, w] x) => (float[n, 3, h, w] y) { y = Neg(x) }"))
    text = """max_batch_size: 8 input {name: "x" data_type: TYPE_FP32 format: FORMAT_NCHW dims: [3, 4, 4]}
        dynamic_batching {max_queue_delay_microseconds: 100}
        parameters {key: "execution_mode" value {string_value: "0"}}"""
    put(tmp_path / "m/config.pbtxt", text.encode())
    async with serving(model_repository=str(tmp_path)) as server:
        for shape, told in (
            ([8, 3, 4, 4], '"shape":[8,3,4,4]'),
            ([9, 3, 4, 4], "batch-size must be <= 8, got 9"),
            ([1, 3, 2, 1], "expected shape [-1, 3, 4, 4], got [1, 3, 2, 1]"),
        ):
            body = question(shape=shape, data=[0] * (3 * shape[0] * shape[2] * shape[3])).encode()
            assert told in (await server.http.request("POST", "/v2/models/m/infer", body=body)).body.decode()
        config = json.loads((await server.http.request("GET", "/v2/models/m/config")).body)
        channel = GrpcChannel(server.url)
        answer = await channel.unary(
            f"{SERVICE}ModelConfig", message("ModelConfigRequest")(name="m").SerializeToString()
        )
        await channel.close()
    assert (config["max_batch_size"], config["dynamic_batching"]) == (8, {"max_queue_delay_microseconds": 100})
    assert config["input"] == [{"name": "x", "data_type": "TYPE_FP32", "format": "FORMAT_NCHW", "dims": [3, 4, 4]}]
    assert config["output"][0]["dims"] == [3, -1, -1]
    assert message("ModelConfigResponse").FromString(answer).config == message("ModelConfig")(**config)


async def test_concurrent_requests_share_an_execution_and_get_their_labels(tmp_path):
    put(tmp_path / "m/1/model.onnx", times(2))
    put(tmp_path / "m/labels.txt", "good\r\nrayé\r\n".encode("utf-8-sig"))
    text = """max_batch_size: 2 output {name: "y" label_filename: "labels.txt"}
        dynamic_batching {max_queue_delay_microseconds: 100000000}"""
    put(tmp_path / "m/config.pbtxt", text.encode())
    outputs = {"outputs": [{"name": "y", "parameters": {"classification": 1}}]}
    async with serving(model_repository=str(tmp_path)) as server:
        bodies = [json.dumps(json.loads(question(data=data)) | outputs).encode() for data in ([1, 2], [4, 3])]
        replies = await asyncio.gather(*(server.http.request("POST", "/v2/models/m/infer", body=b) for b in bodies))
        (stats,) = json.loads((await server.http.request("GET", "/v2/models/m/stats")).body)["model_stats"]
        assert await metric(server, 'nv_inference_exec_count{model="m",version="1"}') == 1
    assert [json.loads(one.body)["outputs"][0]["data"] for one in replies] == [["4.000000:1:rayé"], ["8.000000:0:good"]]
    assert (stats["inference_count"], stats["execution_count"]) == (2, 1)


async def test_a_missing_execution_provider_stops_the_start(tmp_path):
    with pytest.raises(Exception, match=r"no 'CudaProvider' \(valid values: .*CPUExecutionProvider") as raised:
        async with serving(model_repository=str(tmp_path), execution_provider=("CudaProvider",)):
            pass
    assert isinstance(raised.value.__cause__ or raised.value, InferenceError)
