"""What BuildKit has in the node's runtime, reached through containerd's API as BuildKit itself does."""

import signal
from contextlib import suppress
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.manifest import Descriptor, parse_descriptor
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, Status
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.runtime.containerd.execution.specs import unpack_spec
from sextant._systems.containers.runtime.containerd.protocol import CRI_NAMESPACE, SCHEMA, STAGED_IMAGE_PREFIX

_CALL_SECONDS = 60.0
_REPLY_BYTES = 64 << 20


class Runtime:
    """A client of the runtime, in the namespace that BuildKit uses."""

    def __init__(self, daemon: Daemon) -> None:
        self._channel = GrpcChannel(
            f"unix://{daemon.context.config.socket_path}",
            clock=daemon.clock,
            metadata=[("containerd-namespace", CRI_NAMESPACE)],
            message_bytes=_REPLY_BYTES,
        )

    async def aclose(self) -> None:
        await self._channel.close()

    async def image_target(self, name: str) -> Descriptor:
        reply = await self._call("Images", "Get", name=name)
        return parse_descriptor(reply["image"]["target"], "target")

    async def delete_image(self, name: str) -> None:
        await self._call_if_found("Images", "Delete", name=name)

    async def delete_staged_images(self) -> None:
        for image in (await self._call("Images", "List"))["images"]:
            if image["name"].startswith(STAGED_IMAGE_PREFIX):
                await self.delete_image(image["name"])

    async def delete_steps(self, root: Path) -> None:
        """Kill and delete the containers of the BuildKit with this ``root``, from which each has its ``/etc/hosts``."""
        for container in (await self._call("Containers", "List"))["containers"]:
            if not container["labels"] and _has_hosts_file_in(root, container):
                with suppress(GrpcError):  # it has no task, or one that has ended; otherwise the deletion fails
                    await self._call("Tasks", "Kill", containerId=container["id"], signal=signal.SIGKILL)
                    await self._call("Tasks", "Wait", containerId=container["id"])
                await self._call_if_found("Tasks", "Delete", containerId=container["id"])
                await self._call_if_found("Containers", "Delete", id=container["id"])

    async def hosts_file_of_step(self, root: Path, netns: Path) -> Path | None:
        """Return the ``/etc/hosts`` that the BuildKit with this ``root`` has made for the step in ``netns``, if any."""
        for container in (await self._call("Containers", "List"))["containers"]:
            spec = {} if container["labels"] else unpack_spec(container, "spec")
            if {"type": "network", "path": str(netns)} in ((spec.get("linux") or {}).get("namespaces") or ()):
                sources = (Path(one["source"]) for one in spec["mounts"] if one["destination"] == "/etc/hosts")
                return next((source for source in sources if source.is_relative_to(root)), None)
        return None

    async def _call_if_found(self, service: str, method: str, **request: object) -> None:
        try:
            await self._call(service, method, **request)
        except GrpcError as error:
            if error.code != Status.NOT_FOUND:
                raise

    async def _call(self, service: str, method: str, **request: object) -> JSONObject:
        name = f"containerd.services.{service.lower()}.v1.{service}"
        signature = SCHEMA.methods(name)[method]
        encoded = SCHEMA.encode(signature.request, request)
        reply = await self._channel.unary(f"/{name}/{method}", encoded, timeout_seconds=_CALL_SECONDS)
        return SCHEMA.decode(signature.reply, reply)


def _has_hosts_file_in(root: Path, container: JSONObject) -> bool:
    mounts = unpack_spec(container, "spec").get("mounts") or ()
    return any(mount["destination"] == "/etc/hosts" and Path(mount["source"]).is_relative_to(root) for mount in mounts)
