"""The tools of a build trust a company's CA that ``SSL_CERT_FILE`` names."""

import asyncio
import json
import os
import shutil
import tarfile
from pathlib import Path
from unittest import mock

import pytest

from sextant._cluster.images import open_build_cache
from sextant._cluster.layout import Layout
from sextant._shared.images.content import ContentStore
from sextant._shared.images.local import load_image
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.remote.access import Access
from sextant._shared.wire.http.messages import Response
from sextant._tools.cli.main import cli
from sextant._tools.dev.delivery.dependencies import install_dependencies
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.trust.sandbox import BuildSandbox
from tests.support.certificates import Authority
from tests.support.cli_runner import CliRunner
from tests.support.package_indexes import PackageIndex
from tests.support.peers import needs_peer
from tests.support.registries import serving, sextant
from tests.support.registry_mocks import mock_registry

pytestmark = [pytest.mark.slow, pytest.mark.root]


@pytest.fixture
def authority(tmp_path):
    with mock.patch.dict(os.environ):
        for name in list(os.environ):
            if name.startswith(("PIP_", "GIT_SSL_")) or name.upper().endswith(("_PROXY", "_CA_BUNDLE")):
                del os.environ[name]
        company = Authority(tmp_path)
        os.environ.update(SSL_CERT_FILE=company.ca_file, SSL_CERT_DIR=str(tmp_path / "absent"))
        yield company


@pytest.mark.ci
async def test_pip_in_the_sandbox(authority, tmp_path):
    (index := PackageIndex(tmp_path / "index")).add_wheel("greet", "1.0")
    (project := tmp_path / "shop").mkdir()
    (project / "requirements.txt").write_text("greet")
    (site := tmp_path / "site").mkdir()

    async def serve(request):
        file = index.root / request.path[1:] / ("index.html" if request.path.endswith("/") else "")
        return Response(200, [("content-type", "text/html")], await asyncio.to_thread(file.read_bytes))

    async with mock_registry(tls=authority.server_tls()) as server:
        server.override = serve
        url = server.url.replace("127.0.0.1", "localhost")  # pip 24.2 and 25.0 fail on TLS to an IP address
        os.environ.update(PIP_INDEX_URL=f"{url}/simple", PIP_CONFIG_FILE=os.devnull, PIP_RETRIES="0")
        open_build_cache(layout := Layout(tmp_path / "data").create(), Access(), print)
        sandbox = BuildSandbox(Boundary.of(project), layout.root, print, is_required=True)
        await install_dependencies(project, site, [], None, sandbox=sandbox)
    assert (site / "greet.py").exists()


@needs_peer("buildah", "busybox")
@pytest.mark.parametrize("isolation", ["oci", "chroot"])  # pipelines use the second
@pytest.mark.ci
async def test_a_dockerfiles_run_but_not_its_image(authority, tmp_path, monkeypatch, isolation):
    monkeypatch.setenv("BUILDAH_ISOLATION", isolation)
    monkeypatch.setenv("SEXTANT_BUILD_NETWORK", "host" if isolation == "chroot" else "default")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SEXTANT_BUILDER", "buildah")
    Path("image.yaml").write_text("host: {programs: [busybox]}")
    Path("app").mkdir()
    shutil.copy(authority.ca_file, "app/expected.pem")
    async with serving(tmp_path) as served:
        await sextant("image", "build", "--push", "-t", base := f"{served.address}/base:1")
        steps = ("COPY expected.pem /", "ENV CURL_CA_BUNDLE=own", "USER 65534")
        check = 'cmp "$PIP_CERT" /expected.pem && cmp "$SSL_CERT_FILE" /expected.pem && [ $CURL_CA_BUNDLE = own ]'
        Path("app/Dockerfile").write_text("\n".join([f"FROM {base}", *steps, f"RUN {check}"]))
        await sextant("image", "build", "app", "-t", "app", "-o", "app.tar", "--data-dir", "data")
    image = load_image(Path("app.tar"), ContentStore(Path("opened")))
    manifest = image.manifest(host_platform())
    assert "ca-bundle" not in str(json.loads(image.content.read(manifest.config.digest))["config"])
    with tarfile.open(image.content.path(manifest.layers[-1].digest)) as layer:
        assert sum(member.size for member in layer if "ca-bundle" in member.name) == 0


@needs_peer("buildah", "busybox")
async def test_steps_are_numbered_as_in_the_users_dockerfile(authority, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SEXTANT_BUILDER", "buildah")
    Path("app").mkdir()
    Path("app/Dockerfile").write_text('FROM scratch AS a\nARG GOPROXY\nFROM a\nENV A=1\nRUN ["/absent"]\n')
    words = ["image", "build", "app", "-t", "app", "-o", "app.tar", "--data-dir", "data", "--build-arg", "GOPROXY=off"]
    result = await asyncio.to_thread(CliRunner().invoke, cli, words)
    assert [line for line in result.stderr.splitlines() if "] STEP " in line] == [
        "[1/2] STEP 1/2: FROM scratch AS a",
        "[1/2] STEP 2/2: ARG GOPROXY",
        mock.ANY,  # buildah names the first stage by its id
        "[2/2] STEP 2/3: ENV A=1",
        '[2/2] STEP 3/3: RUN ["/absent"]',
    ], result.stderr
