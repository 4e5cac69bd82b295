"""Generated Dockerfiles give the same image with Sextant's builders as with Docker's BuildKit."""

from functools import partial

import pytest

from tests.support.clusters import needs_node
from tests.support.docker.buildkit import require_peers
from tests.support.docker.client import tar_of
from tests.support.docker.dockerfiles.builders import BUILDERS, build_on, judge, plain_buildkit
from tests.support.docker.dockerfiles.generator import generate
from tests.support.docker.engines import our_engine
from tests.support.peers import needs_peer

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(900)]

SEEDS = (3, 11, 37, 2041, 3031)
# Where BuildKit's releases disagree, buildah follows Docker's, and the engine's BuildKit follows its own.
VERDICTS = {"buildah": ["same"], "buildkit": ["same", "newer"]}


@needs_peer("buildah")
@pytest.mark.parametrize("name", BUILDERS)
def test_generated_dockerfiles_give_dockers_image(real_docker, name):
    require_peers()
    dockers = partial(build_on, real_docker)
    with plain_buildkit(real_docker) as plain, BUILDERS[name]() as ours:
        for case in map(generate, SEEDS):
            verdict, details = judge(case, dockers, plain, ours, may_refuse=False)
            assert verdict in VERDICTS[name], f"{details}\n{case}"


@needs_peer("buildah")
def test_the_classic_api_leaves_out_what_a_dockerfiles_own_ignore_file_lists():
    files = {"Dockerfile": b"FROM busybox\nCOPY . /s", "Dockerfile.dockerignore": b".env*", ".env.prod": b"hush"}
    with our_engine() as engine:
        engine.ok("POST", "/build", tar_of(files), t="built")
        assert engine.run("ls -A /s", Image="built").out.split() == ["Dockerfile", "Dockerfile.dockerignore"]
