"""``sextant compose``, ``dev`` and ``image build`` build with the engine's BuildKit, with and without root."""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

import pytest

from tests.support.clusters import Result, needs_node
from tests.support.docker.buildkit import buildkit_engine, project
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
def test_a_step_reaches_the_machines_loopback_without_raw_sockets(engine):
    url = f"http://127.0.0.1:{MIRROR.partition(':')[2]}/v2/"
    dockerfile = f"FROM {IMAGE}\nRUN wget -qO /answer {url} && grep CapEff /proc/self/status >/caps"
    files, progress = built_files(engine, project(engine, dockerfile))
    capabilities = int(re.search("[0-9a-f]{16}", files["/caps"])[0], 16)
    assert not capabilities >> CAP_NET_RAW & 1
    assert files["/answer"].endswith("b'{}'")
    assert ("building with buildah: without root" in progress) == (engine.cluster.root.owner() != "root")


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


def test_a_step_reaches_a_server_on_loopback_that_only_a_file_names(engine):
    dockerfile = f"FROM {IMAGE}\nCOPY url /\nRUN wget -O /fetched $(cat /url)"
    folder = project(engine, dockerfile, url="http://127.0.0.1:4873/url")
    server = [sys.executable, "-u", "-m", "http.server", "--bind=127.0.0.1", f"--directory={folder}", "4873"]
    with serving([*engine.cluster.prefix, *server], engine.cluster.root / "index.log", "Serving"):
        chosen = attempt(engine, folder, "image build -t made --load", SEXTANT_BUILDER="buildkit")
        progress = sextant(engine, folder, "image build -t made --load")
    is_rootless = engine.cluster.root.owner() != "root"
    assert bool(chosen.code) == ("set SEXTANT_BUILDER=buildah" in chosen.err) == is_rootless
    assert ("note: building with buildah" in progress) == is_rootless


def test_buildah_builds_if_the_front_end_cannot_be_pulled(engine):
    folder = project(engine, f"# syntax={MIRROR}/absent/dockerfile:1\nFROM {IMAGE}\nCOPY version /", version="1")
    assert "note: building with buildah: BuildKit cannot pull" in sextant(engine, folder, "image build -t made --load")
    result = attempt(engine, folder, "image build -t made --load", SEXTANT_BUILDER="buildkit")
    assert result.code
    assert "absent/dockerfile:1" in result.err
