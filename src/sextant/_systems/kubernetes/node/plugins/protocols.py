"""The gRPC protocols of node plug-ins, spoken over their unix sockets."""

import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc import GrpcChannel
from sextant._shared.wire.grpc.stubs import Stub
from sextant._shared.wire.proto.schema import Schema

KUBELET = Schema(Path(__file__).with_name("kubelet.z"))
CSI = Schema(Path(__file__).with_name("csi.z"))
REGISTRATION = "pluginregistration.Registration"
DEVICE_REGISTRATION = "v1beta1.Registration"
DEVICE_PLUGIN = "v1beta1.DevicePlugin"
CSI_NODE = "csi.v1.Node"
_MAX_SOCKET_PATH = 107


@asynccontextmanager
async def dialed(socket: Path, service: str) -> AsyncIterator[Stub]:
    async with AsyncExitStack() as stack:
        # the node's directory can be longer than the /var/lib/kubelet that the plug-in reckons with
        if len(os.fsencode(socket)) > _MAX_SOCKET_PATH:
            with suppress(FileNotFoundError):  # the call then fails, as for any socket that is gone
                descriptor = os.open(socket, os.O_PATH | os.O_CLOEXEC)
                stack.callback(os.close, descriptor)
                socket = Path(f"/proc/self/fd/{descriptor}")
        channel = GrpcChannel(f"unix://{socket}")
        stack.push_async_callback(channel.close)
        yield Stub(channel, CSI if service == CSI_NODE else KUBELET, service)


async def call(socket: Path, service: str, method: str, request: JSONObject, seconds: float = 120.0) -> JSONObject:
    async with dialed(socket, service) as stub:
        return await stub.call(method, request, seconds)
