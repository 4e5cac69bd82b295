"""The build code of dependencies sees the project and installed software. It probes only the test's marker files."""

import http.server
import json
import re
import subprocess
import sys
import tarfile
import threading
import zipfile
from pathlib import Path

import pytest

from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._shared.wire.egress import BUILD_STEPS_ADDRESS
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.trust.sandbox import BuildSandbox
from tests.support.clusters import network_namespace
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.ci, pytest.mark.root]

BUILD_SYSTEM = 'build-system = {requires = [], build-backend = "backend", backend-path = ["."]}\n'
BACKEND = """
import json, os, pathlib, zipfile

def build_wheel(directory, *_, **__):
    top = pathlib.Path({top!r})
    seen = [name for name in {markers!r} if (top / name).exists()] + [name for name in ("KUBECONFIG", "TOKEN") if name in os.environ]
    pathlib.Path("beside-the-sources").touch()
    for name in ("shop/written", "home/written"):
        try:
            (top / name).touch()
        except OSError:
            pass
    {extra}
    with zipfile.ZipFile(f"{{directory}}/dep-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("seen.json", json.dumps(seen))
        wheel.writestr("dep-1.dist-info/METADATA", "Metadata-Version: 2.1\\nName: dep\\nVersion: 1\\n")
        wheel.writestr("dep-1.dist-info/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        wheel.writestr("dep-1.dist-info/RECORD", "")
    return "dep-1-py3-none-any.whl"
"""  # noqa: E501
MARKERS = ("home/marker", "data/pki/marker", "config", "allowed/marker", "shop/marker")
INSTALL = """
import asyncio, sys
from pathlib import Path
from sextant._tools.project.trust.approval import Trust
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.dev.delivery.dependencies import install_dependencies
from sextant._tools.project.trust.sandbox import BuildSandbox
top = Path(sys.argv[1])
trust = Trust(approves_all="yes" in sys.argv)
sandbox = BuildSandbox(Boundary.of(top / "shop", [top / "allowed"]), top / "data", print, trust=trust)
asyncio.run(install_dependencies(top / "shop", top / "site", [], None, sandbox=sandbox))
"""
ORDINARY_USER = ["unshare", "--map-user=1000", "--map-group=1000"]
WITHOUT_NAMESPACES = [
    *("unshare", "--map-root-user", "sh", "-c"),
    'echo 0 > /proc/sys/user/max_pid_namespaces && exec "$@"',  # the limit of this new user namespace alone
    "-",
]


@pytest.fixture
def top(tmp_path, monkeypatch):
    for name in (*MARKERS, "shop/app.py", "shop/dep/pyproject.toml", "site/marker"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(BUILD_SYSTEM if name.endswith(".toml") else "")
    (tmp_path / "shop/requirements.txt").write_text("./dep")
    write(tmp_path / "config", single_user("https://127.0.0.1:1", "me", b"", b"", b"", name="prod"))
    write_backend(tmp_path)
    variables = {"HOME": tmp_path / "home", "KUBECONFIG": tmp_path / "config", "TOKEN": "marker", "PIP_NO_INDEX": 1}
    for name, value in variables.items():
        monkeypatch.setenv(name, str(value))
    return tmp_path


def write_backend(top, extra=""):
    (top / "shop/dep/backend.py").write_text(BACKEND.format(top=str(top), markers=MARKERS, extra=extra))


def install(top, prefix=(), *flags, python=sys.executable, script=INSTALL):
    return subprocess.run([*prefix, python, "-c", script, top, *flags], capture_output=True, text=True, check=False)


def written(top):
    return [name for name in ("shop/written", "home/written", "shop/dep/beside-the-sources") if (top / name).exists()]


@pytest.mark.parametrize("prefix", [[], ORDINARY_USER], ids=["root", "ordinary user"])
def test_build_code_sees_only_the_project_and_what_is_allowed(top, prefix):
    done = install(top, prefix)
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    assert json.loads((top / "site/seen.json").read_text()) == ["allowed/marker", "shop/marker"]
    assert written(top) == []


def test_an_environment_may_reach_its_python_through_a_link_in_the_hidden_home(top):
    """`uv python install` puts such a link into ~/.local/bin."""
    link, environment = top / "home/.local/bin/python3", top / "environment"
    link.parent.mkdir(parents=True)
    link.symlink_to(Path(sys.executable).resolve())
    (environment / "bin").mkdir(parents=True)
    (environment / "bin/python").symlink_to(link)
    (environment / "lib").symlink_to(Path(sys.prefix, "lib"))
    (environment / "pyvenv.cfg").write_text(f"home = {link.parent}\n")
    done = install(top, python=environment / "bin/python")
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    assert json.loads((top / "site/seen.json").read_text()) == ["allowed/marker", "shop/marker"]


def test_a_link_that_build_code_leaves_in_its_output_is_not_followed(top):
    write_backend(top, '(top / "site/link").symlink_to(top / "home")')
    assert "has left a link to" in install(top).stderr


@pytest.mark.slow
def test_without_a_sandbox_build_code_needs_an_approval(top):
    assert "build code cannot be confined" in install(top, WITHOUT_NAMESPACES).stderr
    assert written(top) == []
    assert "warning: the packages' build code runs unconfined" in install(top, WITHOUT_NAMESPACES, "yes").stdout
    assert json.loads((top / "site/seen.json").read_text()) == list(MARKERS)


@pytest.mark.slow
@pytest.mark.parametrize("recipe", ["", "project: dep"], ids=["requirements", "recipe"])
@pytest.mark.long(but_every=2)
def test_dev_builds_in_the_sandbox(top, recipe):
    """The build succeeds, and ``dev`` then fails to push the image."""
    if recipe:
        (top / "shop/image.yaml").write_text(recipe)
    flags = ["--data-dir", top / "data", "--allow-context", "prod", "--registry", "localhost:1"]
    done = subprocess.run(
        [sys.executable, "-m", "sextant", "dev", "--once", top / "shop", *flags],
        capture_output=True,
        text=True,
        check=False,
    )
    assert written(top) == []
    seen = []
    for blob in top.glob("data/build-cache/v1/content/blobs/sha256/*"):
        if blob.stat().st_size < 5_000_000 and tarfile.is_tarfile(blob):
            with tarfile.open(blob) as layer:
                seen += [json.load(layer.extractfile(name)) for name in layer.getnames() if name.endswith("seen.json")]
    assert seen == [["shop/marker"]], done.stderr


PORTS = {"database": 5432, "index": 3141, "links": 3142, "proxy": 3128}
MACHINE, NEIGHBOUR = "198.51.100.1", "198.51.100.2"
LISTENING = f"""
import socket, subprocess, sys
held = [socket.create_server(("", port)) for port in {list(PORTS.values())}]
sys.exit(subprocess.call(sys.argv[1:]))
"""
CONNECTING = f"""import socket
    for host in ("127.0.0.1", "10.0.2.2", "{MACHINE}", "{NEIGHBOUR}"):
        seen += [f"{{name}} at {{host}}" for name, port in {PORTS}.items()
                 if not socket.socket().connect_ex((host, port))]
    seen.append(os.geteuid())
"""


@pytest.fixture
def machine():
    """Return the prefix of a command that runs on a machine with servers on all addresses, and with a neighbour."""
    with network_namespace() as own, network_namespace() as other:
        cable = f"ip link add lan up type veth peer eth0 netns {other[1].split('/')[2]}"
        subprocess.run([*own, "sh", "-ec", f"{cable}; ip address add {MACHINE}/24 dev lan"], check=True)
        subprocess.run(
            [*other, "sh", "-ec", f"ip link set eth0 up; ip address add {NEIGHBOUR}/24 dev eth0"], check=True
        )
        server = [*other, sys.executable, "-u", "-m", "http.server", "--bind", NEIGHBOUR, str(PORTS["database"])]
        with subprocess.Popen(server, stdout=subprocess.PIPE) as neighbour:
            try:
                neighbour.stdout.readline()
                yield [*own, sys.executable, "-c", LISTENING]
            finally:
                neighbour.kill()


@needs_peer("slirp4netns")
@pytest.mark.parametrize(("prefix", "uid"), [([], 0), (ORDINARY_USER, 1000)], ids=["root", "ordinary user"])
def test_build_code_reaches_only_the_configured_servers_of_the_machine(top, machine, monkeypatch, prefix, uid):
    write_backend(top, CONNECTING)
    (top / "home/.pip").mkdir()
    (top / "home/.pip/pip.conf").write_text("[global]\nextra-index-url =\n  http://localhost:3142/simple\n")
    monkeypatch.setenv("PIP_INDEX_URL", f"http://{MACHINE}:3141/simple")
    monkeypatch.setenv("https_proxy", "127.0.0.1:3128")
    (top / "shop/requirements.txt").write_text("--index-url http://127.0.0.1:5432\n./dep")
    done = install(top, [*machine, *prefix])
    assert done.returncode == 0, done.stderr
    reached = ["links at 127.0.0.1", "proxy at 127.0.0.1", f"index at {MACHINE}", f"database at {NEIGHBOUR}"]
    assert json.loads((top / "site/seen.json").read_text())[2:] == [*reached, uid]


def test_an_installed_tool_has_no_network(top, machine):
    script = "import socket; print(socket.socket().connect_ex(('127.0.0.1', 5432)) != 0)"
    sandbox = BuildSandbox(Boundary.of(top / "shop"), top / "data", print)
    command = sandbox.command([sys.executable, "-c", script], top / "site")
    assert subprocess.check_output([*machine, *command], text=True) == "True\n"


def without_slirp(programs=""):
    """Return a script that installs on a machine that lacks slirp4netns."""
    hidden = "import sextant._shared.images.building.slirp_network as network; network.find_program = lambda _: ''\n"
    return hidden + programs + INSTALL


OTHER_PIPS = {
    "module": "",
    "path": "import sextant._tools.dev.delivery.dependencies as user, pip, sys\n"
    "user.pip_command = lambda: [sys.executable, '-P', pip.__path__[0]]\n",
    "program": "import sextant._tools.dev.delivery.dependencies as user, sys\n"
    "user.pip_command = lambda: [sys.prefix + '/bin/pip', '--python', sys.executable]\n",
}


@pytest.mark.parametrize("pip", OTHER_PIPS)
def test_without_slirp4netns_wheels_are_installed_and_build_code_does_not_run(top, pip):
    script = without_slirp(OTHER_PIPS[pip])
    write_backend(top, '(top / "site/ran").touch()')
    refused = install(top, script=script).stderr.splitlines()[-1]
    assert re.search("a package is not a wheel.*slirp4netns is not installed: run .*slirp4netns.*--yes", refused)
    assert not (top / "site/ran").exists()
    (top / "shop/requirements.txt").write_text("git+http://127.0.0.1:1/dep")
    assert install(top, script=script).stderr.splitlines()[-1] == refused
    with zipfile.ZipFile(top / "shop/built-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("built.py", "")
        wheel.writestr("built-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: built\nVersion: 1\n")
        wheel.writestr("built-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("built-1.dist-info/RECORD", "")
    (top / "shop/requirements.txt").write_text("--find-links .\nbuilt")
    done = install(top, script=script)
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    assert (top / "site/built.py").exists()


@pytest.mark.long(but_every=10)
@pytest.mark.parametrize("prefix", [[], ORDINARY_USER], ids=["root", "ordinary user"])
@pytest.mark.parametrize(
    ("host", "is_refused"),
    [("127.0.0.1", True), ("localhost", True), ("0", True), (MACHINE, True), (NEIGHBOUR, False)],
)
def test_without_slirp4netns_pip_fetches_nothing_of_the_machine(top, machine, monkeypatch, prefix, host, is_refused):
    monkeypatch.setenv("PIP_DEFAULT_TIMEOUT", "1")
    monkeypatch.setenv("PIP_RETRIES", "0")
    monkeypatch.setenv("no_proxy", "*")
    (top / "shop/requirements.txt").write_text(f"http://{host}:{PORTS['database']}/a-1-py3-none-any.whl")
    complaint = install(top, [*machine, *prefix], script=without_slirp()).stderr
    assert ("packages cannot come from" if is_refused else "404") in complaint


def test_without_slirp4netns_pip_reaches_the_configured_index(top, monkeypatch):
    class Index(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            callers.append(self.client_address[0])
            self.send_error(404)

    callers = []
    with http.server.HTTPServer(("127.0.0.1", 0), Index) as server:
        threading.Thread(target=server.serve_forever).start()
        monkeypatch.delenv("PIP_NO_INDEX")
        monkeypatch.delenv("PIP_EXTRA_INDEX_URL", raising=False)
        monkeypatch.setenv("PIP_INDEX_URL", f"http://127.0.0.1:{server.server_port}/simple")
        (top / "shop/requirements.txt").write_text("absent")
        install(top, script=without_slirp())
        server.shutdown()
    assert callers[0] == BUILD_STEPS_ADDRESS  # Sextant then asks the index why it has failed


def test_without_slirp4netns_yes_gives_build_code_the_machines_network(top):
    done = install(top, (), "yes", script=without_slirp())
    assert "warning: the packages' build code can reach all servers" in done.stdout
    assert json.loads((top / "site/seen.json").read_text()) == ["allowed/marker", "shop/marker"]
