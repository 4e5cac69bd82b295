"""Builds through the real BuildKit, with Docker's current client, with and without root."""

import asyncio
import base64
import json
import os
import secrets
import signal
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.wire.grpc import GrpcChannel, GrpcError
from sextant._systems.containers.docker.buildkit.protocol import CONTROL, MESSAGES
from tests.support.clusters import needs_node, until
from tests.support.docker.buildkit import (
    CLIENT,
    buildkit_engine,
    buildkit_processes,
    docker,
    gate,
    processes_with,
    project,
    succeeds,
)
from tests.support.docker.client import tar_of
from tests.support.docker.engines import MIRROR
from tests.support.docker.images import IMAGE, write
from tests.support.docker.registry_gate import LOGIN, PORT
from tests.support.rootless import OUTSIDE, why_not_rootless

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(400), pytest.mark.xdist_group("buildkit")]
GATE = f"{OUTSIDE}:{PORT}"
DOCKERS_CAPABILITIES = "00000000a80425fb"


@pytest.fixture(scope="module", params=["root", "rootless"])
def engine(request):
    if request.param == "rootless" and (reason := why_not_rootless()):
        pytest.skip(reason)
    with buildkit_engine(is_rootless=request.param == "rootless") as started:
        yield started


@pytest.fixture
def name():
    return f"built-{secrets.token_hex(4)}"


@pytest.fixture
def behind_gate(engine):
    """The log of a registry that wants a login. The node has its address, and the client its login."""
    write(engine.cluster.data_dir / f"certs.d/{GATE}/hosts.toml", f'server = "http://{GATE}"\n'.encode())
    settings = Path(engine.variables["DOCKER_CONFIG"], "config.json")
    succeeds(engine, "version")
    settings.write_text(json.dumps({"auths": {GATE: {"auth": LOGIN}}}))
    with gate(engine) as log:
        yield log
    settings.unlink(missing_ok=True)


def sextant(engine, line, stdin=None):
    result = engine.cluster.run([sys.executable, "-m", "sextant", *line.split()], stdin=stdin, timeout=200)
    assert result.code == 0, result.err
    return result.out


def output_of(engine, image, script):
    return engine.run(script, Image=image).out


def node_images(engine):
    return sorted(engine.cluster.sextant("image ls").lines)


@pytest.mark.parametrize("engine", [pytest.param("root", marks=pytest.mark.ci), "rootless"], indirect=True)
def test_docker_build_needs_only_the_engines_address(engine, name):
    folder = project(engine, "FROM alpine\nCOPY file /\nRUN cat /opt/name /file >/both", file=" sent")
    built = succeeds(engine, f"build -t {name} --iidfile id .", folder)
    assert f"naming to docker.io/library/{name}:latest" in built.err
    assert engine.ok("GET", f"/images/{name}/json")["Id"] == (folder / "id").read_text()
    assert output_of(engine, name, "cat /both") == "alpine:latest sent"
    assert engine.request("GET", "/_ping").headers["Builder-Version"] == "2"


def test_compose_and_bake_build(engine, name):
    services = {"web": {"build": {"context": ".", "args": ["WORD"]}, "image": name, "command": "cat /word"}}
    folder = project(engine, f"FROM {IMAGE}\nARG WORD\nRUN echo $WORD >/word")
    (folder / "compose.yaml").write_text(json.dumps({"services": services}))
    assert "| first" in succeeds(engine, "compose up --build", folder, WORD="first").out
    container = succeeds(engine, "compose ps -aq", folder).out
    succeeds(engine, "compose up --build", folder, WORD="first")
    assert succeeds(engine, "compose ps -aq", folder).out == container
    assert "| second" in succeeds(engine, "compose up --build", folder, WORD="second").out
    succeeds(engine, "compose down", folder)
    succeeds(engine, "buildx bake", folder, WORD="baked")
    assert output_of(engine, name, "cat /word") == "baked\n"


def test_the_link_passes_buildkits_flags(engine, name):
    folder = project(engine, f"FROM {IMAGE}\nRUN --mount=type=secret,id=a wc -c </run/secrets/a >/size", a="four")
    (folder / "docker").symlink_to(Path(sys.executable).with_name("sextant"))
    succeeds(engine, "version")
    variables = [f"PATH={CLIENT.parent}:{os.environ['PATH']}", f"SEXTANT_DATA_DIR={engine.cluster.data_dir}"]
    command = ["env", *variables, f"{folder}/docker", "build", f"--secret=id=a,src={folder}/a", "-t", name, str(folder)]
    result = engine.cluster.run(command, env={"DOCKER_CONFIG": engine.variables["DOCKER_CONFIG"]}, timeout=300)
    assert result.code == 0, result.err
    assert output_of(engine, name, "cat /size") == "4\n"


def test_a_pod_runs_the_image_at_once(engine, name):
    succeeds(engine, f"build -t {name}:1 .", project(engine, 'FROM alpine:3.10\nCMD ["cat", "/opt/name"]'))
    pod = {"restartPolicy": "Never", "containers": [{"name": "a", "image": f"{name}:1", "imagePullPolicy": "Never"}]}
    sextant(
        engine, "apply -f -", json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": pod})
    )
    until(lambda: sextant(engine, f"get pod {name} -o jsonpath={{.status.phase}}").strip() == "Succeeded", 120)
    assert sextant(engine, f"logs {name}").strip() == "alpine:3.10"
    sextant(engine, f"delete pod {name}")


def test_an_image_without_a_name_is_listed_and_pruned(engine, name):
    image = succeeds(engine, "build -q .", project(engine, f"FROM {IMAGE}\nLABEL of={name}")).out.strip()
    assert output_of(engine, image, "echo runs") == "runs\n"
    assert {"Deleted": image} in engine.ok("POST", "/images/prune", filters={"label": [f"of={name}"]})["ImagesDeleted"]
    assert image[7:19] not in engine.cluster.sextant("image ls").out


def test_layers_have_deletions_and_links_and_need_no_walk_of_the_base(engine, name):
    dockerfile = f"""FROM {IMAGE}
    RUN mkdir /a /b && touch /a/old /b/kept && ln /b/kept /b/linked && chown 70:70 /b/kept
    RUN rm -r /a /bin/vi && mkdir /a && touch /a/new
    COPY --link file /a/
    RUN --mount=type=cache,target=/cache --mount=type=bind,target=/context cp /context/file /b
    """
    succeeds(engine, f"build -t {name} .", project(engine, dockerfile, file=name))
    script = "echo /a/* /b/* /bin/v[i]; stat -c '%u %h' /b/linked"
    assert output_of(engine, name, script) == "/a/file /a/new /b/file /b/kept /b/linked /bin/v[i]\n70 2\n"
    assert "overlay differ" not in (engine.cluster.data_dir / "logs/node.log").read_text()


@pytest.mark.parametrize("engine", [pytest.param("root", marks=pytest.mark.ci), "rootless"], indirect=True)
def test_a_step_mounts_a_part_of_the_context_or_of_a_stage(engine, name):
    dockerfile = f"""FROM {IMAGE} AS first
    RUN mkdir /made && echo stage >/made/word
    FROM {IMAGE}
    RUN --mount=source=file,target=/file --mount=from=first,source=/made,target=/mnt cat /file /mnt/word >/both
    """
    succeeds(engine, f"build -t {name} .", project(engine, dockerfile, file="context "))
    assert output_of(engine, name, "cat /both") == "context stage\n"


def test_a_failed_step_is_shown_in_its_dockerfile(engine, name):
    dockerfile = f"FROM {IMAGE}\nRUN exit 3\n" + "# a long file makes long trailers\n" * 10_000
    failed = docker(engine, f"build -t {name} .", project(engine, dockerfile))
    assert failed.code
    assert ">>> RUN exit 3" in failed.err
    assert "exit code: 3" in failed.err


@pytest.mark.parametrize(
    ("flags", "complaint"),
    [
        ("--platform linux/s390x", "keeps images only for this machine's"),
        ("--provenance mode=max", "the node keeps no attestations"),
        ("--allow security.insecure", "security.insecure is not allowed"),
        (f"-t a@sha256:{'0' * 64}", "cannot contain a digest"),
    ],
)
def test_what_the_node_cannot_do_is_refused(engine, flags, complaint):
    refused = docker(engine, f"build {flags} .", project(engine, "FROM scratch\nCOPY Dockerfile /"))
    assert refused.code
    assert complaint in refused.err


def test_results_and_caches_leave_the_node(engine, name):
    folder = project(engine, f"FROM {IMAGE}\nRUN echo {name} >/name")
    succeeds(engine, "build -o type=oci,dest=image.tar --cache-to type=local,dest=cache .", folder)
    with tarfile.open(folder / "image.tar") as archive:
        assert "index.json" in archive.getnames()
    assert (folder / "cache/index.json").exists()
    succeeds(engine, f"build --push -t {MIRROR}/library/{name} --metadata-file result .", folder)
    digest = json.loads((folder / "result").read_text())["containerimage.digest"]
    assert engine.ok("GET", f"/distribution/{name}/json")["Descriptor"]["digest"] == digest
    assert engine.ok("GET", f"/images/{MIRROR}/library/{name}/json")["RepoDigests"][0].endswith(digest)
    foreign = project(engine, "FROM scratch\nCOPY Dockerfile /")
    succeeds(engine, f"build --push --platform linux/s390x,linux/ppc64le -t {MIRROR}/library/{name}:other .", foreign)
    platforms = engine.ok("GET", f"/distribution/{name}:other/json")["Platforms"]
    assert {"s390x", "ppc64le"} <= {platform["architecture"] for platform in platforms}


def test_a_step_has_a_containers_privileges_and_network(engine, name):
    server = succeeds(engine, f"run -d -p 18080:80 {IMAGE} httpd -f -p 80 -h /opt").out.strip()
    address = engine.inspect(server)["NetworkSettings"]["IPAddress"]
    dockerfile = f"""FROM {IMAGE}
    RUN grep -e CapEff -e Seccomp: /proc/self/status | cut -f2 >/status
    RUN ip -o link | cut -d: -f2 | cut -d@ -f1 >/links
    RUN wget -qO /by-address {address}/name && wget -qO /by-gateway machine:18080/name
    RUN --network=none ip -o link | cut -d: -f2 >/no-links
    """
    succeeds(engine, f"build --add-host machine=host-gateway -t {name} .", project(engine, dockerfile))
    assert output_of(engine, name, "cat /status").split() == [DOCKERS_CAPABILITIES, "2"]
    assert output_of(engine, name, "cat /links /no-links").split() == ["lo", "eth0", "lo"]
    assert output_of(engine, name, "cat /by-address /by-gateway") == IMAGE * 2
    on_host = project(engine, f"FROM {IMAGE}\nRUN --network=host ip link show sextant0")
    assert "network.host is not allowed" in docker(engine, "build .", on_host).err
    succeeds(engine, "build --network=host .", on_host)
    engine.ok("DELETE", f"/containers/{server}", force=1)


def test_only_the_owner_reaches_buildkit(engine, name):
    builder = engine.ok("GET", "/sextant/builder")
    socket = Path(builder["Address"].removeprefix("unix://"))
    assert (socket.stat().st_mode & 0o777, socket.parent.stat().st_mode & 0o777) == (0o600, 0o700)
    folder = project(engine, f"FROM {IMAGE}\nLABEL of={name}")
    command = [builder["Client"], "--addr", builder["Address"], "build", "--frontend=dockerfile.v0"]
    command += [f"--local=context={folder}", f"--local=dockerfile={folder}", f"--output=type=image,name={name}"]
    assert engine.cluster.run(command, env=engine.variables).code == 0
    assert name in engine.cluster.sextant("image ls").out
    assert name not in succeeds(engine, "images").out
    assert f"BuildKit {builder['Version']}" in engine.cluster.sextant("doctor", timeout=200).out


def test_a_client_without_grpc_builds_from_an_archive(engine, name):
    context = tar_of(
        {"my.file": f"FROM {IMAGE}\nARG WORD\nCOPY sent /\nRUN echo $WORD >>/sent".encode(), "sent": b"a "}
    )
    query = {"version": "2", "dockerfile": "my.file", "buildargs": {"WORD": name}, "labels": {"of": name}}
    *traces, last = engine.request("POST", "/build", context, t=name, **query).documents
    image = engine.ok("GET", f"/images/{name}/json")
    assert (last, image["Config"]["Labels"]) == ({"id": "moby.image.id", "aux": {"ID": image["Id"]}}, {"of": name})
    assert {trace["id"] for trace in traces} == {"moby.buildkit.trace"}
    assert any(b"RUN echo" in base64.b64decode(trace["aux"]) for trace in traces)
    assert output_of(engine, name, "cat /sent") == f"a {name}\n"
    failed = engine.request("POST", "/build", tar_of({"Dockerfile": f"FROM {IMAGE}\nRUN exit 3".encode()}), version="2")
    assert "exit code: 3" in failed.documents[-1]["error"]
    refused = engine.request("POST", "/build", context, t="UPPER", **query)
    assert (refused.status, "must be lowercase" in refused.message) == (400, True)


def test_logins_come_from_the_client(engine, behind_gate):
    folder = project(engine, f"FROM {GATE}/library/hello-world\nRUN true")
    succeeds(engine, "build .", folder)
    assert "/v2/library/hello-world/manifests/latest" in behind_gate.read_text()
    assert LOGIN not in engine.cluster.logs()


async def solve(engine, request):
    channel = GrpcChannel(f"unix://{Layout(engine.cluster.data_dir).run / 'buildkit.sock'}")
    try:
        await channel.unary(f"{CONTROL}/Solve", request.SerializeToString(), timeout_seconds=60)
    finally:
        await channel.close()


def test_image_policies_apply_to_every_image_of_a_build(engine, name):
    local = f"127.0.0.1:5000/{name}"
    engine.ok("POST", f"/images/{IMAGE}/tag", repo=local)
    definition = sextant(engine, "image policy-crd")
    sextant(engine, "apply -f -", definition)
    sextant(engine, "wait --for=condition=Established crd/clusterimagepolicies.policy.sigstore.dev")
    spec = {"images": [{"glob": local}, {"glob": "**/hello-world"}], "authorities": [{"static": {"action": "fail"}}]}
    policy = {"apiVersion": "policy.sigstore.dev/v1beta1", "kind": "ClusterImagePolicy", "metadata": {"name": name}}
    sextant(engine, "apply -f -", json.dumps(policy | {"spec": spec}))
    try:
        for dockerfile in (
            "FROM hello-world\nUSER 1",
            f"FROM {local}\nUSER 1",
            f"FROM {IMAGE}\nCOPY --from=hello-world /opt/name /",
            f"# syntax=hello-world\nFROM {IMAGE}",
        ):
            assert f"failed policy {name}" in docker(engine, "build .", project(engine, dockerfile)).err
        refused = engine.request("POST", "/build", tar_of({"Dockerfile": b"FROM hello-world"}), version="2")
        assert f"failed policy {name}" in refused.documents[-1]["error"]
        engine.ok("POST", f"/images/{IMAGE}/tag", repo=f"{name}-only-here")
        allowed = project(engine, f"FROM {name}-only-here\nCOPY --from=alpine /opt/name /")
        succeeds(engine, f"build -t {name} .", allowed)
        assert output_of(engine, name, "cat /name") == "alpine:latest"
        with pytest.raises(GrpcError, match="a source policy of its own"):
            asyncio.run(solve(engine, MESSAGES["SolveRequest"](ref=name, policy_session="own")))
    finally:
        sextant(engine, "delete -f -", definition)


def files_with(secret, *folders):
    found = []
    for folder in folders:
        for parent, _, names in os.walk(folder):
            files = (Path(parent, name) for name in names)
            found += [
                file for file in files if file.is_file() and not file.is_symlink() and secret in file.read_bytes()
            ]
    return found


def test_a_secret_is_in_no_image_log_or_backup(engine, name):
    secret = secrets.token_hex(16)
    dockerfile = f"""FROM {IMAGE}
    RUN --mount=type=secret,id=a --mount=type=secret,id=a,env=A echo -n $A | cat - /run/secrets/a | wc -c >/size
    """
    folder = project(engine, dockerfile)
    succeeds(engine, f"build --secret id=a,env=SECRET -t {name} .", folder, SECRET=secret)
    assert output_of(engine, name, "cat /size; ls /run") == "64\n"
    with tarfile.open(backup_to(engine, folder / "backup.tar.gz")) as archive:
        assert not [member for member in archive.getnames() if "buildkit" in member]
        assert not any(secret.encode() in archive.extractfile(member).read() for member in archive if member.isreg())
    assert files_with(secret.encode(), engine.cluster.data_dir) == []


def backup_to(engine, archive):
    done = engine.cluster.sextant("backup", str(archive), timeout=200)
    assert done.code == 0, done.err
    return archive


def holder_of_mounts(engine):
    """Return a process in the node's mount namespace."""
    keeper = Layout(engine.cluster.data_dir).keeper_lock
    return int(keeper.read_text()) if keeper.exists() else engine.cluster.pid_of("node")


def kill(engine, victim):
    if victim == "node":
        engine.restart_node()
    else:
        os.kill(*buildkit_processes(engine), signal.SIGKILL)


@pytest.mark.parametrize("victim", ["buildkitd", "node"])
def test_a_kill_in_a_step_leaves_neither_the_step_nor_its_secret(engine, name, victim):
    seconds, secret = f"9{secrets.randbelow(10**8):08}", secrets.token_hex(16)
    dockerfile = f"FROM {IMAGE}\nRUN --mount=type=secret,id=a --mount=type=secret,id=a,env=A exec sleep {seconds}"
    before = node_images(engine)
    with ThreadPoolExecutor() as pool:
        line = f"build --secret id=a,env=SECRET -t {name} ."
        build = pool.submit(docker, engine, line, project(engine, dockerfile), SECRET=secret)
        until(lambda: processes_with(f"sleep\0{seconds}"), 120, "the step runs")
        (daemon,) = buildkit_processes(engine)
        assert "buildkit-secrets" in Path(f"/proc/{holder_of_mounts(engine)}/mounts").read_text()
        kill(engine, victim)
        assert build.result().code
    assert victim == "node" or "BuildKit has ended" in build.result().err
    mounts = Path(f"/proc/{holder_of_mounts(engine)}/mounts")
    until(lambda: "buildkit-secrets" not in mounts.read_text(), 120, "the secret is unmounted")
    assert (processes_with(seconds), node_images(engine)) == ([], before)
    assert daemon not in buildkit_processes(engine)
    assert files_with(secret.encode(), engine.cluster.data_dir) == []
    succeeds(engine, f"build -t {name} .", project(engine, f"FROM {IMAGE}\nRUN echo {name} >/name"))


@pytest.mark.parametrize("victim", ["buildkitd", "node"])
def test_a_kill_in_the_export_leaves_the_name_with_the_old_image(engine, name, victim, behind_gate):
    succeeds(engine, f"build -t {name} .", project(engine, f"FROM {IMAGE}\nRUN echo old >/age"))
    succeeds(engine, "builder prune -af")
    for image in engine.ok("GET", "/images/json"):
        if IMAGE not in image["RepoTags"] and f"{name}:latest" not in image["RepoTags"]:
            engine.ok("DELETE", f"/images/{image['Id']}", force=1)
    before = node_images(engine)
    with ThreadPoolExecutor() as pool:  # without a step, only the export needs the base's layer
        build = pool.submit(docker, engine, f"build -t {name} .", project(engine, f"FROM {GATE}/library/stuck\nUSER 0"))
        until(lambda: "holding a layer" in behind_gate.read_text() or build.done(), 120, "the export waits")
        assert not build.done(), build.result()
        until(lambda: files_with(b"sextant-staged:", engine.cluster.data_dir / "runtime/containerd"), 120)
        kill(engine, victim)
        assert build.result().code
    assert node_images(engine) == before
    succeeds(engine, f"build -t {name} .", project(engine, f"FROM {name}\nRUN echo new >>/age"))
    assert output_of(engine, name, "cat /age") == "old\nnew\n"


def cache_records(engine):
    return engine.ok("GET", "/system/df", type="build-cache")["BuildCache"]


def test_each_garbage_collection_spares_what_the_other_side_uses(engine, name):
    folder = project(engine, "FROM alpine:3.10\nRUN head -c 9 /dev/urandom | base64 >/chance\nRUN cp /chance /copy")
    succeeds(engine, f"build --no-cache -t {name} .", folder)
    chance = output_of(engine, name, "cat /copy")
    engine.ok("DELETE", f"/images/{name}")
    engine.restart_node()
    engine.ok("POST", "/images/prune")
    succeeds(engine, f"build -t {name} .", folder)
    assert output_of(engine, name, "cat /copy") == chance
    engine.ok("POST", "/build/prune", all=1, filters={"until": ["24h"]})
    assert any("cp /chance" in record["Description"] for record in cache_records(engine))
    assert "Total:" in succeeds(engine, "builder prune -af").out
    assert cache_records(engine) == []
    assert output_of(engine, name, "cat /copy /opt/name") == f"{chance}alpine:3.10"
    succeeds(engine, f"save -o image.tar {name}", folder)
    assert output_of(engine, IMAGE, "cat /opt/name") == IMAGE


def test_the_cache_is_measured_and_pruned_by_every_command(engine, name):
    folder = project(engine, f"FROM {IMAGE}\nRUN head -c 1000000 /dev/urandom >/{name}")
    succeeds(engine, "build .", folder)
    (record,) = (record for record in cache_records(engine) if name in record["Description"])
    assert record["Size"] >= 1_000_000
    assert engine.ok("POST", "/build/prune", all=1, filters={"label": ["a=b"]})["CachesDeleted"] is None
    pruned = engine.ok("POST", "/build/prune", all=1, filters={"id": [record["ID"]]})
    assert pruned == {"CachesDeleted": [record["ID"]], "SpaceReclaimed": record["Size"]}
    assert "deleted BuildKit's cache" in engine.cluster.sextant("image prune -y").out
    assert cache_records(engine) == []
