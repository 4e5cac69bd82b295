"""``scripts/package/fetch_web_libraries.py`` with registries and a proxy on loopback, and without npm."""

import base64
import contextlib
import hashlib
import importlib
import io
import json
import os
import ssl
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.support.certificates import Authority

PLAIN, SCOPED = "/npm/plain/-/plain-1.0.0.tgz", "/npm/@acme/ui/-/ui-1.0.0.tgz"


def archive(code):
    manifest = json.dumps({"version": "1.0.0", "module": "./index.js", "license": "MIT"})
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w:gz") as tar:
        for name, text in {"package.json": manifest, "index.js": code}.items():
            member = tarfile.TarInfo(f"package/{name}")
            member.size = len(text)
            tar.addfile(member, io.BytesIO(text.encode()))
    return packed.getvalue()


ARCHIVES = {PLAIN: archive("import { a } from '@acme/ui';"), SCOPED: archive("export const a = 1;")}


class Registry(BaseHTTPRequestHandler):
    """Among the server's ``files``, a text is a redirect, a number a status, and a list has successive answers."""

    def do_GET(self):
        self.server.logins[self.path] = self.headers["Authorization"]
        answer = self.server.files.get(self.path, 404)
        answer = answer.pop(0) if isinstance(answer, list) else answer
        self.send_response({bytes: 200, str: 302}.get(type(answer), answer))
        if isinstance(answer, str):
            self.send_header("Location", answer)
        self.end_headers()
        self.wfile.write(answer if isinstance(answer, bytes) else b"")

    def do_CONNECT(self):
        self.do_GET()


@pytest.fixture
def serve():
    def start(authority=None):
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Registry))
        if authority:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(authority.directory / "server.pem", authority.directory / "server.key")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        server.files, server.logins, server.host = dict(ARCHIVES), {}, f"//127.0.0.1:{server.server_port}"
        server.url = f"{'https' if authority else 'http'}:{server.host}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        stack.callback(server.shutdown)
        return server

    with contextlib.ExitStack() as stack:
        yield start


@pytest.fixture
def registry(serve):
    return serve()


@pytest.fixture
def script(tmp_path, monkeypatch, registry):
    """The script in a checkout of its own, on a machine whose settings name ``registry``."""
    monkeypatch.syspath_prepend(Path(__file__).parents[3] / "scripts/package")
    module = importlib.import_module("fetch_web_libraries")
    monkeypatch.setattr(module, "ROOT", tmp_path / "checkout")
    monkeypatch.setattr(module, "TARGET", tmp_path / "lib")
    monkeypatch.setattr(module, "_PUBLIC_REGISTRY", f"{registry.url}/public")
    for name in [name for name in os.environ if name.lower().startswith(("npm_", "node_")) or "proxy" in name.lower()]:
        monkeypatch.delenv(name)
    for name, value in {"PATH": "", "HOME": tmp_path, "NPM_CONFIG_GLOBALCONFIG": tmp_path / "global"}.items():
        monkeypatch.setenv(name, str(value))
    (tmp_path / "global").write_text(f"registry={registry.url}/npm/")
    packages = {"": {}, "node_modules/linter": {"version": "1.0.0", "dev": True}}
    for name, path in {"plain": PLAIN, "@acme/ui": SCOPED}.items():
        digest = base64.b64encode(hashlib.sha512(ARCHIVES[path]).digest()).decode()
        packages[f"node_modules/{name}"] = {"version": "1.0.0", "integrity": f"sha512-{digest}"}
    module.ROOT.mkdir()
    (module.ROOT / "package-lock.json").write_text(json.dumps({"packages": packages}))
    return module


def configure(*lines):
    (Path.home() / ".npmrc").write_text("\r\n".join(lines), encoding="utf-8-sig")


def test_archives_become_modules_once_despite_a_passing_failure(script, registry):
    registry.files[PLAIN] = [503, ARCHIVES[PLAIN]]
    script.fetch()
    assert (script.TARGET / "plain.js").read_text() == 'import { a } from "./acme-ui.js";'
    assert "@acme/ui 1.0.0\n\nMIT" in (script.TARGET / "LICENSES.txt").read_text()
    assert registry.logins == {PLAIN: None, SCOPED: None}
    registry.files.clear()
    script.fetch()


@pytest.mark.parametrize(
    ("answer", "setting", "message"),
    [
        (b"other", "", "plain 1.0.0 does not have the SHA-512 hash"),
        (401, "", "answers 401"),
        (PLAIN, "", "redirects more than"),
        (200, "offline", "offline is true"),
        (200, "registry=nowhere", "malformed registry"),
        (200, "proxy=socks5://HOST", "only an http:// proxy"),
    ],
)
def test_a_failure_names_its_cause_and_keeps_the_earlier_libraries(script, registry, answer, setting, message):
    script.TARGET.mkdir()
    (script.TARGET / "plain.js").write_text("earlier")
    registry.files[PLAIN] = answer
    configure(f"registry={registry.url.replace('//', '//me:hunter2@')}/npm", setting.replace("//HOST", registry.host))
    with pytest.raises(script.FetchError, match=message) as failure:
        script.fetch()
    assert "hunter2" not in str(failure.value)
    assert [file.read_text() for file in script.TARGET.iterdir()] == ["earlier"]


def test_the_nearest_setting_wins(script, registry, monkeypatch):
    def require(path):
        with pytest.raises(script.FetchError, match=f"/{path}/plain answers 404"):
            script.fetch()

    configure(f"registry = {registry.url}/user ; a comment", f"# registry={registry.url}/old")
    require("user")
    (script.ROOT / ".npmrc").write_text(f'registry="{registry.url}/project"')
    require("project")
    monkeypatch.setenv("npm_config_registry", f"{registry.url}/variable")
    require("variable")


@pytest.mark.parametrize(
    ("login", "header"),
    [
        (["/npm/:_authToken=${TOKEN}", "/:_authToken=outer"], "Bearer secret"),
        (["/npm:_auth=YTpi"], "Basic YTpi"),
        (["/:username=a", "/:_password=Yg=="], "Basic YTpi"),
        (["/np:_authToken=other"], None),
    ],
)
def test_a_login_goes_only_to_its_registry(script, registry, serve, monkeypatch, login, header):
    private = serve()
    private.files[SCOPED] = registry.url + SCOPED
    monkeypatch.setenv("TOKEN", "secret")
    configure(f"@acme:registry={private.url}/npm", *(private.host + line for line in login))
    script.fetch()
    assert private.logins == {SCOPED: header}
    assert registry.logins == {PLAIN: None, SCOPED: None}


def test_metadata_leads_to_an_archive_in_an_unusual_place(script, registry):
    metadata = {"versions": {"1.0.0": {"dist": {"tarball": f"{registry.url}/blob"}}}}
    registry.files |= {"/blob": registry.files.pop(SCOPED), "/npm/@acme%2Fui": json.dumps(metadata).encode()}
    script.fetch()
    assert (script.TARGET / "acme-ui.js").read_text() == "export const a = 1;"


@pytest.mark.parametrize("variable", ["npm_config_https_proxy", "HTTP_PROXY"])
@pytest.mark.parametrize("exempt", ["", "127.0.0.1"])
def test_a_proxy_is_used_unless_the_host_is_exempt(script, registry, serve, monkeypatch, variable, exempt):
    proxy = serve()
    proxy.files = {registry.url + path: content for path, content in ARCHIVES.items()}
    monkeypatch.setenv(variable, proxy.url)
    configure(f"noproxy={exempt}")
    script.fetch()
    assert (len(proxy.logins), len(registry.logins)) == ((0, 2) if exempt else (2, 0))


def test_https_needs_the_cafile_and_keeps_the_token_from_others(script, registry, serve, tmp_path):
    (tmp_path / "other").mkdir()
    secure = serve(Authority(tmp_path))
    settings = f"registry={secure.url}/npm", f"{secure.host}/:_authToken=secret", "cafile=~/ca.pem"
    secure.files[PLAIN] = [registry.url + PLAIN, ARCHIVES[PLAIN]]
    for setting, message in {
        f"cafile={Authority(tmp_path / 'other', 'other').ca_file}": "CERTIFICATE_VERIFY_FAILED",
        "cafile=~/absent": "cafile.* cannot be used",
        f"https-proxy={registry.url}": "Tunnel connection failed",
        "": "from HTTPS to an address without it",
    }.items():
        configure(*settings, setting)
        with pytest.raises(script.FetchError, match=message):
            script.fetch()
    script.fetch()
    assert set(secure.logins.values()) == {"Bearer secret"}
    assert registry.logins == {secure.host.removeprefix("//"): None}


@pytest.mark.parametrize("setting", ["offline", "proxy=socks5://HOST", "https-proxy=https://HOST"])
def test_npm_takes_over_what_only_it_can_do(script, registry, tmp_path, monkeypatch, setting):
    for name, path in {"plain": PLAIN, "@acme/ui": SCOPED}.items():
        with tarfile.open(fileobj=io.BytesIO(ARCHIVES[path])) as tar:
            (folder := tmp_path / "cached" / name).mkdir(parents=True)
            for member in tar:
                (folder / Path(member.name).name).write_bytes(tar.extractfile(member).read())
    (tmp_path / "npm").write_text('#!/bin/sh\ntest -f package-lock.json && /bin/cp -r "$HOME/cached" node_modules')
    (tmp_path / "npm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    configure(setting.replace("//HOST", registry.host))
    script.fetch()
    assert (script.TARGET / "plain.js").read_text() == 'import { a } from "./acme-ui.js";'
    assert not registry.logins
