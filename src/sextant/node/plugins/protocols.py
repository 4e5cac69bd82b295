"""The gRPC protocols of node plug-ins, spoken over their unix sockets."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from sextant.foundation.jsonio import JSONObject
from sextant.wire.grpc import GrpcChannel
from sextant.wire.grpc.stubs import Stub
from sextant.wire.proto.schema import Schema

KUBELET = Schema(Path(__file__).with_name("kubelet.z"))
CSI = Schema(Path(__file__).with_name("csi.z"))
REGISTRATION = "pluginregistration.Registration"
DEVICE_REGISTRATION = "v1beta1.Registration"
DEVICE_PLUGIN = "v1beta1.DevicePlugin"
CSI_NODE = "csi.v1.Node"


@asynccontextmanager
async def dialed(socket: Path, service: str) -> AsyncIterator[Stub]:
    channel = GrpcChannel(f"unix://{socket}")
    try:
        yield Stub(channel, CSI if service == CSI_NODE else KUBELET, service)
    finally:
        await channel.close()


async def call(socket: Path, service: str, method: str, request: JSONObject, seconds: float = 120.0) -> JSONObject:
    async with dialed(socket, service) as stub:
        return await stub.call(method, request, seconds)
