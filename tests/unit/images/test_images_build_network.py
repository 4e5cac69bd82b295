"""What the steps of Sextant's own builds may reach of the machine."""

import asyncio
import json
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.building.buildah_dialect import BuildahDialect
from sextant._shared.images.building.buildkit.build import BuildKitBuild, _options
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.dockerfile_builders import build_dockerfile
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.network import NO_GRANTS, NetworkGrants, loopback_servers
from sextant._shared.images.building.request import BuildKit, Request
from sextant._shared.images.building.runtime import runtime_options
from sextant._shared.images.building.secrets import NO_SECRETS
from sextant._shared.images.building.steps import BuildError
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.registry.server import RegistryConfig, RegistryServer
from sextant._shared.images.remote.access import Access
from sextant._shared.wire.egress import BUILD_STEPS_ADDRESS
from sextant._shared.wire.grpc import GrpcError
from sextant._systems.containers.docker.buildkit.network_options import take_loopback_servers
from sextant._systems.containers.docker.buildkit.policy import _Verifier
from sextant._systems.containers.docker.buildkit.protocol import MESSAGES, encode, read_map, write_map
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._tools.project.builds.building import BuildOptions, seek_approvals
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.trust.approval import Trust
from sextant._tools.project.trust.sandbox import BuildSandbox

HOST = NetworkGrants(has_host=True)


@pytest.fixture
def cache(tmp_path):
    return BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print)


@pytest.fixture
def environment(tmp_path, monkeypatch):
    variables = {"HOME": str(tmp_path), "NPM_CONFIG_GLOBALCONFIG": str(tmp_path / "none")}
    monkeypatch.setattr("os.environ", variables)
    return variables


def buildkit_build(tmp_path, cache, step, grants=NO_GRANTS, *, is_root=True):
    dockerfile = Dockerfile(tmp_path / "Dockerfile", text=f"FROM scratch\n{step}")
    request = Request(dockerfile, tmp_path, tmp_path, NO_SECRETS, (), with_logins=False, network=grants)
    return BuildKitBuild(BuildKit("buildctl", "", has_machines_network=is_root), request, {}, cache)


def test_a_step_has_its_own_network_by_default(tmp_path, cache, environment):
    build = buildkit_build(tmp_path, cache, "RUN true")
    assert build._network_options(build._loopback_servers()) == []
    flags = _options(build._dockerfile, cache.with_options(["--add-host=a:host-gateway"]), "10.192.0.1")
    assert not [flag for flag in flags if "network" in flag]
    assert "--opt=add-hosts=a=10.192.0.1" in flags


@pytest.mark.parametrize(("options", "is_allowed"), [((), True), (("--network=none",), False)])
def test_a_step_cannot_ask_for_the_hosts_network_in_a_build_without_one(tmp_path, cache, options, is_allowed):
    build = buildkit_build(tmp_path, cache.with_options(options), "RUN --network=host true", HOST)
    assert ("--allow=network.host" in build._network_options([])) == is_allowed


@pytest.mark.parametrize("builder", ["buildkit", "buildah", "podman", "docker"])
@pytest.mark.parametrize(
    ("text", "options"),
    [
        ("FROM a\nRUN --network=host x", ()),
        ("FROM a AS first\nONBUILD RUN --network=host x\nFROM first", ()),
        ("FROM a\nRUN x", ("--network=host",)),
    ],
)
async def test_no_builder_gets_the_hosts_network_ungranted(tmp_path, cache, monkeypatch, builder, text, options):
    monkeypatch.setenv("SEXTANT_BUILDER", builder)
    with pytest.raises(InvalidArgumentError, match=r"asks for the host's network.*--network=host"):
        await build_dockerfile(Dockerfile(tmp_path / "Dockerfile", text=text), tmp_path, cache.with_options(options))


@pytest.mark.parametrize(("flag", "is_left_to_buildah"), [("", False), ("--network=host", True)])
def test_without_root_only_the_hosts_network_is_left_to_buildah(tmp_path, cache, environment, flag, is_left_to_buildah):
    environment["HTTP_PROXY"] = "http://127.0.0.1:3128"
    build = buildkit_build(tmp_path, cache, f"RUN {flag} wget http://localhost:5432", HOST, is_root=False)
    assert bool(build.obstacle()) == is_left_to_buildah


def test_only_configured_proxies_and_mirrors_are_forwarded(tmp_path, environment):
    environment |= {
        "https_proxy": "user:secret@127.0.0.1:3128",
        "GOPROXY": "http://127.0.0.2:3000/go,https://proxy.example|http://[::1]:3001",
        "NO_PROXY": "localhost:1,127.0.0.1:2",
        "DATABASE_URL": "http://127.0.0.1:5432",
    }
    (tmp_path / ".npmrc").write_text("registry=http://localhost:4873/\n@a:registry=https://localhost.example/\n")
    (tmp_path / ".m2").mkdir()
    mirror = "<mirror><url>https://127.0.0.1/maven</url></mirror>"
    (tmp_path / ".m2/settings.xml").write_text(f"<settings><mirrors>{mirror}</mirrors></settings>")
    text = "FROM a\nENV HTTP_PROXY=http://127.0.0.1:3\nRUN npm ci && mvn && wget http://127.0.0.1:4"
    dockerfile = Dockerfile(tmp_path / "Dockerfile", {"PIP_INDEX_URL": "http://127.0.0.1:5"}, text=text)
    typed = {"PIP_INDEX_URL": "http://127.0.0.1:3141/simple", "OTHER": "http://127.0.0.1:6"}
    servers = loopback_servers(dockerfile, NetworkGrants(build_args=typed))
    assert sorted((server.port, server.address, server.source) for server in servers) == [
        (443, "127.0.0.1", BUILD_STEPS_ADDRESS),
        (3000, "127.0.0.2", BUILD_STEPS_ADDRESS),
        (3001, "::1", BUILD_STEPS_ADDRESS),
        (3128, "127.0.0.1", ""),
        (3141, "127.0.0.1", BUILD_STEPS_ADDRESS),
        (4873, "127.0.0.1", BUILD_STEPS_ADDRESS),
    ]


@pytest.mark.parametrize(
    ("text", "needs_approval"),
    [
        ("FROM a\nADD http://127.0.0.1:5000/v2/_catalog /", True),
        ('FROM a\nADD ["http://[::1]/a", "/"]', True),
        ("FROM a\nADD http://0:9090/metrics /", True),
        ("ARG HOST=localhost\nFROM a\nARG HOST\nADD http://$HOST/a /", True),
        ("FROM a AS first\nONBUILD ADD http://localhost/a /\nFROM first", True),
        ("FROM a AS first\nADD http://localhost/a /\nFROM a\nCOPY --from=first /a /", True),
        ("FROM a\nADD http://198.51.100.1/a /\nRUN wget http://localhost", False),
    ],
)
async def test_a_projects_download_from_loopback_needs_an_approval(tmp_path, text, needs_approval):
    (tmp_path / "Dockerfile").write_text(text)

    async def seek(trust):
        sandbox = BuildSandbox(Boundary.of(tmp_path), tmp_path / "data", print, trust=trust)
        await seek_approvals(Source("app", tmp_path, BuildKind.DOCKERFILE), BuildOptions(), sandbox)

    await seek(Trust(approves_all=True))
    with pytest.raises(DevError, match="approval of the host's network") if needs_approval else nullcontext():
        await seek(Trust())


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        ("ADD http://a.example/b c /", "ADD relay:http://a.example/b c /"),
        ('ADD ["https://$HOST/b", "/"]', 'ADD ["relay:https://a.example/b", "/"]'),
        ('ADD h"tt"p://a.example/b /', "ADD relay:http://a.example/b /"),
        ("ADD ${UNKNOWN}b /", "ADD ./${UNKNOWN}b /"),
        ("ONBUILD ADD http://a.example/b /\nFROM first", "ADD relay:http://a.example/b /"),
    ],
)
def test_buildah_is_left_no_url_of_its_own(tmp_path, step, expected):
    dockerfile = Dockerfile(tmp_path / "Dockerfile", text=f"FROM scratch AS first\nENV HOST=a.example\n{step}")
    ignore = DockerIgnore(tmp_path)
    dialect = BuildahDialect(dockerfile.with_triggers({}), tmp_path, ignore, tmp_path, {}, relayed="relay:{}".format)
    assert dialect.dockerfile.for_buildah({}).splitlines()[-1] == expected


async def test_a_front_end_cannot_disguise_a_download():
    request = MESSAGES["PolicyRequest"]()
    request.resolved.source.identifier = "http://a.example/b"
    write_map(request.resolved.source.attributes, {"http.header.User-Agent": "curl"})
    with pytest.raises(GrpcError, match="cannot set the User-Agent"):
        await _Verifier(Mock(), "").check(encode(request), Mock())


def solve_request(options):
    request = MESSAGES["SolveRequest"]()
    write_map(request.options, options)
    return request


def test_the_engine_takes_the_servers_out_of_the_request(tmp_path, cache, environment):
    environment["HTTP_PROXY"] = "http://localhost:3128"
    build = buildkit_build(tmp_path, cache, "RUN true")
    (flag,) = build._network_options(build._loopback_servers())
    _, name, value = flag.split("=", 2)
    request = solve_request({name: value, "target": "a"})
    assert take_loopback_servers(request) == [("127.0.0.1", 3128, ("127.0.0.1", "::1"), "")]
    assert read_map(request.options) == {"target": "a"}


@pytest.mark.parametrize("server", [["127.0.0.1", 80, ["192.0.2.1"], ""], ["127.0.0.1", 0, ["::1"], ""], ["a"]])
def test_the_engine_forwards_only_loopback(server):
    with pytest.raises(InvalidParameterError, match="not a list of servers on loopback"):
        take_loopback_servers(solve_request({"sextant-loopback": json.dumps([server])}))


def test_buildah_does_not_run_a_step_that_it_cannot_isolate(tmp_path, monkeypatch):
    monkeypatch.setenv("BUILDAH_ISOLATION", "chroot")
    with pytest.raises(BuildError, match="BUILDAH_ISOLATION is chroot: unset it, or give the build"):
        runtime_options(tmp_path, None, tmp_path / "network.json")


@pytest.mark.slow
async def test_the_registry_serves_no_image_to_a_step_that_has_it_as_a_mirror(tmp_path):
    async def status(source, request):
        host, port = server.address.split(":")
        reader, writer = await asyncio.open_connection(host, int(port), local_addr=(source, 0))
        writer.write(f"{request} HTTP/1.1\r\nHost: {server.address}\r\nContent-Length: 0\r\n\r\n".encode())
        line = await reader.readline()
        writer.close()
        return int(line.split()[1])

    server = RegistryServer(RegistryConfig(str(tmp_path), port=0))
    async with running({"registry": server}):
        for request, usual in {"GET /v2/_catalog": 200, "POST /v2/app/blobs/uploads/": 202}.items():
            assert await status("127.0.0.1", request) == usual
            assert await status(BUILD_STEPS_ADDRESS, request) == 403
