"""``sextant compose``, ``dev`` and ``image build`` build with the engine's BuildKit, with and without root."""

import contextlib
import json
import os
import re
import secrets
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

import pytest

from tests.support.clusters import Result, needs_node, until
from tests.support.docker.buildkit import buildkit_engine, processes_with, project, succeeds
from tests.support.docker.dockerfiles.comparison import facts_from
from tests.support.docker.engines import MIRROR, Engine, serving
from tests.support.docker.images import IMAGE
from tests.support.peers import needs_peer
from tests.support.rootless import why_not_rootless

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(400), pytest.mark.xdist_group("buildkit")]
CAP_NET_RAW = 13
WAIT = ["sh", "-c", "trap exit TERM; sleep 9999 & wait"]
BUILDKIT_STEP = re.compile(r"#\d+ \[.*\d/\d\] ")


@pytest.fixture(scope="module", params=["root", "rootless"])
def engine(request):
    if request.param == "rootless" and (reason := why_not_rootless()):
        pytest.skip(reason)
    # Below such a data directory, the path of an SSH mount's socket would be too long.
    with tempfile.TemporaryDirectory(prefix="a-long-name-") as parent, mock.patch("tempfile.tempdir", parent):
        Path(parent).chmod(0o755)
        with buildkit_engine(is_rootless=request.param == "rootless") as started:
            yield started


def attempt(engine: Engine, folder: Path, line: str, **variables: str) -> Result:
    command = ["env", f"--chdir={folder}", sys.executable, "-m", "sextant", *line.split()]
    return engine.cluster.run(command, env={"SEXTANT_DATA_DIR": str(engine.cluster.data_dir), **variables}, timeout=300)


def sextant(engine: Engine, folder: Path, line: str, **variables: str) -> str:
    result = attempt(engine, folder, line, **variables)
    assert result.code == 0, result.out + result.err
    return result.out + result.err


def compose_project(engine: Engine, dockerfile: str, build: dict | None = None, **document: object) -> Path:
    service = {"build": {"context": ".", **(build or {})}, "command": WAIT}
    compose_file = json.dumps({"services": {"app": service}, **document})
    return project(engine, dockerfile, **{"compose.yaml": compose_file, "version": "1"})


def built_files(engine: Engine, folder: Path, flags: str = "", **variables: str) -> tuple[dict, str]:
    """Run ``image build``, and return the image's files and the progress."""
    progress = sextant(engine, folder, f"image build -t made -o {folder}.tar {flags}", **variables)
    subprocess.run(["tar", "-xf", f"{folder}.tar", f"--one-top-level={folder}.layout"], check=True)

    def blob(descriptor: dict) -> bytes:
        return Path(f"{folder}.layout/blobs", *descriptor["digest"].split(":")).read_bytes()

    manifest = json.loads(blob(json.loads(Path(f"{folder}.layout/index.json").read_bytes())["manifests"][0]))
    config = json.loads(blob(manifest["config"]))
    return facts_from(config, list(map(blob, manifest["layers"]))) | {"history": config["history"]}, progress


@pytest.mark.ci
def test_compose_builds_with_caches_secrets_ssh_and_named_contexts(engine):
    dockerfile = f"""# syntax=docker/dockerfile:1
        FROM {IMAGE} AS busybox
        COPY version /
        RUN --mount=type=cache,target=/c,sharing=locked cat /version >>/c/seen && cp -r /c /cached
        RUN --mount=type=secret,id=token --mount=type=ssh,required test -S $SSH_AUTH_SOCK && wc -c /run/secrets/* >/size
        COPY --from=assets . /assets
        COPY --from=tools /etc/group /copied
    """.replace("\n        ", "\n")
    contexts = {"assets": "./sub", "tools": f"docker-image://{IMAGE}"}
    build = {"secrets": ["token"], "ssh": ["default=key"], "additional_contexts": contexts, "labels": {"a": "b,c=d"}}
    folder = compose_project(engine, dockerfile, build, secrets={"token": {"environment": "TOKEN"}})
    script = "mkdir sub; echo logo >sub/logo; touch sub/hidden; echo hidden >sub/.dockerignore"
    script += "; openssl genrsa -out key 2048"
    assert engine.cluster.run(["env", f"--chdir={folder}", "sh", "-ec", script]).code == 0
    progress = sextant(engine, folder, "compose --yes up -d", TOKEN="hush")
    assert BUILDKIT_STEP.search(progress)
    assert "ignoring" not in progress
    assert "sextant-" not in progress
    (folder / "version").write_text("2")
    sextant(engine, folder, "compose --yes up -d --build", TOKEN="hush")
    shown = sextant(engine, folder, "compose exec -T app grep -r . /cached /size /assets", TOKEN="hush")
    expected = ["/assets/.dockerignore:hidden", "/assets/logo:logo", "/cached/seen:12", "/size:4 /run/secrets/token"]
    assert sorted(shown.splitlines()) == expected
    assert engine.ok("GET", f"/images/{folder.name}-app/json")["Config"]["Labels"] == {"a": "b,c=d"}
    sextant(engine, folder, "compose down", TOKEN="hush")


@needs_peer("buildah")
@pytest.mark.parametrize(("first", "second"), [("buildah", ""), ("", "buildah")])
def test_a_change_of_builder_alone_recreates_no_container(engine, first, second):
    folder = compose_project(engine, f"FROM {IMAGE}\nCOPY version /\nRUN cat /version /proc/uptime >/made # {first}")

    def up(builder: str) -> tuple[str, str]:
        progress = sextant(engine, folder, "compose --yes up -d --build", SEXTANT_BUILDER=builder)
        return sextant(engine, folder, "compose ps -q"), progress

    container, _ = up(first)
    assert up(second)[0] == container
    (folder / "version").write_text("2")
    recreated, progress = up(second)
    assert recreated != container
    assert bool(BUILDKIT_STEP.search(progress)) == (second != "buildah")
    assert sextant(engine, folder, "compose exec -T app cat /made").startswith("2")
    assert up(second)[0] == up(first)[0] == recreated
    sextant(engine, folder, "compose down")


def test_a_step_gets_the_machines_settings_and_the_image_does_not(engine):
    dockerfile = f"FROM {IMAGE}\nARG https_proxy\nENV PIP_CERT=own https_proxy=$https_proxy\nUSER 7\n"
    dockerfile += "RUN (echo npm $PIP_CERT $PIP_INDEX_URL $https_proxy; cat $NPM_CONFIG_GLOBALCONFIG; "
    dockerfile += "head -1 $SSL_CERT_FILE) >/tmp/seen"
    machine = {
        "https_proxy": "http://me:hush@proxy.example:3128",
        "npm_config_registry": "https://npm.example",
        "SSL_CERT_DIR": "/etc/ssl/certs",
    }
    names = sextant(engine, engine.cluster.root, "image ls")
    flags = "--build-arg PIP_INDEX_URL=https://pip.example"
    files, progress = built_files(engine, project(engine, dockerfile), flags, **machine)
    seen = b"npm own https://pip.example http://me:hush@proxy.example:3128\nregistry=https://npm.example\n"
    assert files.pop("/tmp/seen") == f"file 644 7:0 {seen + b'-----BEGIN CERTIFICATE-----' + bytes([10])!r}"
    assert BUILDKIT_STEP.search(progress)
    assert not re.search("hush|ca-bundle|build-settings", str(files) + progress)
    assert sextant(engine, engine.cluster.root, "image ls") == names


@needs_peer("buildah")
@pytest.mark.parametrize("builder", ["buildkit", "buildah"])
def test_projects_share_no_cache_mount(engine, builder):
    step = "RUN --mount=type=cache,target=/c --mount=type=cache,id=named,target=/d"
    dockerfile = f"FROM {IMAGE}\nCOPY version /\n{step} echo found-$(cat /c/* /d/*); cp version /c; cp version /d"
    first, second = (compose_project(engine, dockerfile, {"args": {"BUILDKIT_CACHE_MOUNT_NS": "a"}}) for _ in range(2))

    def found(folder, version):
        (folder / "version").write_text(version)
        return re.search(
            r"found-(\w*)$", sextant(engine, folder, "compose build", SEXTANT_BUILDER=builder), re.MULTILINE
        )[1]

    assert [found(first, "a"), found(second, "b"), found(first, "c")] == ["", "", "aa"]


def reached(
    engine: Engine, builder: str, line: str, urls: dict[str, str], flag: str = "", **variables: str
) -> set[str]:
    """Build with the command ``line``, and return the names of the ``urls`` that a step has read."""
    script = "; ".join(
        f"timeout 3 wget -Y off -qO- {url} >/dev/null && echo reached-$((1))-{name}" for name, url in urls.items()
    )
    hosts = {"extra_hosts": ["machine=host-gateway"]}
    folder = compose_project(
        engine, f"FROM {IMAGE}\nRUN {flag} {script}; echo probed-$((1)) {secrets.token_hex(4)}", hosts
    )
    progress = sextant(engine, folder, line, SEXTANT_BUILDER=builder, **variables)
    assert "probed-1" in progress
    return set(re.findall(r"reached-1-(\w+)", progress))


@pytest.fixture
def servers(engine):
    """Run a database and a mirror on the machine's loopback, and return their URLs and that of a public server."""
    with contextlib.ExitStack() as stack:
        for port in (15432, 14873):
            server = [sys.executable, "-u", "-m", "http.server", "--bind=127.0.0.1", "--directory=/usr/bin", str(port)]
            log = engine.cluster.root / f"{port}.log"
            stack.enter_context(serving([*engine.cluster.prefix, *server], log, "Serving"))
        yield {
            "database": "http://127.0.0.1:15432/true",
            "mirror": "http://localhost:14873/true",
            "router": "http://10.0.2.2:15432/true",
            "outside": f"http://{MIRROR}/v2/",
            "gateway": f"http://machine:{MIRROR.partition(':')[2]}/v2/",
        }


@pytest.mark.ci
@needs_peer("buildah")
@pytest.mark.parametrize("builder", ["buildkit", "buildah"])
def test_a_step_reaches_only_the_configured_servers_of_loopback(engine, servers, builder):
    mirror = {"PIP_INDEX_URL": "http://localhost:14873/simple"}
    outside = {"outside"} if builder == "buildkit" else set()  # an address of the machine
    in_compose = reached(engine, builder, "compose --strict build", servers, **mirror)
    assert in_compose - {"outside"} == {"mirror", "gateway"}  # host-gateway can be that address
    assert reached(engine, builder, "image build -t made --load", servers) == outside
    typed = "image build -t made --load --build-arg=http_proxy=127.0.0.1:14873"
    assert reached(engine, builder, typed, servers) == {"mirror", *outside}
    typed = f"image build -t made --load --build-arg=PIP_INDEX_URL=http://{MIRROR}/simple"
    assert reached(engine, builder, typed, servers) == {"outside"}


@needs_peer("buildah")
@pytest.mark.parametrize("builder", ["buildkit", "buildah"])
def test_a_step_reaches_nothing_of_the_cluster(engine, builder):
    urls = {"collector": "10.88.0.1:10250", "service": "10.96.0.1:443"}
    script = "; ".join(f"timeout 3 nc {url.replace(':', ' ')} -e true && exit 1" for url in urls.values())
    folder = project(engine, f"FROM {IMAGE}\nRUN {script}; grep CapEff /proc/self/status >/caps")
    files, _ = built_files(engine, folder, SEXTANT_BUILDER=builder)
    capabilities = int(re.search("[0-9a-f]{16}", files["/caps"])[0], 16)
    assert builder == "buildkit" or not capabilities >> CAP_NET_RAW & 1


@needs_peer("buildah")
@pytest.mark.parametrize("builder", ["", "buildah"])
def test_the_hosts_network_needs_an_approval(engine, servers, builder):
    for dockerfile, build in [("RUN --network=host true", {}), ("RUN true", {"network": "host"})]:
        folder = compose_project(engine, f"FROM {IMAGE}\n{dockerfile}", build)
        for line in ("compose build", "dev --once"):
            result = attempt(engine, folder, line, SEXTANT_BUILDER=builder)
            assert result.code
            assert "approval of the host's network" in result.out + result.err
    assert "database" in reached(engine, builder, "compose --yes build", servers, "--network=host")
    assert "database" in reached(engine, builder, "image build -t made --load --network=host", servers)
    fetch = f"wget -qO- {servers['database']} >/dev/null"
    folder = compose_project(engine, f"FROM {IMAGE}\nRUN --network=host {fetch}\nRUN ! {fetch}")
    sextant(engine, folder, "compose --yes build", SEXTANT_BUILDER=builder)


@needs_peer("buildah")
@pytest.mark.parametrize("builder", ["buildkit", "buildah"])
def test_a_base_images_trigger_does_not_get_the_hosts_network(engine, builder):
    base = project(engine, f"FROM {IMAGE}\nONBUILD RUN --network=host true")
    sextant(engine, base, "image build -t with-trigger --load", SEXTANT_BUILDER=builder)
    result = attempt(
        engine, project(engine, "FROM with-trigger"), "image build -t made --load", SEXTANT_BUILDER=builder
    )
    assert result.code
    assert "asks for the host's network, which the build is not granted" in result.err


@needs_peer("buildah")
def test_dockers_classic_builder_does_not_reach_loopback(engine, servers):
    script = f"ip route | grep default && ! wget -qO- http://127.0.0.1:{MIRROR.partition(':')[2]}/v2/"
    script += f" && ! wget -qO- {servers['database']}"
    succeeds(engine, "build .", project(engine, f"FROM {IMAGE}\nRUN {script}"), DOCKER_BUILDKIT="0")
    on_host = project(engine, f"FROM {IMAGE}\nRUN ip link show sextant0")
    succeeds(engine, "build --network=host .", on_host, DOCKER_BUILDKIT="0")


@needs_peer("buildah")
def test_buildah_fails_if_a_step_cannot_get_its_own_network(engine):
    programs = project(engine, "", slirp4netns="#!/bin/sh\necho 'open(/dev/net/tun): denied' >&2; exit 1")
    (programs / "slirp4netns").chmod(0o755)
    folder = project(engine, f"FROM {IMAGE}\nRUN echo ran-$((1))")
    variables = [f"PATH={programs}:{os.environ['PATH']}", "SEXTANT_BUILDER=buildah"]
    build = ["image", "build", "-t", "made", "--load", f"--data-dir={engine.cluster.data_dir}", str(folder)]
    result = engine.cluster.run(["env", *variables, sys.executable, "-m", "sextant", *build])
    assert result.code
    assert "cannot give RUN a network of its own, as slirp4netns has failed: open(/dev/net/tun)" in result.err
    assert "ran-1" not in result.err


def test_a_base_image_that_the_node_lacks_is_pulled_once_and_is_not_left_there(engine):
    names = sextant(engine, engine.cluster.root, "image ls")
    dockerfile = "FROM alpine:3.10\nRUN echo built >/made"
    (files, progress), (_, again) = (built_files(engine, project(engine, dockerfile)) for _ in range(2))
    assert files["/made"].endswith("b'built\\n'")
    assert "pulling docker.io/library/alpine:3.10" in progress
    assert "pulling" not in again
    assert sextant(engine, engine.cluster.root, "image ls") == names


def test_files_of_the_same_size_and_time_stay_with_their_projects(engine):
    folders = {text: project(engine, "FROM scratch\nCOPY version /", version=text) for text in "12"}
    for text, folder in folders.items():
        os.utime(folder / "version", (1, 1))
        assert built_files(engine, folder)[0]["/version"].endswith(f"b'{text}'")


def test_image_build_takes_secrets_and_named_contexts(engine):
    dockerfile = f"FROM {IMAGE}\nCOPY --from=other version /\nRUN --mount=type=secret,id=a --mount=type=secret,id=B "
    other = project(engine, "", version="other")
    flags = f"--build-context other={other} --secret id=a,src={other}/version --secret id=B"
    files, _ = built_files(engine, project(engine, dockerfile + "cat /run/secrets/* >/read"), flags, B="given ")
    assert (files["/version"], files["/read"]) == ("file 644 0:0 b'other'", "file 644 0:0 b'given other'")


@pytest.mark.parametrize("remover", ["rmi {}", "system prune -af"])
def test_dockers_client_lists_and_removes_a_built_image_by_composes_name(engine, remover):
    folder = compose_project(engine, f"FROM {IMAGE}\nRUN echo {remover} >/made")
    sextant(engine, folder, "compose --yes up -d")
    name = f"{folder.name}-app"
    assert name in engine.cli("ps --format {{.Image}}").lines
    image = engine.ok("GET", f"/images/{name}/json")
    assert image["RepoTags"] == [f"{name}:latest"]
    sextant(engine, folder, "compose down")
    assert engine.cli(remover.format(name)).code == 0
    assert engine.request("GET", f"/images/{image['Id']}/json").status == 404
    engine.pull_first_image()


def test_dev_builds_a_workload_and_keeps_it_at_the_next_run(engine):
    dockerfile = f"FROM {IMAGE}\nCOPY version /\nRUN --mount=type=cache,target=/c true\nCMD {json.dumps(WAIT)}"
    folder = project(engine, dockerfile, version="1")

    def pods() -> str:
        return sextant(engine, folder, f"get pods -A -l sextant.dev/project={folder.name} -o name")

    assert BUILDKIT_STEP.search(sextant(engine, folder, "dev --once --no-install --yes"))
    first = pods()
    sextant(engine, folder, "dev --once --no-install --yes")
    assert pods() == first != ""
    sextant(engine, folder, "dev --delete --yes")


@pytest.mark.parametrize("line", ["compose --yes build", "compose --yes up -d --build", "dev --yes --no-install"])
@pytest.mark.parametrize("builder", ["buildkit", pytest.param("buildah", marks=needs_peer("buildah"))])
def test_a_killed_command_takes_its_builder_and_the_step_along(engine, line, builder):
    seconds = f"9{secrets.randbelow(10**8):08}"
    folder = compose_project(engine, f"FROM {IMAGE}\nRUN exec sleep {seconds}")
    variables = {"SEXTANT_DATA_DIR": str(engine.cluster.data_dir), "SEXTANT_BUILDER": builder}
    command = ["env", f"--chdir={folder}", sys.executable, "-m", "sextant", *line.split()]
    work = f"{engine.cluster.data_dir}/build-cache/v1/work-"
    with engine.cluster.running(command, variables) as process:
        until(lambda: processes_with(f"sleep\0{seconds}"), 120, "the step runs")
        assert processes_with(work)
        process.kill()
    until(lambda: not (processes_with(seconds) or processes_with(work)), 30, "the builder and its step have ended")


def test_composes_options_reach_the_steps(engine):
    build = {"shm_size": "3m", "extra_hosts": ["db=192.0.2.7"], "network": "none", "no_cache": True}
    checks = "df -k /dev/shm | grep -w 3072 && grep 192.0.2.7.db /etc/hosts && test $(ip -o link | wc -l) = 1"
    folder = compose_project(engine, f"FROM {IMAGE}\nRUN {checks}", build)
    for _ in range(2):
        assert re.search(r"#\d+ [\d.]+ 192.0.2.7", sextant(engine, folder, "compose --yes build"))


def test_a_failure_names_the_line_and_repeats_the_steps_output(engine):
    folder = compose_project(engine, f"FROM {IMAGE}\n\nRUN echo no such $((1 + 1)); exit 3")
    result = attempt(engine, folder, "compose --yes build")
    assert result.code
    assert f'building {folder}/Dockerfile:3 failed: process "/bin/sh -c echo no such' in result.err
    assert result.err.endswith("the step's last lines:\n  no such 2\n")


def test_a_folder_as_context_is_refused_without_buildkit(engine):
    build = {"additional_contexts": {"busybox": "."}}
    folder = compose_project(engine, "FROM scratch\nCOPY --from=busybox version /", build)
    result = attempt(engine, folder, "compose --yes build", SEXTANT_BUILDER="buildah")
    assert result.code
    assert "uses the additional context busybox, which needs BuildKit: SEXTANT_BUILDER is buildah" in result.err


def test_a_project_cannot_give_its_image_the_name_of_the_clusters_builder(engine):
    folder = compose_project(engine, "FROM scratch\nCOPY version /", {"tags": ["moby/buildkit:v9.0.0"]})
    result = attempt(engine, folder, "compose --yes build")
    assert result.code
    assert "a built image cannot be called moby/buildkit:v9.0.0" in result.err
    assert "moby/buildkit:v9" not in sextant(engine, folder, "image ls")


def test_a_step_cannot_leave_a_build_without_a_network(engine):
    folder = compose_project(engine, f"FROM {IMAGE}\nRUN --network=host ip link show sextant0", {"network": "none"})
    result = attempt(engine, folder, "compose --yes build", SEXTANT_BUILDER="buildkit")
    assert result.code
    assert "network.host is not allowed" in result.err


def test_buildah_builds_such_a_step_without_a_network(engine):
    dockerfile = f"FROM {IMAGE}\nRUN --network=host test $(ip -o link | wc -l) = 1"
    folder = compose_project(engine, dockerfile, {"network": "none"})
    assert "note: building with buildah: BuildKit refuses RUN" in sextant(engine, folder, "compose --yes build")


def test_buildah_builds_if_the_front_end_cannot_be_pulled(engine):
    folder = project(engine, f"# syntax={MIRROR}/absent/dockerfile:1\nFROM {IMAGE}\nCOPY version /", version="1")
    assert "note: building with buildah: BuildKit cannot pull" in sextant(engine, folder, "image build -t made --load")
    result = attempt(engine, folder, "image build -t made --load", SEXTANT_BUILDER="buildkit")
    assert result.code
    assert "absent/dockerfile:1" in result.err
