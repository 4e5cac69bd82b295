"""What npm, Go and Maven are told in a build about the machine's registries, proxies and CAs."""

import subprocess
from unittest.mock import AsyncMock

import pytest

from sextant._shared.images.building import dockerfile_builders as builders
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.request import Request
from sextant._shared.images.building.secrets import NO_SECRETS
from sextant._shared.images.building.steps import BuildError
from sextant._shared.images.building.tool_settings import java_trust_store, tool_settings
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.remote.access import Access
from sextant._shared.wire.trust import system_roots
from tests.support.peers import needs_peer

NPMRC = """\
registry=https://npm.corp.example/repo/\r
//npm.corp.example/repo/:_authToken=${TOKEN}
//registry.npmjs.org/:_authToken=public-secret
"""
MAVEN = """<settings xmlns="http://maven.apache.org/SETTINGS/1.0.0">
<mirrors><mirror><id>corp</id><url>https://maven.corp.example</url><mirrorOf>*</mirrorOf></mirror></mirrors>
<servers><server><id>corp</id><password>${env.TOKEN}</password></server>
<server><id>central</id><password>public-secret</password></server></servers></settings>"""


@pytest.mark.parametrize("with_logins", [False, True])
def test_mirrors_reach_a_build_and_their_logins_only_in_files(tmp_path, with_logins):
    (tmp_path / ".npmrc").write_text(NPMRC)
    (tmp_path / ".m2").mkdir()
    (tmp_path / ".m2/settings.xml").write_text(MAVEN)
    environment = {"HOME": str(tmp_path), "TOKEN": "mirror-secret", "HTTPS_PROXY": "http://a:proxy-secret@proxy:3128"}
    environment["GOPROXY"] = "https://a:mirror-secret@go.corp.example,direct"
    settings = tool_settings("node golang maven", environment, with_logins=with_logins)
    assert settings.variables["GOPROXY"] == "https://go.corp.example,direct"
    assert "-Dhttps.proxyHost=proxy -Dhttps.proxyPort=3128" in settings.variables["JAVA_TOOL_OPTIONS"]
    assert settings.files["npmrc"].startswith(b"registry=https://npm.corp.example/repo/\n")
    assert b"<url>https://maven.corp.example</url>" in settings.files["settings.xml"]
    assert "secret" not in str(settings.variables)
    assert "public-secret" not in str(settings.files)
    holders = [name for name, content in settings.files.items() if b"mirror-secret" in content]
    assert holders == ["npmrc", "netrc", "settings.xml"] * with_logins
    assert not tool_settings("FROM python", environment, with_logins=with_logins).variables


@pytest.mark.ci
@needs_peer("keytool")
def test_java_reads_the_trust_store(tmp_path):
    (store := tmp_path / "cacerts").write_bytes(java_trust_store(system_roots({})[:2]))
    command = ["keytool", "-list", "-keystore", store, "-storepass", "changeit"]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout.count("trustedCertEntry") == 2


def test_a_login_with_the_separators_of_a_list_is_withheld(tmp_path):
    login = "u:secret,secret|secret@"
    (tmp_path / ".npmrc").write_text(f"registry=https://{login}npm.corp.example/")
    (tmp_path / ".m2").mkdir()
    (tmp_path / ".m2/settings.xml").write_text(MAVEN.replace("https://", f"https://{login}"))
    environment = {"HOME": str(tmp_path), "GOPROXY": "https://a.example,https://u:secret@b.example|direct"}
    settings = tool_settings("node golang maven", environment, with_logins=False)
    assert "secret" not in str(settings)
    assert settings.variables["GOPROXY"] == "https://a.example,https://b.example|direct"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("yarnrc", "ignored", "is_overridden"),
    [
        ("nodeLinker: pnp\nnpmRegistryServer: https://own.example\n", "", False),
        ("npmRegistryServer: https://own.example\n", ".yarnrc.yml", True),
        ("npmScopes:\n  own:\n    npmRegistryServer: https://own.example\n", "", True),
    ],
)
async def test_a_yarn_project_keeps_its_own_registry(tmp_path, monkeypatch, yarnrc, ignored, is_overridden):
    context, work = tmp_path / "context", tmp_path / "work"
    context.mkdir()
    work.mkdir()
    (context / ".yarnrc.yml").write_text(yarnrc)
    (work / builders.IGNORE_FILE).write_text(ignored)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("npm_config_registry", "https://npm.corp.example")
    monkeypatch.setenv("STORAGE_DRIVER", "vfs")
    monkeypatch.setattr(builders, "buildah_command", lambda _root: ["buildah"])
    monkeypatch.setattr(builders, "storage_drivers", lambda _storage: {"vfs"})
    monkeypatch.setattr(builders, "ulimit_options", AsyncMock(return_value=[]))
    monkeypatch.setattr(builders, "_version_of", lambda _program: (1, 28))

    async def show_dockerfile(*_, **_options):
        raise BuildError(next(work.rglob("Dockerfile")).read_text())

    monkeypatch.setattr(builders, "run_step", show_dockerfile)
    dockerfile = Dockerfile(context / "Dockerfile", text="FROM scratch\nRUN yarn\n")
    request = Request(dockerfile, context, work, NO_SECRETS, (), with_logins=False)
    builder = builders._Buildah(request, BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print), {})
    with pytest.raises(BuildError) as shown:
        await builder.build()
    text = str(shown.value)
    assert "COREPACK_NPM_REGISTRY" in text
    assert ("YARN_NPM_REGISTRY_SERVER" in text) == is_overridden


@pytest.mark.parametrize("before", ["", "https://a.example,", "a.example|"])
@pytest.mark.parametrize("login", ["u:secret", "secret", "u:secret,secret", "u:secret@secret"])
def test_the_login_of_a_go_proxy_without_a_scheme_is_in_no_variable(tmp_path, before, login):
    environment = {"HOME": str(tmp_path), "GOPROXY": f"{before}{login}@go.corp.example,direct"}
    settings = tool_settings("golang", environment, with_logins=False)
    assert settings.variables == {"GOPROXY": f"{before}https://go.corp.example,direct"}
    if login == "u:secret":
        netrc = tool_settings("golang", environment, with_logins=True).files["netrc"]
        assert netrc == b"machine go.corp.example\nlogin u password secret\n"


def test_a_public_scope_beside_a_private_registry_is_kept_without_its_login(tmp_path):
    (tmp_path / ".npmrc").write_text(NPMRC + "@pub:registry=https://u:public-secret@registry.npmjs.org/\n")
    npmrc = tool_settings("node", {"HOME": str(tmp_path)}, with_logins=True).files["npmrc"]
    assert b"@pub:registry=https://registry.npmjs.org/\n" in npmrc
    assert b"public-secret" not in npmrc


@pytest.mark.parametrize("before", ["", "https://", "https://a.example:8080,https://"])
@pytest.mark.parametrize("password", ["12,secret", "12|secret", "12/secret", "secret/x", "x@secret,x"])
def test_a_go_proxy_whose_password_could_be_an_address_is_refused(tmp_path, before, password):
    environment = {"HOME": str(tmp_path), "GOPROXY": f"{before}u:{password}@go.corp.example,direct"}
    with pytest.raises(InvalidArgumentError, match="percent-encode") as refusal:
        tool_settings("golang", environment, with_logins=False)
    assert "secret" not in str(refusal.value)


def test_go_proxies_with_ports_and_logins_are_told_apart_by_their_schemes(tmp_path):
    proxies = "a.example:8080|https://u:12%2C3@b.example:81/go, https://u:secret@c.example:82,direct"
    settings = tool_settings("golang", {"HOME": str(tmp_path), "GOPROXY": proxies}, with_logins=True)
    assert settings.variables["GOPROXY"] == "a.example:8080|https://b.example:81/go,https://c.example:82,direct"
    assert b"password 12,3\n" in settings.files["netrc"]
