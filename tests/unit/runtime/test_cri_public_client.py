"""The CRI client of users' programs, against a small server."""

import re

import pytest

from sextant._shared.cri.api import IMAGES, RUNTIME, SCHEMA
from sextant._shared.cri.client import RuntimeClient
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc import GrpcError, GrpcServer, Services, Status
from sextant._shared.wire.grpc.stubs import serve_stream, serve_unary
from sextant._shared.wire.http.accept import UnixListener


async def test_methods_of_both_services_are_found_by_name(tmp_path_factory):
    async def pull(request):
        return {"imageRef": request["image"]["image"]}

    async def events(_):
        yield {"containerId": "a"}

    socket = tmp_path_factory.mktemp("cri") / "s"
    services = Services()
    serve_unary(services, SCHEMA, IMAGES, "PullImage", pull)
    serve_stream(services, SCHEMA, RUNTIME, "GetContainerEvents", events)
    server = GrpcServer(services, [UnixListener(str(socket))])
    async with running({"server": server}), RuntimeClient(f"unix://{socket}") as cri:
        assert (await cri.call("PullImage", {"image": {"image": "web"}, "auth": None}))["imageRef"] == "web"
        assert [event["containerId"] async for event in cri.stream("GetContainerEvents")] == ["a"]
        with pytest.raises(GrpcError) as failure:
            await cri.call("Version")
    assert failure.value.code is Status.UNIMPLEMENTED


@pytest.mark.parametrize(
    ("method", "message", "problem"),
    [
        ("ListPods", {}, "unknown method 'ListPods' (valid values: ['Attach'"),
        ("GetContainerEvents", {}, "needs stream()"),
        ("ListContainers", {"filter": {"pod_sandbox_id": "a"}}, "filter: unknown field 'pod_sandbox_id'"),
        ("ListContainers", {"filter": {"state": "RUNNING"}}, "filter.state: want Mapping, got str"),
        ("ListContainers", {"filter": {"state": {"state": "RUNNING"}}}, "unknown value 'RUNNING'"),
        ("ListContainers", {"filter": {"labelSelector": {"a": 1}}}, "labelSelector[a]: want str"),
        ("ExecSync", {"cmd": "ls"}, "ExecSync.cmd: want list, got str"),
        ("ExecSync", {"timeout": 0.5}, "want int, got float"),
        ("CreateContainer", {"config": {"mounts": [{"readOnly": True}]}}, "mounts[0]: unknown field 'readOnly'"),
        ("Status", {"verbose": "false"}, "want bool"),
    ],
)
async def test_a_mistaken_request_is_refused_before_it_is_sent(tmp_path, method, message, problem):
    async with RuntimeClient(tmp_path / "absent") as cri:
        with pytest.raises((ValueError, TypeError), match=re.escape(problem)):
            await cri.call(method, message)
