"""What a build reaches of the machine and of other builds, with and without root, and in Docker."""

import contextlib
import secrets
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from sextant._shared.images.building.run_settings import context_id
from tests.e2e.test_e2e_buildkit_projects import (  # noqa: F401 - a fixture
    attempt,
    compose_project,
    engine,
    reached,
    sextant,
)
from tests.support.clusters import needs_node, until
from tests.support.docker.build_targets import FIREWALLED, LOOPBACK, OWN, PUBLIC, REGISTRY
from tests.support.docker.buildkit import project, require_peers, succeeds
from tests.support.docker.engines import real_engine, serving
from tests.support.docker.images import IMAGE
from tests.support.peers import needs_peer
from tests.support.rootless import OUTSIDE

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(400), pytest.mark.xdist_group("build-isolation")]
builders = pytest.mark.parametrize("builder", ["buildkit", pytest.param("buildah", marks=needs_peer("buildah"))])
FIREWALL = f"""table inet test {{ chain input {{
    type filter hook input priority 0; iifname != lo tcp dport {FIREWALLED} reject with tcp reset; }}; }}"""
AT_GATEWAY = {"public": f"http://machine:{PUBLIC}/", "firewalled": f"http://machine:{FIREWALLED}/"}
CACHE = "RUN --mount=type=cache,id=named,target=/c"


@contextlib.contextmanager
def servers_on(host):
    """Run ``build_targets`` behind a firewall on an engine's host, and yield its log."""
    folder = project(host, "")
    command = [*host.cluster.prefix, sys.executable, "-m", "tests.support.docker.build_targets", str(folder)]
    subprocess.run(["nsenter", f"--net={host.network_namespace}", "nft", FIREWALL], check=True)
    with serving(command, folder / "log", "ready"):
        yield folder / "log"


@pytest.fixture(scope="module")
def log(engine):  # noqa: F811
    with servers_on(engine) as file:
        yield file


@pytest.fixture
def host(engine, log):  # noqa: F811
    return engine


def redirect_to(port, address="127.0.0.1"):
    return f"http://{OUTSIDE}:{PUBLIC}/to/{address}:{port}/name"


def test_what_docker_lets_a_build_reach():
    require_peers()
    with real_engine() as real, servers_on(real):
        script = f"wget -qO- {AT_GATEWAY['public']} && ! wget -qO- {AT_GATEWAY['firewalled']}"
        script += f" && ! wget -qO- http://127.0.0.1:{LOOPBACK}/"
        succeeds(real, "build --add-host machine:host-gateway .", project(real, f"FROM {IMAGE}\nRUN {script}"))
        succeeds(real, "build -t base .", project(real, f"FROM {IMAGE}\nONBUILD ADD http://127.0.0.1:{LOOPBACK}/a /"))
        downloads = f"FROM base\nADD {redirect_to(LOOPBACK)} /\nRUN grep content /a && grep content /name"
        succeeds(real, "build .", project(real, downloads))
        for script in ("touch /c/theirs", "test -e /c/theirs"):
            succeeds(real, "build .", project(real, f"FROM {IMAGE}\n{CACHE} {script}"))


@builders
def test_the_firewall_applies_at_host_gateway(host, builder):
    is_root = host.cluster.root.owner() == "root"  # rootless Docker calls from the machine itself too
    assert reached(host, builder, "compose build", AT_GATEWAY) == ({"public"} if is_root else set(AT_GATEWAY))
    until(lambda: "169.254." not in host.cluster.run(["ip", "address"]).out, what="the step's link is gone")


@builders
def test_a_download_keeps_its_name_and_is_cached(host, builder):
    dockerfile = f"FROM {IMAGE}\nARG TARGETOS\nADD {redirect_to(PUBLIC, OUTSIDE)}-$TARGETOS?a=b /in/\n"
    folder = project(host, f"{dockerfile}RUN grep content /in/name-linux && echo ran-$((1)) {secrets.token_hex(4)}")
    builds = [sextant(host, folder, "image build -t made --load", SEXTANT_BUILDER=builder) for _ in range(2)]
    assert ["ran-1" in progress for progress in builds] == [True, False]


@builders
@pytest.mark.parametrize("way", ["redirect", "trigger"])
def test_a_download_does_not_reach_sextants_own_ports(host, builder, way):
    dockerfile = f"FROM {IMAGE}\nADD {redirect_to(OWN)} /"
    if way == "trigger":
        base = project(host, f"FROM {IMAGE}\nONBUILD ADD http://127.0.0.1:{REGISTRY}/v2/_catalog /")
        sextant(host, base, "image build -t downloading --load", SEXTANT_BUILDER=builder)
        dockerfile = "FROM downloading"
    result = attempt(host, compose_project(host, dockerfile), "compose build", SEXTANT_BUILDER=builder)
    in_buildkit = "403" if host.cluster.root.owner() == "root" else "connection refused"  # in the node's network
    assert result.code
    assert (in_buildkit if builder == "buildkit" else "cannot lead ADD to 127.0.0.1") in result.out + result.err


@needs_peer("buildah")
@pytest.mark.parametrize(("port", "is_served"), [(LOOPBACK, True), (OWN, False)])
def test_buildah_downloads_a_spelled_url_of_loopback_unless_the_port_is_sextants(host, port, is_served):
    folder = project(host, f"FROM {IMAGE}\nADD http://localhost:{port}/a /\nRUN grep content /a")
    result = attempt(host, folder, "image build -t made --load", SEXTANT_BUILDER="buildah")
    assert (result.code == 0, "403" in result.err) == (is_served, not is_served), result.err


def test_buildkit_still_pushes_to_the_registry_and_pulls_from_it(host):
    if host.cluster.root.owner() != "root":
        pytest.skip("a rootless BuildKit does not reach this registry")
    name = f"127.0.0.1:{REGISTRY}/app:1"
    succeeds(host, f"build --push -t {name} .", project(host, f"FROM {IMAGE}\nRUN echo {secrets.token_hex(4)} >/a"))
    succeeds(host, f"rmi {name}")
    succeeds(host, "builder prune --all --force")
    succeeds(host, "build --pull .", project(host, f"FROM {name}\nRUN cat /a"))


def test_a_build_does_not_reach_what_is_forwarded_for_another(host, log):
    mirror = f"http://127.0.0.1:{LOOPBACK}"
    waiting = project(
        host, f"FROM {IMAGE}\nRUN wget -qO- {mirror}/wait && wget -qO- {mirror}/ # {secrets.token_hex(4)}"
    )
    with ThreadPoolExecutor(1) as thread:
        first = thread.submit(sextant, host, waiting, "image build -t first --load", PIP_INDEX_URL=mirror)
        try:
            until(lambda: "waiting" in log.read_text() or first.done(), 120)
            assert not first.done(), f"{first.exception()}\n{host.cluster.logs()}"
            assert reached(host, "buildkit", "compose build", {"mirror": f"{mirror}/"}) == set()
            succeeds(host, "build --no-cache .", project(host, f"FROM {IMAGE}\nRUN ! wget -qO- {mirror}/"))
        finally:
            host.cluster.run(["busybox", "wget", "-qO-", f"{mirror}/go"])
        first.result()


def test_a_projects_cache_mount_cannot_be_named(host):
    """A front end can give a mount any ID, as this argument does."""
    folder = compose_project(host, f"FROM {IMAGE}\n{CACHE} touch /c/theirs")
    sextant(host, folder, "compose build", SEXTANT_BUILDER="buildkit")
    other = project(host, f"FROM {IMAGE}\n{CACHE} test ! -e /c/theirs")
    succeeds(host, f"build --build-arg BUILDKIT_CACHE_MOUNT_NS={context_id(folder)} .", other)
