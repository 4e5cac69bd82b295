"""What ``sextant pipeline init`` carries from one call to the next: digests, flags, tokens and the trigger."""

import base64
import re

import pytest

from sextant._cluster.addons.pipelines.model.credentials import credential_files
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, PIPELINES
from sextant._cluster.addons.pipelines.triggers.kinds import GITPOLLERS, TEMPLATES
from sextant._shared.images.content import ContentStore
from sextant._shared.images.local import load_image
from sextant._shared.images.oci.layout import write_archive, write_layer
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.client.resources import SECRETS, SERVICEACCOUNTS
from sextant._tools.cli.main import cli
from sextant._tools.dev.delivery.initialization import Options, initialize
from sextant._tools.dev.delivery.pins import pinned_tool_image
from sextant._tools.dev.delivery.starting import start_run
from sextant._tools.dev.delivery.tokens import Tokens
from sextant._tools.dev.delivery.tools import ToolImages
from sextant._tools.project.errors import DevError
from sextant._tools.project.trust.approval import Trust
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.certificates import Authority
from tests.support.cli_runner import CliRunner
from tests.support.git_servers import git
from tests.support.peers import peer
from tests.support.pipelines import controller
from tests.support.registries import serving

pytestmark = pytest.mark.slow

URL = "https://git.example/a"


@pytest.fixture
def project(tmp_path):
    git(tmp_path, "init", "--initial-branch=main", "a")
    for name in ("requirements.txt", "app.py"):
        (tmp_path / "a" / name).touch()
    return tmp_path / "a"


@pytest.fixture
async def client():
    async with Cluster(ClusterOptions((), scheduler=False)) as cluster, controller(cluster, webhook_port=0):
        yield cluster.client()


async def init(project, client, **options):
    said = []
    places = {"registry": "localhost:1", "dependency_proxy": "http://localhost:1", "tools_image": "localhost:1/t"}
    given = Options(directory=project, **places | {"url": URL, "trigger": "gitlab"} | options)
    await initialize(given, "default", client, said.append)
    return "\n".join(said)


async def test_a_base_image_is_pinned_also_in_an_older_file_and_moves_only_when_refreshed(project, client, tmp_path):
    async def pinned(**options):
        await init(project, client, registry=served.address, data_dir=tmp_path / "data", **options)
        (digest,) = re.findall(r"/sextant/bases/\S+@(sha256:\w+)", str(await client.get(PIPELINES, "a", "default")))
        assert digest in file.read_text()
        return digest

    async with serving(tmp_path) as served:
        first = await served.push("base:1")
        (project / "Dockerfile").write_text(f"FROM {served.address}/base:1\n")
        await init(project, None, registry=served.address)
        file = project / ".tekton/pipeline.yaml"
        by_tag = f"--build-context={served.address}/base:1=docker-image://{served.address}/sextant/bases/base:1"
        file.write_text(re.sub(r"--build-arg=\S+", by_tag, file.read_text()))
        assert await pinned() == first.digest
        second = await served.push("base:1", "two")
        assert await pinned() == first.digest
        assert await pinned(refreshes_bases=True) == second.digest
        assert await pinned() == second.digest


async def test_a_tool_image_whose_tag_has_moved_is_built_again(client, tmp_path):
    class SmallImages(ToolImages):
        async def _build(self, kind, work):
            write_archive(work / "image.tar", [write_layer({})], name=kind, config={})
            return load_image(work / "image.tar", ContentStore(work / "content"))

    peer("busybox")
    async with serving(tmp_path) as served:
        builds = []
        images = SmallImages(served.address, Access(hosts_directories=()), builds.append)
        own = await pinned_tool_image(client, images, "tools")
        assert (await pinned_tool_image(client, images, "tools"), len(builds)) == (own, 1)
        await served.push(re.search(r"sextant/tools:\w+", builds[0])[0])
        assert (await pinned_tool_image(client, images, "tools"), len(builds)) == (own, 2)


async def test_tokens_are_stored_and_kept_and_a_missing_one_is_named(project, client):
    await init(project, None, commit_status="gitlab")
    assert "no token in the Secret default/a-status" in await init(project, client)
    await init(project, client, tokens=Tokens("reads", "reports"))
    assert "no token" not in await init(project, client)
    assert base64.b64decode((await client.get(SECRETS, "a-status", "default"))["data"]["token"]) == b"reports"
    (secret,) = (await client.get(SERVICEACCOUNTS, "a-trigger", "default"))["secrets"]
    files = credential_files([await client.get(SECRETS, secret["name"], "default")])
    assert files[".git-credentials"] == "https://git:reads@git.example\n"


async def test_a_listener_replaces_the_poller_and_a_run_starts_by_hand(project, client):
    url = "git://127.0.0.1:1/a"  # the egress policy refuses it
    await init(project, None, url=url, trigger="poll")
    with pytest.raises(DevError, match="needs an https:// repository"):
        await init(project, client, url=url, tokens=Tokens("reads"))
    with pytest.raises(DevError, match="GitPoller a is installed and keeps trying"):
        await init(project, client, url=url)
    await init(project, None, force=True)
    await init(project, client)
    assert (await client.list(GITPOLLERS))["items"] == []
    for given, revision in (("", "main"), ("v1", "v1")):
        run = await client.get(PIPELINERUNS, await start_run(client, "default", "", given), "default")
        assert run["spec"]["params"] == [{"name": "revision", "value": revision}]


def test_flags_are_remembered_and_those_of_a_commit_need_approval(project, tmp_path):
    def run(*flags):
        words = ["pipeline", "init", str(project), "--no-install", "--force", f"--data-dir={tmp_path}", *flags]
        return CliRunner().invoke(cli, [*words, "--reuse-flags"])

    def written():
        return {file: file.read_text() for file in project.glob(".tekton/**/*.yaml")}

    assert run("-n", "ci", "--url", URL, "--port=7", "--no-dockerfile", "--staging=test").exit_code == 0
    first = written()
    assert (run().exit_code, written()) == (0, first)
    file = project / ".tekton/init.flags"
    file.write_text(file.read_text().replace('"test"', '"production"'))
    refused = run()
    assert (refused.exit_code, "--staging='production'" in refused.output, written()) == (1, True, first)
    assert run("--yes").exit_code == 0
    assert "namespace: production" in str(written())


def test_saved_flags_neither_stop_a_script_nor_outlast_force(project, tmp_path):
    def run(*flags):
        words = ["pipeline", "init", str(project), "--no-install", "--url", URL, f"--data-dir={tmp_path}", *flags]
        result = CliRunner().invoke(cli, words)
        assert result.exit_code == 0, result.output
        return result.output

    file = project / ".tekton/init.flags"
    run("--commit-status=github")
    assert "has the defaults --commit-status='github'" in run()
    file.write_text(file.read_text().replace('"github"', '"gitea"'))
    assert "is not used" in run()
    assert "drops --commit-status='gitea'" in run("--force")
    assert "finally" not in (project / ".tekton/pipeline.yaml").read_text()
    assert "commit-status" not in file.read_text()


async def test_runs_push_only_their_own_image_also_with_an_older_file(project, client):
    await init(project, None)
    file = project / ".tekton/triggers.yaml"
    older, count = re.subn(r" *sextant.dev/node-loopback-registry: .*\n", "", file.read_text())
    assert count == 1
    file.write_text(older)
    await init(project, client)
    (run,) = (await client.get(TEMPLATES, "a", "default"))["spec"]["resourcetemplates"]
    assert run["metadata"]["annotations"]["sextant.dev/node-loopback-registry"] == "1/default/a"


async def test_an_open_registry_that_pods_reach_past_the_node_needs_a_yes(project, client, tmp_path):
    async with serving(tmp_path, host="127.0.0.2") as served:
        await init(project, None, registry=served.address)
        with pytest.raises(DevError, match="lack of an approval"):
            await init(project, client, registry=served.address)
        said = await init(project, client, registry=served.address, trust=Trust(approves_all=True))
    assert "can overwrite any image" in said


async def test_an_open_registry_with_tls_is_refused_unless_the_limit_is_lifted(project, client, tmp_path):
    Authority(tmp_path)
    pair = {"tls_certificate": str(tmp_path / "server.pem"), "tls_key": str(tmp_path / "server.key")}
    async with serving(tmp_path, **pair) as served:
        await init(project, None, registry=served.address)
        with pytest.raises(DevError, match="has TLS and no login"):
            await init(project, client, registry=served.address)
        file = project / ".tekton/triggers.yaml"
        file.write_text(re.sub(r"(node-loopback-registry:).*", r'\1 ""', file.read_text()))
        with pytest.raises(DevError, match="lack of an approval"):
            await init(project, client, registry=served.address)
