"""A registry that counts pulls as Docker Hub documents it: each GET of a manifest counts, and a HEAD does not.

As a program, it serves three images on the given host and port, and prints a line for each counted request.
"""

import asyncio
import gzip
import io
import json
import sys
import tarfile

from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.oci.manifest import (
    OCI_CONFIG,
    OCI_LAYER,
    OCI_MANIFEST,
    Descriptor,
    digest_of,
    write_manifest,
)
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from tests.support.registry_mocks import MockRegistry

TAGS = ("one", "two", "three")


class CountingHub(MockRegistry):
    """After ``allowance`` counted requests, every request for a manifest gets 429."""

    def __init__(self, allowance=100, on_count=lambda _path: None):
        super().__init__()
        self.allowance = allowance
        self.counted = 0
        self._on_count = on_count

    def add_variant(self, text, variant=""):
        """Add an image with one layer, which has a file with ``text``. Return its entry for an index."""
        layer = io.BytesIO()
        with tarfile.open(fileobj=layer, mode="w") as tar:
            member = tarfile.TarInfo("text")
            member.size = len(text)
            tar.addfile(member, io.BytesIO(text.encode()))
        platform = {"os": "linux", "architecture": host_platform().architecture, "variant": variant}
        config = json.dumps({**platform, "rootfs": {"diff_ids": [digest_of(layer.getvalue())]}}).encode()
        packed = gzip.compress(layer.getvalue(), mtime=0)
        self.blobs |= {digest_of(config): config, digest_of(packed): packed}
        manifest = write_manifest(Descriptor.of(OCI_CONFIG, config), [Descriptor.of(OCI_LAYER, packed)])
        return self._add(OCI_MANIFEST, manifest, f"only-{text}") | {"platform": platform}

    async def _serve(self, request):
        *_, kind, name = request.path.split("/")
        if kind != "manifests" or name not in self.manifests:
            return await super()._serve(request)
        if self.counted >= self.allowance:
            return Response(429, [("retry-after", "21600")], b'{"errors": [{"code": "TOOMANYREQUESTS"}]}')
        if request.method == "GET":
            self.counted += 1
            self._on_count(request.path)
        media_type, data = self.manifests[name]
        return Response(200, [("content-type", media_type), ("docker-content-digest", digest_of(data))], data)


def _say(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


async def _main(host, port):
    hub = CountingHub(on_count=lambda path: _say(f"counted {path}"))
    for tag in TAGS:
        hub.add_index(hub.add_variant(tag), tag=tag)
    async with running({"hub": HttpServer(hub.handle, [TCPListener(host, int(port))], guard=None)}):
        _say("listening")
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_main(*sys.argv[1:]))
