"""Builds whose result with plain buildah is not BuildKit's: secrets, hidden files, mount targets, volumes, owners."""

import gzip
import json
import subprocess
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.images.building import dockerfile_builders as builders
from sextant._shared.images.building.buildah_dialect import BuildahDialect
from sextant._shared.images.building.builder import build_image
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.context_copy import copy_visible
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.recipe import FromHost, Recipe
from sextant._shared.images.building.secrets import BuildSecrets
from sextant._shared.images.building.steps import BuildError
from sextant._shared.images.building.tool_settings import tool_settings
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.manifest import digest_of
from sextant._shared.images.remote.access import Access
from tests.support.peers import needs_peer


@pytest.fixture
def context(tmp_path):
    (tmp_path / "app/sub/empty").mkdir(parents=True)
    for name in ("input", ".env", "sub/.env", "sub/file"):
        (tmp_path / "app" / name).write_text("text")
    (tmp_path / "app/.dockerignore").write_text("**/.env")
    return tmp_path / "app"


@pytest.fixture
async def site(tmp_path, context, monkeypatch):
    """Builds on the image ``base``. ``said`` has what the steps have printed after ``=``."""
    monkeypatch.setenv("SEXTANT_BUILDER", "buildah")
    lines = []
    cache = BuildCache(tmp_path / ("long" * 20), tmp_path / "runtime", Access(), lines.append)

    async def build(text, name="built", **options):
        image = await builders.build_dockerfile(
            Dockerfile(context / "Dockerfile", text=text), context, cache, **options
        )
        return cache.remember_image(f"pulled docker.io/library/{name}:latest", image)

    async with cache.locked(is_shared=True):
        base = await build_image(Recipe(host=FromHost(("busybox",))), cache.root, cache.content, cache.access)
        cache.remember_image("pulled docker.io/library/base:latest", base)
        yield SimpleNamespace(
            build=build, cache=cache, context=context, said=lambda: [one[2:] for one in lines if one.startswith("= ")]
        )


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_secrets_reach_their_steps_and_no_blob(site):
    text = """FROM base
RUN --mount=type=secret,id=token,required --mount=type=secret,target=token,uid=7 --mount=type=secret,id=absent \\
    echo = $(cat /run/secrets/token) $(stat -c %u:%a /token)
USER 7
RUN --mount=type=secret,id=token,env=TOKEN <<EOF
echo = $TOKEN ${#TOKEN}
EOF
RUN echo = left $TOKEN $(find /run /token -iname '*token*')
"""
    await site.build(text, secrets=BuildSecrets({"token": b"hush'$x\n"}))
    assert site.said() == ["hush'$x 7:400", "hush'$x 8", "left"]
    for blob in map(site.cache.content.read, site.cache.content.digests()):
        assert b"hush'" not in (gzip.decompress(blob) if blob.startswith(b"\x1f\x8b") else blob)


@pytest.mark.long
@needs_peer("buildah", "busybox", "ssh-add", "ssh-keygen")
async def test_a_step_can_use_an_ssh_key(site, tmp_path):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
    cache = site.cache
    client = await build_image(Recipe(host=FromHost(("busybox", "ssh-add"))), cache.root, cache.content, cache.access)
    cache.remember_image("pulled docker.io/library/client:latest", client)
    text = "FROM client\nRUN --mount=type=ssh,required echo = $(ssh-add -L)"
    await site.build(text, secrets=BuildSecrets(ssh={"default": str(tmp_path / "key")}))
    assert site.said()[0].split()[1] == (tmp_path / "key.pub").read_text().split()[1]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_mounts_hide_ignored_files_and_leave_their_targets_as_they_were(site, tmp_path):
    await site.build("FROM base\nCOPY input /inherited/", "parent")
    text = """FROM parent
COPY input /copied/
RUN mkdir /made && touch /made/input
RUN --mount=source=sub,target=/inherited --mount=type=cache,target=/made --mount=type=tmpfs,target=/new \\
    --mount=source=sub/file,target=/copied/input --mount=type=tmpfs,target=/made/below \\
    touch /made/cached && echo = $(ls -A /inherited) $(ls /made)
RUN echo = $(find /inherited/* /copied/* /made/* /new)
"""
    first = await site.build(text, roots=[tmp_path])
    assert site.said() == ["empty file below cached", "/inherited/input /copied/input /made/input"]
    assert (await site.build(text, roots=[tmp_path])).top == first.top


@pytest.mark.long
@needs_peer("buildah", "busybox")
@pytest.mark.parametrize("ending", ["", "; true"], ids=["fails", "succeeds"])
async def test_a_mount_keeps_what_a_step_has_made_without_naming_it(site, ending):
    text = f"""FROM base AS first
WORKDIR /shop
RUN mkdir -p made real/below && ln -s real link && echo = 1 >made/a && echo = 2 >real/below/a
FROM first
RUN --mount=type=tmpfs,target=made --mount=type=tmpfs,target=new printf unended
RUN --mount=type=cache,target=link/below true
RUN cat made/a real/below/a && echo = $(ls){ending}
"""
    await site.build(text)
    assert site.said() == ["1", "2", "link made real"]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_yarns_login_reaches_a_step_and_no_blob(site, monkeypatch):
    monkeypatch.delenv("NPM_CONFIG_REGISTRY", raising=False)
    monkeypatch.setenv("npm_config_registry", "https://me:word@n.example")
    await site.build("FROM base\nWORKDIR /yarn\nUSER 7\nRUN echo = $(cat ../.yarn*)", with_logins=True)
    assert "bWU6d29yZA==" in site.said()[0]
    for blob in map(site.cache.content.read, site.cache.content.digests()):
        assert b"bWU6d29yZA==" not in (gzip.decompress(blob) if blob.startswith(b"\x1f\x8b") else blob)


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_writes_below_a_volume_are_kept(site):
    await site.build("FROM base\nVOLUME /a", "parent")
    text = 'FROM parent\nENV B=/b\nVOLUME ["$B"]\nRUN mkdir -p /a/1 /b/2\nRUN echo = /a/* /b/*\nVOLUME /c'
    assert list((await site.build(text)).config().process["Volumes"]) == ["/a", "/b", "/c"]
    assert site.said() == ["/a/1 /b/2"]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_an_owner_that_does_not_exist_yet_is_root(site):
    await site.build("""FROM base AS unused
FROM base AS first
COPY --chown=app:app input /1
FROM first
RUN echo app:x:7:8::/:/bin/sh >> /etc/passwd
COPY --chown=app:app input /2
RUN echo = $(stat -c %u:%g /1 /2)
""")
    assert site.said() == ["0:0 7:8"]


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_the_triggers_of_a_base_image_run_and_are_reported(site, context, tmp_path):
    await site.build("FROM base\nONBUILD COPY input /input\nONBUILD RUN echo = once", "parent")
    text = "FROM parent\nRUN echo = $(cat /input)"
    await site.build(text, roots=[tmp_path])
    assert site.said() == ["once", "text"]
    assert await builders.has_triggers(Dockerfile(context, text=text), site.cache)
    assert not await builders.has_triggers(Dockerfile(context, text="FROM built"), site.cache)


def dialect(context, text, version=(1, 28)):
    dockerfile = Dockerfile(context / "Dockerfile", text=text)
    return BuildahDialect(dockerfile, context, DockerIgnore.load(context), context.parent, {}, version)


def test_a_mount_gets_a_copy_of_what_it_names_and_may_see(context):
    copy = dialect(context, "FROM a\nRUN --mount=source=sub,target=/a true").context
    assert sorted(str(path.relative_to(copy)) for path in copy.rglob("*")) == ["sub", "sub/empty", "sub/file"]
    with pytest.raises(InvalidArgumentError, match=r"\.env is excluded by \.dockerignore"):
        dialect(context, "FROM a\nRUN --mount=source=.env,target=/a true")


@pytest.mark.parametrize("source", ["link", "link/file"])
def test_a_copy_follows_no_link_that_has_replaced_a_folder(context, tmp_path, source):
    (context / "link").symlink_to(context / "sub")
    with pytest.raises(BuildError):
        copy_visible(context / source, tmp_path / "copy", DockerIgnore(context))


def test_a_copy_inside_the_context_leaves_itself_out(context):
    copy_visible(context, copy := context / "work-1/context", DockerIgnore.load(context))
    assert sorted(path.name for path in copy.iterdir()) == [".dockerignore", "input", "sub"]


def test_a_writable_file_that_may_be_mounted_empty_is_checked(context):
    adapted = dialect(context, "FROM a\nRUN --mount=source=input,target=/a,rw true", (1, 33)).dockerfile
    assert "would mount the file input" in adapted.stages[0].instructions[0].arguments


@pytest.mark.parametrize("name", ["../up", "a,src=/b"])
def test_a_secrets_id_cannot_name_a_file(tmp_path, name):
    with pytest.raises(InvalidArgumentError, match="cannot be the id"):
        BuildSecrets({name: b""}).options(tmp_path)


async def test_an_old_buildah_yields_to_docker_and_gets_no_cache_mounts(context, monkeypatch):
    monkeypatch.delenv("SEXTANT_BUILDER", raising=False)
    monkeypatch.setattr(builders, "find_program", str)
    monkeypatch.setattr(builders, "_version_of", lambda _: (1, 23))
    for code, expected in enumerate(["docker", "buildah"]):
        monkeypatch.setattr(builders, "run_program", AsyncMock(return_value=SimpleNamespace(code=code)))
        assert await builders.find_builder() == expected
    adapted = dialect(context, "FROM golang\nRUN --mount=type=cache,target=/a go build", (1, 23)).dockerfile
    assert str(adapted.stages[0].instructions[0]) == "RUN go build"


async def test_podman_gets_dockers_format_full_names_and_secrets(context, tmp_path, monkeypatch):
    monkeypatch.setenv("SEXTANT_BUILDER", "podman")
    monkeypatch.setattr(builders, "find_program", str)
    monkeypatch.setattr(builders, "ulimit_options", AsyncMock(return_value=[]))
    monkeypatch.setattr(builders, "run_program", AsyncMock(return_value=SimpleNamespace(code=125)))
    monkeypatch.setattr(builders, "run_step", steps := AsyncMock())
    monkeypatch.setattr(builders, "load_image", lambda *_: None)
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print)
    cache.root.mkdir(parents=True)
    secrets = BuildSecrets(ssh={"default": "/key"})
    await builders.build_dockerfile(Dockerfile(context, text="FROM golang:1"), context, cache, secrets=secrets)
    pull, build, _ = (call.args[1] for call in steps.mock_calls)
    assert pull == ["podman", "pull", "docker.io/library/golang:1"]
    assert {"--format=docker", "--ssh=default=/key"} <= set(build)


@pytest.mark.parametrize(
    ("hook", "command", "expected"),
    [("tsc", "npm ci", None), ("tsc", "npm ci --ignore-scripts", ["/a.ts"]), ("husky || true", "yarn", ["/a.ts"])],
)
def test_sources_that_an_install_script_may_compile_need_a_rebuild(context, hook, command, expected):
    (context / "package.json").write_text(f'{{"scripts": {{"postinstall": "{hook}"}}}}')
    assert Dockerfile(context, text=f"FROM a\nCOPY . /\nRUN {command}").destinations("a.ts", "/", context) == expected


def test_yarn_and_gradle_get_the_mirror_and_the_proxy(tmp_path):
    (tmp_path / ".m2").mkdir()
    mirror = "<mirror><mirrorOf>*</mirrorOf><url>https://m.example</url></mirror>"
    (tmp_path / ".m2/settings.xml").write_text(f"<settings><mirrors>{mirror}</mirrors></settings>")
    machine = {"HOME": str(tmp_path), "npm_config_registry": "https://n.example", "HTTPS_PROXY": "http://p.example:1"}
    settings = tool_settings("yarn gradle $GRADLE_INIT_SCRIPT", machine, with_logins=False)
    assert b"registry=https://n.example" in settings.files["user-npmrc"]
    assert b"m.example" in settings.files["mirror.gradle"]
    assert settings.variables["YARN_HTTPS_PROXY"] == "http://p.example:1"
    for other in ({"NO_PROXY": ".example"}, {"HTTPS_PROXY": "http://me:word@p.example"}):
        variables = tool_settings("yarn; cat ~/.npmrc", machine | other, with_logins=True).variables
        assert variables.keys().isdisjoint({"YARN_HTTPS_PROXY", "NPM_CONFIG_USERCONFIG"})


def test_later_yarns_get_scopes_logins_and_a_proxy_with_its_exceptions(tmp_path):
    (tmp_path / ".npmrc").write_text("@own:registry=https://n.example/npm/\n//n.example/:_authToken=hush")
    machine = {"HOME": str(tmp_path), "HTTPS_PROXY": "http://me:word@p.example", "NO_PROXY": "n.example"}
    machine["npm_config_globalconfig"] = str(tmp_path / "absent")
    settings = tool_settings("WORKDIR /app\nRUN yarn", machine, with_logins=True)
    assert json.loads(settings.files[".yarnrc.yml"]) == {
        "npmScopes": {"own": {"npmRegistryServer": "https://n.example/npm"}},
        "npmRegistries": {"https://n.example/npm": {"npmAlwaysAuth": True, "npmAuthToken": "hush"}},
        "httpsProxy": "http://me:word@p.example",
        "networkSettings": {host: {"httpsProxy": ""} for host in ("localhost", "127.*", "n.example", "*.n.example")},
    }
    assert b"hush" not in tool_settings("WORKDIR /app\nRUN yarn", machine, with_logins=False).files[".yarnrc.yml"]
    assert ".yarnrc.yml" not in tool_settings("COPY . .\nRUN yarn", machine, with_logins=True).files


@pytest.mark.parametrize(
    ("mirrored", "expected"), [(["central"], "null"), (["*"], "m0"), (["*", "gradle-plugins"], "m1")]
)
def test_gradle_gets_the_mirror_of_its_plugin_portal(tmp_path, mirrored, expected):
    (tmp_path / ".m2").mkdir()
    mirrors = (f"<mirror><mirrorOf>{one}</mirrorOf><url>m{index}</url></mirror>" for index, one in enumerate(mirrored))
    (tmp_path / ".m2/settings.xml").write_text(f"<settings><mirrors>{''.join(mirrors)}</mirrors></settings>")
    settings = tool_settings("gradle $GRADLE_INIT_SCRIPT", {"HOME": str(tmp_path)}, with_logins=False)
    central, portal, *_ = settings.files["mirror.gradle"].decode().splitlines()
    assert "m0" in central
    assert expected in portal


@pytest.mark.parametrize(("options", "cause"), [("id=a,require=true", "unexpected key 'require'"), ("env=A", "an id")])
def test_a_secret_mount_that_buildkit_refuses_is_not_left_out(context, options, cause):
    with pytest.raises(InvalidArgumentError, match=cause):
        dialect(context, f"FROM a\nRUN --mount=type=Secret,{options} true")


@pytest.mark.parametrize(("triggers", "more"), [(b"null", []), (b'[ "COPY . /"]', [".dockerignore", "input"])])
async def test_docker_gets_a_copy_of_an_untrusted_context(context, tmp_path, monkeypatch, triggers, more):
    async def run_step(_title, command, *_):
        if command[1] == "build":
            seen.extend(str(path.relative_to(command[-1])) for path in (tmp_path / command[-1]).rglob("*"))

    seen, inspected = [], SimpleNamespace(code=0, out=b'"OnBuild": ' + triggers)
    monkeypatch.setenv("SEXTANT_BUILDER", "docker")
    monkeypatch.setattr(builders, "find_program", str)
    monkeypatch.setattr(builders, "run_program", AsyncMock(return_value=inspected))
    monkeypatch.setattr(builders, "run_step", run_step)
    monkeypatch.setattr(builders, "load_image", lambda *_: None)
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print)
    cache.root.mkdir(parents=True)
    dockerfile = Dockerfile(context, text="FROM a\nCOPY sub /")
    await builders.build_dockerfile(dockerfile, context, cache, roots=[context])
    assert sorted(seen) == [*more, "sub", "sub/empty", "sub/file"]
    assert await builders.has_triggers(dockerfile, cache) == bool(more)


@pytest.mark.parametrize("is_renewed", [False, True])
async def test_a_base_that_was_just_pulled_replaces_dockers_own(context, tmp_path, monkeypatch, is_renewed):
    monkeypatch.setattr(builders, "run_program", AsyncMock(return_value=SimpleNamespace(code=0)))
    monkeypatch.setattr(builders, "run_step", steps := AsyncMock())
    monkeypatch.setattr(builders, "load_image", lambda *_: None)
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print)
    cache.renews_bases = is_renewed
    cache.node_image = lambda _: SimpleNamespace(save=lambda archive, _name: archive.touch())
    dockerfile = Dockerfile(context, text="FROM a")
    await builders._build_with_engine("docker", dockerfile, context, cache, tmp_path, BuildSecrets(), needs_copy=False)
    assert ("docker load" in [call.args[0] for call in steps.mock_calls]) == is_renewed


def test_several_writers_may_store_one_blob_at_once(tmp_path):
    content, digest = ContentStore(tmp_path), digest_of(b"layer")
    with content.ingest(digest) as pull, content.private_ingest(digest) as one, content.private_ingest(digest) as other:
        content.put(b"layer")
        for writer in (pull, one, other):
            writer.write(b"layer")
            writer.commit(digest, 5)
    assert content.read(digest) == b"layer"
    assert not list(content.ingests.iterdir())


@pytest.mark.long
@needs_peer("buildah", "busybox")
async def test_a_changed_build_argument_reaches_the_steps_that_run_nothing(site):
    text = """FROM base
ARG V={}
ARG ID=7$V
ENV A="it's $V" B='$V' C=\\$V D=${{V:+v$V}}
LABEL version=$V
EXPOSE 80$V
WORKDIR /w$V
COPY ["input", "/in$V"]
COPY --chown=$ID input /owned
USER $ID
"""
    for default, arguments, value in ((1, {}, 1), (2, {}, 2), (2, {"V": "3"}, 3)):
        dockerfile = Dockerfile(site.context / "Dockerfile", text=text.format(default), build_args=arguments)
        image = await builders.build_dockerfile(dockerfile, site.context, site.cache)
        process = image.config().process
        assert {f"A=it's {value}", "B=$V", "C=$V", f"D=v{value}"} <= set(process["Env"])
        assert (process["Labels"]["version"], list(process["ExposedPorts"])) == (str(value), [f"80{value}/tcp"])
        assert (process["WorkingDir"], process["User"]) == (f"/w{value}", f"7{value}")
        site.cache.remember_image("pulled docker.io/library/built:latest", image)
        await site.build("FROM built\nRUN echo = $(ls -d /in?) $(stat -c %u /owned)")
        assert site.said()[-1] == f"/in{value} 7{value}"
