"""Downloading the distributions from a mock registry, and the images that are made of them."""

import hashlib
import io
import os
import socket
import subprocess
import sys
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from sextant._cluster.addons.instrumentation import downloads
from sextant._cluster.addons.instrumentation.distributions import JAVA, NODEJS, PYTHON, Distribution, package_file
from sextant._cluster.addons.instrumentation.image import build_distribution
from sextant._cluster.addons.instrumentation.provider import DistributionProvider
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import NotFoundError, UnavailableError, VerificationError
from sextant._shared.images.local import open_layer
from sextant._shared.images.oci.platform import host_platform
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._systems.containers.runtime.system.records import RecordStore
from tests.support.certificates import Authority
from tests.support.package_indexes import PackageIndex, b64
from tests.support.registry_mocks import mock_registry

pytestmark = pytest.mark.slow


@pytest.fixture
def registry(tmp_path, monkeypatch):
    """The registry of pip, npm and Maven. A text in ``files`` is a redirect."""
    state = SimpleNamespace(files={}, requests=[])

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            state.requests.append((self.path, self.headers["authorization"]))
            content = state.files.get(self.path)
            self.send_response({bytes: 200, str: 302}.get(type(content), 404))
            self.send_header(*(("location", content) if isinstance(content, str) else ("content-type", "text/html")))
            self.end_headers()
            self.wfile.write(content if isinstance(content, bytes) else b"")

        def log_message(self, *_):
            pass

    for name in [name for name in os.environ if name.lower().startswith(("pip_", "npm_")) or "proxy" in name.lower()]:
        monkeypatch.delenv(name)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        state.port, url = server.server_port, f"http://127.0.0.1:{server.server_port}"
        (tmp_path / ".npmrc").write_text(f"registry={url}/npm/\n{url.removeprefix('http:')}/npm/:_authToken=secret\n")
        (tmp_path / ".m2").mkdir()
        (tmp_path / ".m2/settings.xml").write_text(
            f"<settings><mirrors><mirror><id>a</id><mirrorOf>*</mirrorOf><url>{url}/maven/</url></mirror></mirrors>"
            "<servers><server><id>a</id><username>u</username><password>p</password></server></servers></settings>"
        )
        for name, value in {"HOME": tmp_path, "PIP_CONFIG_FILE": os.devnull, "PIP_INDEX_URL": f"{url}/simple"}.items():
            monkeypatch.setenv(name, str(value))
        state.lock = lambda text: monkeypatch.setattr(Distribution, "lock", text)
        assert all(distribution.image for distribution in (JAVA, NODEJS, PYTHON))  # cached, with the true locks
        yield state
        server.shutdown()


async def files_of(distribution, tmp_path):
    image = await build_distribution(distribution, ContentStore(tmp_path / "content"))
    (layer,) = image.manifest(host_platform()).layers
    with open_layer(image.content.path(layer.digest)) as archive:
        return {member.name for member in archive if member.isreg()}


async def test_npm_packages_are_unpacked_without_links_and_checked(registry, tmp_path):
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w:gz") as archive:
        for name in ("index.js", "index.js.map", "build/esm/index.js"):
            archive.addfile(tarfile.TarInfo(f"package/{name}"))
        link = tarfile.TarInfo("package/link")
        link.type, link.linkname = tarfile.SYMTYPE, "index.js"
        archive.addfile(link)
    path = "/npm/@scope/a/-/a-1.0.0.tgz"
    registry.files[path] = data.getvalue()
    registry.lock(f"node_modules/@scope/a 1.0.0 sha512-{b64(hashlib.sha512(data.getvalue()).digest())}\n")
    assert await files_of(NODEJS, tmp_path) == {"autoinstrumentation.js", "node_modules/@scope/a/index.js"}
    assert registry.requests == [(path, "Bearer secret")]
    registry.files[path] += b"\0"
    with pytest.raises(VerificationError, match="pinned hash"):
        await files_of(NODEJS, tmp_path)


@pytest.mark.ci
async def test_wheels_come_from_pips_index_and_are_checked(registry, tmp_path):
    index = PackageIndex(tmp_path / "index")
    index.add_wheel("wrapt", "1.0")
    (wheel,) = index.root.glob("files/*.whl")
    registry.files["/simple/wrapt/"] = f'<a href="/{wheel.name}">{wheel.name}</a>'.encode()
    registry.files[f"/{wheel.name}"] = wheel.read_bytes()
    registry.lock(f"3.10 wrapt==1.0 --hash=sha256:{hashlib.sha256(wheel.read_bytes()).hexdigest()}\n")
    assert {"3.10/private/wrapt.py", "startup/sitecustomize.py"} <= await files_of(PYTHON, tmp_path)
    registry.lock(f"3.10 wrapt==1.0 --hash=sha256:{'0' * 64}\n")
    with pytest.raises(VerificationError, match="pinned hash"):
        await files_of(PYTHON, tmp_path)


@pytest.mark.parametrize("language", ["python", "nodejs"])
async def test_downloads_trust_the_clusters_authority(registry, tmp_path, monkeypatch, language):
    (authorities := tmp_path / "authorities").mkdir()
    monkeypatch.setenv("SSL_CERT_DIR", str(authorities))
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"):
        monkeypatch.delenv(name, raising=False)
    async with mock_registry(tls=Authority(authorities).server_tls()) as empty:
        # pip 24.2 cannot verify a server that is given by its IP address.
        monkeypatch.setenv("PIP_INDEX_URL", empty.url.replace("127.0.0.1", "localhost"))
        monkeypatch.setenv("npm_config_registry", empty.url)
        download = (
            downloads.download_wheels(f"3.10 a==1 --hash=sha256:{'0' * 64}\n", tmp_path)
            if language == "python"
            else downloads.download_npm_packages("node_modules/a 1.0.0 sha512-AAAA\n")
        )
        with pytest.raises(UnavailableError):
            await download
    assert empty.methods


async def test_the_runtime_downloads_once_and_the_login_does_not_follow_a_redirect(registry, tmp_path):
    registry.lock(f"a/agent.jar {hashlib.sha256(b'jar').hexdigest()}\n")
    content, snapshotter = ContentStore(tmp_path / "content"), Snapshotter(tmp_path / "snapshots", use_overlay=False)
    images = ImageStore(RecordStore(tmp_path / "images", is_durable=False), content, snapshotter, host_platform())
    transfer = Transfer(images, content, host_platform(), SystemClock(), (), providers=[DistributionProvider()])
    with pytest.raises(UnavailableError, match=r"agent\.jar: status 404"):
        await transfer.pull(JAVA.image, {})
    with pytest.raises(NotFoundError, match="another version"):
        await transfer.pull(f"{JAVA.repository}:old", {})
    registry.requests.clear()
    registry.files |= {"/maven/a/agent.jar": f"http://localhost:{registry.port}/blob", "/blob": b"jar"}
    for _ in range(2):
        assert (await transfer.pull(JAVA.image, {})).tags == [JAVA.image]
    assert registry.requests == [("/maven/a/agent.jar", f"Basic {b64(b'u:p')}"), ("/blob", None)]


async def test_a_silent_registry_is_given_up_and_its_password_not_shown(registry, tmp_path, monkeypatch):
    monkeypatch.setattr(downloads, "_SILENCE_SECONDS", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        monkeypatch.setenv("npm_config_registry", f"http://user:secret@127.0.0.1:{silent.getsockname()[1]}")
        with pytest.raises(UnavailableError, match=r"^http://127\.0\.0\.1:"):
            await files_of(NODEJS, tmp_path)


def test_the_python_loader_keeps_its_packages_apart_and_starts_only_for_a_library(tmp_path):
    instrumentor = """import wrapt, flask
class FlaskInstrumentor:
    def instrument(self, **_): flask.wrapt_of_instrumentation = wrapt.OWNER"""
    sdk = """import os
class _OTelSDKConfigurator:
    def configure(self, **_):
        assert os.environ["OTEL_RESOURCE_ATTRIBUTES"] == "team=a,sextant.injected=true"
        print("started")"""
    files = {f"otel/{path}": package_file(source).decode() for path, source in PYTHON.loaders} | {
        "otel/3.10/private/wrapt.py": "OWNER = 'distribution'",
        "otel/3.10/opentelemetry/sdk/_configuration.py": sdk,
        "otel/3.10/opentelemetry/instrumentation/version.py": "__version__ = '1'",
        "otel/3.10/opentelemetry/instrumentation/flask.py": instrumentor,
        "app/wrapt.py": "OWNER = 'application'",
        "app/flask.py": "wrapt_of_instrumentation = None",
        "app/sitecustomize.py": "print('own')",
    }

    def run(program):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        env = {"PYTHONPATH": f"{tmp_path}/otel/startup:{tmp_path}/app", "PYTHONDONTWRITEBYTECODE": "1"}
        env["OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"] = "threading,urllib"
        env["OTEL_RESOURCE_ATTRIBUTES"] = "team=a"
        command = [sys.executable, "-S", "-c", f"import sitecustomize; {program}"]
        done = subprocess.run(command, env=env, capture_output=True, text=True, check=True)
        return done.stdout.split(), done.stderr

    program = "import flask, wrapt; print(flask.wrapt_of_instrumentation, wrapt.OWNER)"
    assert run("import threading") == (["own"], "")
    assert run(program) == (["own", "started", "distribution", "application"], "")
    assert run("import flask, os; print(os.environ['OTEL_RESOURCE_ATTRIBUTES'])")[0][-1] == "team=a"
    files["otel/3.10/opentelemetry/sdk/_configuration.py"] = "raise OSError('broken')"
    assert run(program) == (["own", "started", "distribution", "application"], ""), "its bytecode is cached"
    (bytecode,) = tmp_path.glob("otel-cache/*/*_configuration.*")
    bytecode.unlink()
    assert run(program) == (["own", "None", "application"], "opentelemetry: not instrumented: OSError('broken')\n")
    files["app/opentelemetry/instrumentation/instrumentor.py"] = ""
    assert "has its own" in run(program)[1]
