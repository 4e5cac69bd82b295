"""The inference server over real sockets: protocol, repository, frames and the page."""

import asyncio
import gzip
import json
import math
import sys
from collections import Counter
from pathlib import Path

import pytest

from sextant._cluster.addons.inference.config import Source
from sextant._cluster.addons.inference.messages import message
from sextant._cluster.addons.inference.protocol.grpc import SERVICE
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.framing import GrpcError, Status
from tests.support.onnxmodels import echo, factor_of, put, question, serving, times
from tests.support.peers import PEERS
from tests.support.waits import becomes

INFER = "/v2/models/m/infer"


@pytest.fixture
def models(tmp_path):
    put(tmp_path / "models/m/2/model.onnx", times(2))
    put(tmp_path / "models/m/10/model.onnx", times(10))
    return tmp_path / "models"


@pytest.mark.parametrize(
    ("body", "headers", "status", "told"),
    [
        (question(data=[[1, 2]]), {}, 200, "[10.0,20.0]"),
        (question().encode("utf-16"), {}, 200, "[10.0,20.0]"),
        (question().encode("utf-8-sig"), {}, 200, "[10.0,20.0]"),
        (question(data=[math.nan, math.inf]), {}, 200, "[NaN, Infinity]"),
        (question(shape=[0, 2], data=[]), {}, 200, '"data":[]'),
        (question(datatype="FP64"), {}, 400, "input 'x': expected datatype FP32, got FP64"),
        (question(shape=[2]), {}, 400, "input 'x': expected shape [-1, 2], got [2]"),
        (question(shape=[10**9, 2]), {}, 400, "takes 2000000000 elements, got 2"),
        (question(name="z"), {}, 400, "expected the inputs ['x'], got ['z']"),
        (question(data=None, parameters={"binary_data_size": 8}), {}, 400, "0 bytes are left"),
        (question(), {"inference-header-content-length": "-1"}, 400, "is '-1'"),
        (question(), {"sec-fetch-site": "cross-site"}, 403, "other sites"),
        ('{"x":' + "[" * 50_000, {}, 400, "invalid request"),
        (gzip.compress(bytes(10**6), mtime=0), {"content-encoding": "gzip"}, 413, "more than 100000 bytes"),
        (
            bytes(16),
            {"inference-header-content-length": "0"},
            200,
            '"shape":[2,2],"parameters":{"binary_data_size":16}',
        ),
        (bytes(12), {"inference-header-content-length": "0"}, 400, "shape [1, 2] takes 8 bytes, got 12"),
    ],
    ids=range(16),
)
async def test_requests_as_people_send_them(models, body, headers, status, told):
    async with serving(model_repository=str(models), max_request_bytes=100_000) as server:
        reply = await server.http.request(
            "POST", INFER, headers=headers.items(), body=body.encode() if isinstance(body, str) else body
        )
    assert reply.status == status
    assert told in reply.body.decode()


async def test_grpc_takes_typed_contents_and_tells_errors_by_status(models):
    put(models / "bytes.ONNX", echo("uint8"))
    tensor = {"name": "x", "datatype": "UINT8", "shape": [2], "contents": {"uint_contents": [7, 255]}}
    async with serving(model_repository=str(models)) as server:
        channel = GrpcChannel(server.url)

        async def infer(name):
            asked = message("ModelInferRequest")(model_name=name, inputs=[tensor]).SerializeToString()
            return message("ModelInferResponse").FromString(await channel.unary(f"{SERVICE}ModelInfer", asked))

        assert (await infer("bytes")).raw_output_contents == [b"\7\xff"]
        for name, code in (("m", Status.INVALID_ARGUMENT), ("none", Status.NOT_FOUND)):
            with pytest.raises(GrpcError) as refusal:
                await infer(name)
            assert refusal.value.code == code
        await channel.close()


async def test_each_response_of_a_stream_is_final_and_names_its_request(models):
    tensor = {"name": "x", "datatype": "FP32", "shape": [1, 2], "contents": {"fp32_contents": [1, 2]}}
    async with serving(model_repository=str(models)) as server:
        channel, answers = GrpcChannel(server.url), []
        async with channel.stream(f"{SERVICE}ModelStreamInfer") as call:
            for name in ("none", "m"):
                await call.send(message("ModelInferRequest")(model_name=name, inputs=[tensor]).SerializeToString())
                answers.append(message("ModelStreamInferResponse").FromString(await call.receive()))
        await channel.close()
    assert [(bool(one.error_message), one.infer_response.model_name) for one in answers] == [
        (True, "none"),
        (False, "m"),
    ]
    assert all(one.infer_response.parameters["triton_final_response"].bool_param for one in answers)


async def test_versions_follow_the_directory_and_a_broken_one_changes_nothing(models):
    async with serving(model_repository=str(models)) as server:
        assert [await factor_of(server, name) for name in ("m", "m/versions/2", "m/versions/3")] == [10, 2, 404]
        put(models / "m/11/model.onnx", times(11)[:20])
        await becomes(lambda: "m" in server.catalogue.problems)
        assert await factor_of(server, "m") == 10
        put(models / "m/11/model.onnx", times(11))
        await becomes(lambda: factor_of(server, "m"), 11)
        put(models / "m/config.pbtxt", "version_policy {\r\n specific { versions: [2] } }".encode("utf-8-sig"))
        await becomes(lambda: factor_of(server, "m"), 2)
        assert (await server.http.request("POST", "/v2/repository/models/m/unload")).status == 400
        (models / "m").rename(models / ".m")
        await becomes(lambda: factor_of(server, "m"), 404)


async def test_frames_of_a_program_become_lines(models, tmp_path):
    camera = (sys.executable, "-c", "import array, os; os.write(1, array.array('f', range(6)))")
    results = put(tmp_path / "results", b"")
    async with serving(
        model_repository=str(models),
        sources=(Source("m", camera, deadline_ms=60_000, results=str(results), restart="on-failure"),),
    ):
        await becomes(lambda: results.read_text().count("\n"), 3)
    lines = map(json.loads, results.read_text().splitlines())
    assert [(line["frame"], line["outputs"]["y"]) for line in lines] == [
        (0, [[0, 10]]),
        (1, [[20, 30]]),
        (2, [[40, 50]]),
    ]


@pytest.mark.ci
async def test_a_canary_gets_its_share_and_the_page_shows_it(models, page, tmp_path):
    put(models / "<b>broken.onnx", b"nothing")
    async with serving(model_repository=str(models), canary={"m": 30}) as server:
        assert Counter([await factor_of(server, "m") for _ in range(100)]) == {10: 30, 2: 70}
        assert (
            b'nv_inference_request_success{model="m",version="10"} 30'
            in (await server.http.request("GET", "/metrics")).body
        )
        await page.goto(server.url)
        await page.get_by_text("<b>broken: cannot load the model").wait_for()
        cells = await page.locator("tbody tr:first-child td").all_inner_texts()
        await page.screenshot(path=tmp_path / "page.png")
        await page.close()
    assert [*cells[:3], *cells[-3:]] == ["m", "10", "30 %", "30", "0", "0"]


TRITON_PYTHON = PEERS / "tritonclient" / "bin" / "python"


@pytest.mark.skipif(not TRITON_PYTHON.exists(), reason=f"tritonclient is not installed for {TRITON_PYTHON}")
@pytest.mark.long
async def test_tritonclient_over_both_protocols(models):
    for element in ("bool", "uint8", "int16", "uint64", "float16", "double", "string"):
        put(models / f"{element}.onnx", echo(element))
    async with serving(model_repository=str(models), model_control_mode="explicit", load_model=("*",)) as server:
        program = Path(__file__).with_name("tritonclient_program.py")
        client = await asyncio.create_subprocess_exec(TRITON_PYTHON, program, server.url.removeprefix("http://"))
        assert await client.wait() == 0


async def test_the_server_is_ready_when_all_its_models_are(tmp_path):
    put(tmp_path / "m.onnx", b"no model")
    async with serving(model_repository=str(tmp_path)) as server:

        async def health():
            return [(await server.http.request("GET", f"/v2/health/{one}")).status for one in ("live", "ready")]

        assert await health() == [200, 400]
        put(tmp_path / "m.onnx", times(2))
        await becomes(health, [200, 200])


async def test_a_canary_without_effect_is_warned_of(models, caplog):
    put(models / "single/1/model.onnx", times(1))
    async with serving(model_repository=str(models), canary={"m": 30, "single": 30, "typo": 30}):
        assert [message for message in caplog.messages if "canary" in message] == [
            "model single: canary has no effect while only one version is served",
            "model typo: canary has no effect while it is not in the model repository",
        ]
