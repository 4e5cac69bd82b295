"""Tools that find the engine and the cluster by themselves, with Docker's context as their only setting."""

import io
import re
import secrets
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.support.clusters import needs_node, until
from tests.support.docker.buildkit import PROGRAMS, docker, project, require_peers, succeeds
from tests.support.docker.engines import running, sextant_on
from tests.support.docker.images import IMAGE
from tests.support.rootless import why_not_rootless

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(600), pytest.mark.xdist_group("buildkit-tools")]
SERVER = "sh -c 'echo hello >/tmp/index.html; exec httpd -f -p 8080 -h /tmp'"


@pytest.fixture(scope="module", params=["root", "rootless"])
def engine(request):
    require_peers()
    if request.param == "rootless" and (reason := why_not_rootless()):
        pytest.skip(reason)
    with running(lambda host: sextant_on(host, more_programs=PROGRAMS), is_rootless=request.param == "rootless") as one:
        one.is_rootless = request.param == "rootless"
        del one.variables["DOCKER_HOST"]
        succeeds(one, "--version")
        sextant(one, "docker-host --use-context")
        yield one


def sextant(engine, line):
    command = [sys.executable, "-m", "sextant", *line.split(), "--data-dir", str(engine.cluster.data_dir)]
    result = engine.cluster.run(command, env=engine.variables, timeout=200)
    assert result.code == 0, result.err
    return result.out


def fetch(engine, url):
    return engine.cluster.run(["curl", "-gsm5", url]).out


def test_the_context_serves_builds_also_after_a_restart_of_the_cluster(engine):
    folder = project(engine, f"FROM {IMAGE}\nRUN echo built >/word\nCMD cat /word")
    (folder / "compose.yaml").write_text("services: {app: {build: .}}")
    assert succeeds(engine, "context show").out == "sextant\n"
    engine.cluster.stop()
    engine.cluster.start("--only", "control-plane,node", "--node-name", "node-1")
    until(engine.answers)
    succeeds(engine, "build -t word .", folder)
    assert succeeds(engine, "run --rm word").out == "built\n"
    assert "built" in succeeds(engine, "compose up --build", folder).out
    succeeds(engine, "buildx bake --set app.tags=baked", folder)
    assert succeeds(engine, "run --rm baked").out == "built\n"
    succeeds(engine, "compose down", folder)


def test_a_port_without_an_address_answers_on_both_loopbacks_until_another_asks_for_one(engine):
    first = succeeds(engine, f"run -d -p 18200:8080 -p 127.0.0.1:18201:8080 {IMAGE} {SERVER}").out.strip()
    until(lambda: fetch(engine, "http://[::1]:18200") == fetch(engine, "http://127.0.0.1:18200") == "hello\n")
    assert (fetch(engine, "http://127.0.0.1:18201"), fetch(engine, "http://[::1]:18201")) == ("hello\n", "")
    second = succeeds(engine, f"run -d -p [::1]:18200:8080 {IMAGE} {SERVER.replace('hello', 'other')}").out.strip()
    until(lambda: fetch(engine, "http://[::1]:18200") == "other\n")
    assert fetch(engine, "http://127.0.0.1:18200") == "hello\n"
    succeeds(engine, f"rm -f {first} {second}")
    assert fetch(engine, "http://[::1]:18200") == ""


def test_an_ipv6_network_is_refused_in_the_words_after_which_kind_asks_for_ipv4(engine):
    create = "network create -d=bridge -o com.docker.network.bridge.enable_ip_masquerade=true"
    refused = docker(engine, f"{create} --ipv6 --subnet fc00:f853:ccd:e793::/64 kind")
    assert refused.err.startswith("Error response from daemon: Cannot read IPv6 setup for bridge")
    succeeds(engine, f"{create} -o com.docker.network.driver.mtu=1500 kind")
    succeeds(engine, "network rm kind")


def test_buildx_starts_a_builder_in_a_container(engine):
    files, runc = io.BytesIO(), Path(shutil.which("runc"))
    libraries = re.findall(r"/\S+", subprocess.check_output(["ldd", runc], text=True))
    with tarfile.open(fileobj=files, mode="w", dereference=True) as archive:
        for program in (PROGRAMS / "buildkitd", PROGRAMS / "buildctl", runc):
            archive.add(program, f"bin/{program.name}")
        for path in (*libraries, "/bin/busybox"):
            archive.add(path)
        for folder in ("/etc", "/tmp"):
            archive.add(folder, recursive=False)
    change = 'ENTRYPOINT ["buildkitd"]'
    engine.ok("POST", "/images/create", files.getvalue(), fromSrc="-", repo="buildkit-stand-in", changes=change)
    name = f"own-{secrets.token_hex(3)}"
    succeeds(engine, f"buildx create --name {name} --driver-opt image=buildkit-stand-in --bootstrap")
    last_step = (
        "COPY busybox /made" if engine.is_rootless else 'RUN ["/busybox", "touch", "/made"]'
    )  # that needs cgroups
    folder = project(engine, f"FROM scratch\nCOPY busybox /\n{last_step}")
    shutil.copy("/bin/busybox", folder)
    succeeds(engine, f"buildx build --builder {name} --output out .", folder)
    assert (folder / "out/made").exists()
    succeeds(engine, f"buildx rm {name}")
