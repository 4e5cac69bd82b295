"""What a project's build is given, what the user is asked first, and which edits need another build."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.remote.access import Access
from sextant._tools.project.builds import building
from sextant._tools.project.builds.building import BuildOptions
from sextant._tools.project.builds.contents import find_contents
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary, OutsideProjectError
from sextant._tools.project.sources.languages import generate_dockerfile
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.trust import build_grants as _build_grants
from sextant._tools.project.trust.approval import Trust
from sextant._tools.project.trust.sandbox import BuildSandbox

NODE = {"package.json": '{"scripts": {"start": "node a.js"}}'}
COMPOSE = """
services:
  web:
    build: {context: ., ssh: [default, deploy=key], secrets: [own, outside, {source: variable, target: token}]}
secrets: {own: {file: own.txt}, outside: {file: ../outside.txt}, variable: {environment: SHOP_TOKEN}}
"""


@pytest.fixture
def shop(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SEXTANT_BUILDER", "buildah")
    image = SimpleNamespace(config=lambda: SimpleNamespace(process={}))
    monkeypatch.setattr(building, "build_dockerfile", AsyncMock(return_value=image))
    monkeypatch.setattr(_build_grants, "find_builder", AsyncMock(return_value="buildah"))
    return tmp_path / "shop"


def fill(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


async def build(source, ssh=None, **trust):
    """Return the artifact, and the options that the builder got."""
    data = source.directory.parent / "data"
    boundary, is_strict = Boundary.of(source.directory), trust.get("is_strict", False)
    sandbox = BuildSandbox(boundary, data, print, is_required=is_strict, trust=Trust(**trust))
    cache = BuildCache(data / "cache", data / "runtime", Access(), print)
    artifact = await building.build_artifact(source, BuildOptions(ssh=ssh or {}), cache, sandbox)
    return SimpleNamespace(artifact=artifact, **building.build_dockerfile.call_args.kwargs)


async def test_logins_need_one_approval_for_each_folder(shop, tmp_path, monkeypatch):
    for name, value in {
        "userconfig": tmp_path / ".npmrc",
        "globalconfig": tmp_path / "none",
        "registry": "https://npm.example",
    }.items():
        monkeypatch.delenv(f"npm_config_{name}".upper(), raising=False)
        monkeypatch.setenv(f"npm_config_{name}", str(value))
    source, yes = Source("shop", shop, BuildKind.GENERATED), AsyncMock(return_value=True)
    fill(shop, NODE)
    await build(source, confirm=yes)
    yes.assert_not_called()
    fill(tmp_path, {".npmrc": "//npm.example/:_authToken=word"})
    assert (await build(source, approves_all=True)).with_logins
    assert not (await build(source)).with_logins
    assert not (await build(source, confirm=AsyncMock(return_value=False))).with_logins
    assert (await build(source, confirm=yes)).with_logins
    assert (await build(source)).with_logins
    assert not (await build(source, is_strict=True)).with_logins
    fill(tmp_path / "blog", NODE)
    assert not (await build(Source("blog", tmp_path / "blog", BuildKind.GENERATED))).with_logins


async def test_a_compose_build_gets_the_projects_secrets_and_approved_ssh_sources(shop, monkeypatch):
    fill(shop, {"compose.yaml": COMPOSE, "Dockerfile": "FROM scratch", "own.txt": "one", ".env": "SHOP_TOKEN=two"})
    fill(shop, {"../outside.txt": "three", "key": "", "agent": ""})
    monkeypatch.setenv("SSH_AUTH_SOCK", str(shop / "agent"))
    compose = find_contents(shop, "shop", (), Boundary.of(shop)).compose
    [source], [unmet] = compose.sources, compose.unmet
    assert "the build secret outside" in unmet.problem
    with pytest.raises(DevError, match=r"asks for your SSH agent, which is not approved.*--yes"):
        await build(source)
    named = {"default": "/named", "deploy": "/other"}
    secrets = (await build(source, named)).secrets
    assert (secrets.values, secrets.ssh) == ({"own": b"one", "token": b"two"}, named)
    granted = (await build(source, approves_all=True)).secrets.ssh
    assert (granted["default"], granted["deploy"].rpartition("/")[2]) == (f"{shop}/agent", "key")


async def test_as_in_docker_an_unset_variable_is_an_empty_secret_and_a_missing_agent_fails_the_build(shop, monkeypatch):
    service = "services: {web: {build: {context: ., secrets: [token], ssh: [default]}}}"
    fill(
        shop, {"compose.yaml": service + "\nsecrets: {token: {environment: SHOP_TOKEN}}", "Dockerfile": "FROM scratch"}
    )
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    compose = find_contents(shop, "shop", (), Boundary.of(shop)).compose
    [source], [] = compose.sources, compose.unmet
    with pytest.raises(DevError, match="needs an agent, and SSH_AUTH_SOCK is not set"):
        await build(source, approves_all=True)
    assert (await build(source, {"default": "/named"})).secrets.values == {"token": b""}


@pytest.mark.parametrize(("is_strict", "answer"), [(False, False), (True, True)])
async def test_nothing_runs_without_a_sandbox_if_the_user_declines_or_is_strict(shop, monkeypatch, is_strict, answer):
    monkeypatch.setattr(BuildSandbox, "_obstacle", "no namespaces")
    trust = Trust(confirm=AsyncMock(return_value=answer))
    sandbox = BuildSandbox(Boundary.of(shop), shop.parent, print, is_required=is_strict, trust=trust)
    await sandbox.seek_approval()
    with pytest.raises(DevError, match="cannot be confined: no namespaces"):
        sandbox.command(["pip"], shop)


async def test_a_dockerfile_that_becomes_a_link_after_its_check_is_not_read(shop, monkeypatch):
    fill(shop, {"a": "", "../other": "FROM scratch"})
    monkeypatch.setattr(building, "check_source", lambda *_: (shop / "Dockerfile").symlink_to("../other"))
    with pytest.raises(OutsideProjectError):
        await build(Source("shop", shop, BuildKind.DOCKERFILE))


def test_a_python_image_is_built_without_secrets(shop):
    fill(shop, {"app.py": "", ".env": "", ".env.example": "", "tls/a.pem": "PRIVATE KEY-----"})
    files = building.input_snapshot(Source("shop", shop, BuildKind.PYTHON))
    assert sorted(file.name for file in files) == [".env.example", "app.py"]


async def test_what_onbuild_copies_needs_a_rebuild(shop):
    fill(shop, {"Dockerfile": "FROM scratch AS base\nONBUILD COPY . /app\nFROM base"})
    assert (await build(Source("shop", shop, BuildKind.DOCKERFILE))).artifact.destinations("a.js") is None


@pytest.mark.parametrize(("hook", "is_rebuilt"), [("npm run build", True), ("npx prisma generate", False)])
def test_what_postinstall_compiles_needs_a_rebuild(shop, hook, is_rebuilt):
    fill(shop, {"package.json": json.dumps({"scripts": {"start": "node a.js", "postinstall": hook}}), "a.js": ""})
    assert bool(generate_dockerfile(shop).rebuilt_for.fullmatch("a.ts")) == is_rebuilt


def test_nest_runs_on_an_image_with_ps(shop):
    package = {"scripts": {"dev": "nest start --watch"}, "devDependencies": {"@nestjs/cli": "11"}}
    fill(shop, {"package.json": json.dumps(package)})
    assert "-slim" not in generate_dockerfile(shop).text


@pytest.mark.parametrize(
    ("gradle", "setting", "expected"),
    [
        ("", "sourceCompatibility = 23", "gradle:8-jdk23 "),
        ("", "sourceCompatibility = 25", "gradle:9-jdk25 "),
        ("5.2", "sourceCompatibility = 8", "gradle:5.6-jdk8 "),
        ("9.1", "JavaLanguageVersion.of(11)", "gradle:9-jdk17 AS build\nCOPY --from=eclipse-temurin:11-jdk "),
    ],
)
def test_gradle_gets_an_image_that_exists_and_its_toolchain(shop, gradle, setting, expected):
    fill(shop, {"build.gradle": setting, "src/main/App.java": "class App { static void main(String[] a) {} }"})
    fill(shop, {"gradle/wrapper/gradle-wrapper.properties": f"gradle-{gradle}"})
    assert expected in generate_dockerfile(shop).text


async def test_the_ignore_file_of_a_named_context_may_not_lead_outside(shop):
    fill(shop, {"Dockerfile": "FROM scratch", "assets/a": "", "../other": ""})
    (shop / "assets/.dockerignore").symlink_to("../../other")
    with pytest.raises(OutsideProjectError):
        await build(Source("shop", shop, BuildKind.DOCKERFILE, contexts={"assets": str(shop / "assets")}))
