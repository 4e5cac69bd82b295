"""A registry in the test's own loop, small images for it, and the programs that talk to it."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.content import ContentStore
from sextant._shared.images.local import load_image
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.reference import Reference, parse_reference
from sextant._shared.images.policy.model import parse_policy
from sextant._shared.images.policy.verifier import verify_image
from sextant._shared.images.registry.server import RegistryConfig, RegistryServer
from sextant._shared.images.remote.access import Access
from sextant._shared.images.signing.attach import sign
from sextant._shared.images.signing.keys import PrivateKey
from sextant._tools.cli.main import cli
from tests.support.cli_runner import CliRunner
from tests.support.peers import peer

KEY, OTHER_KEY = PrivateKey.generate(), PrivateKey.generate()
BY_KEY = {"key": {"data": KEY.public.pem().decode()}}


def policy(*authorities, glob="**", name="p", **more):
    spec = {"images": [{"glob": glob}], "authorities": list(authorities), **more}
    return {
        "apiVersion": "policy.sigstore.dev/v1beta1",
        "kind": "ClusterImagePolicy",
        "metadata": {"name": name},
        "spec": spec,
    }


@dataclass
class Served:
    address: str
    root: Path

    @property
    def directory(self) -> Path:
        return self.root / "registry"

    def open(self, name: str | Reference):
        return Access(hosts_directories=()).open(
            name if isinstance(name, Reference) else parse_reference(f"{self.address}/{name}")
        )

    async def push(self, name="app:1", text="one", key=None, form="referrers") -> Reference:
        write_archive(self.root / "image.tar", [write_layer({"text": FileEntry(text.encode())})], name=name, config={})
        image = load_image(self.root / "image.tar", ContentStore(self.root / "content"))
        async with self.open(name) as repository:
            await image.push(repository)
            if key:
                await sign(repository, image.top, key, form)
        return repository.reference.with_digest(image.top.digest)

    async def verify(self, image: Reference, *documents):
        async with self.open(image) as repository:
            return await verify_image(image, repository, [parse_policy(one) for one in documents])

    async def run(self, program: str, *arguments, succeeds=True) -> str:
        """Run a peer. Whatever it might want from the internet ends at this registry."""
        here = f"http://{self.address}"
        env = {
            "HOME": str(self.root),
            "PATH": os.defpath,
            "COSIGN_PASSWORD": "sésame",
            "TUF_MIRROR": here,
            "HTTPS_PROXY": here,
        }
        process = await asyncio.create_subprocess_exec(
            peer(program),
            *map(str, arguments),
            cwd=self.root,
            env=env,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        out, err = await process.communicate()
        assert (process.returncode == 0) == succeeds, err.decode()
        return (out if succeeds else err).decode()


async def sextant(*arguments) -> str:
    """Run the command beside the test's loop; its errors are raised."""
    options = {"env": {"COSIGN_PASSWORD": "sésame"}, "catch_exceptions": False, "standalone_mode": False}
    runner = CliRunner()
    runner.mix_stderr = False  # click before 8.2 adds standard error to standard output
    result = await asyncio.to_thread(runner.invoke, cli, list(map(str, arguments)), **options)
    assert result.exit_code == 0, result.output
    return result.stdout.strip()


@contextlib.asynccontextmanager
async def serving(root: Path, **settings) -> AsyncIterator[Served]:
    server = RegistryServer(RegistryConfig(str(root / "registry"), port=0, **settings))
    async with running({"registry": server}):
        yield Served(server.address, root)


@pytest.fixture
async def served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Served]:
    """A registry, with the test's directory as the working directory and no ``docker login``."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    async with serving(tmp_path, allow_delete=True) as registry:
        yield registry
