"""Fetching what a commit refers to: charts, artifacts and Git repositories."""

import hashlib
import json
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._tools.plan import tools
from sextant._tools.plan.gitops import charts, files, repositories, versions
from sextant._tools.plan.gitops.downloads import Downloads
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.gitops.repository import Repository
from sextant._tools.plan.gitops.sources import same_url
from sextant._tools.plan.tools import UnavailableError
from tests.support.gitops_sources import archive, chart_files, commit, git, offline_sources, web_server, write_tree

VERSIONS = ["0.0.3", "0.0.4", "0.2.3", "0.3.0", "1.2.3", "v1.2.10", "1.3.0", "2.0.0-rc.2", "2.0.0-rc.10", "latest"]


def version_of(chart):
    return files.mapping((chart / "Chart.yaml").read_bytes(), "Chart.yaml")["version"]


def test_the_highest_version_in_a_range_is_chosen():
    expected = {
        **dict.fromkeys(["", "*", "1.x", "^1.2.3", ">= 1.0, <2", ">1.2", "0.2.3 || ~1"], "1.3.0"),
        **dict.fromkeys(["1.2.10", "~1.2.3", "1.2", "1.2.*", "<=1.2", "1.0 - 1.2", "!=1.3.0", "<1.3"], "v1.2.10"),
        **dict.fromkeys([">1", "1.2.4", "main", ">="]),
        "^0.2.1": "0.2.3",
        "^0.0.3": "0.0.3",
        "^0": "0.3.0",
        ">=1.0.0-0": "2.0.0-rc.10",
        "latest": "latest",
    }
    assert {wanted: versions.highest(VERSIONS, wanted) for wanted in expected} == expected


def test_any_range_selects_the_same_in_any_order():
    chance = random.Random(1)
    for _ in range(300):
        wanted = "".join(chance.choices([*"012..x*^~<>=-, v", "||", "rc"], k=chance.randrange(7)))
        assert versions.highest(chance.sample(VERSIONS, len(VERSIONS)), wanted) == versions.highest(VERSIONS, wanted)


def test_the_spellings_of_a_repository_are_one():
    for url in ("git@git.test:Org/app.git", "ssh://git@git.test:22/org/app", "https://me:pw@git.test/org/app.git/"):
        assert same_url(url, "https://git.test/org/app")
    assert not same_url("https://git.test/org/app2", "https://git.test/org/app")


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("http://169.254.0.9/", "link-local"),
        ("http://[::ffff:169.254.0.9]/", "link-local"),
        ("http://0x7f000001:81/", "loopback"),
        ("https://user:hunter2@charts.test/", "without a login"),
        ("file:///srv/charts", "only HTTP"),
    ],
)
def test_the_check_of_an_address_needs_no_connection(url, reason):
    with pytest.raises(UnavailableError, match=reason) as raised:
        Downloads({}).check(url)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("name", ["../outside", "link", "absent/../link", "absent/../loop/../link", ".git/config"])
def test_a_path_does_not_leave_its_tree(tmp_path, name):
    (tmp_path / "outside").write_text("private")
    tree = write_tree(tmp_path / "tree", {"link": tmp_path / "outside", "loop": Path("loop"), ".git/config": "token"})
    with pytest.raises(UnavailableError, match="leads outside"):
        files.inside(tree, tree, name)


def test_a_submodule_that_is_absent_is_not_a_fault_of_the_commit(tmp_path):
    tree = write_tree(tmp_path, {".gitmodules": '[submodule "x"]\n\tpath = vendor/x\n'})
    with pytest.raises(UnavailableError, match="submodule"):
        files.inside(tree, tree, "vendor/x/base")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_documents_are_read_in_any_encoding_and_errors_quote_nothing(encoding):
    text = "---\r\n{apiVersion: v1, kind: List, items: [{apiVersion: v1, kind: Pod, metadata: {name: é}}]}\r\n---\r\n"
    assert [obj["metadata"] for obj in files.documents(text.encode(encoding), "a")] == [{"name": "é"}]
    with pytest.raises(RenderError, match=r"^a: line 4 is not valid YAML$"):
        files.documents(f"{text}password: *hunter2".encode(encoding), "a")


def test_an_archive_stays_in_its_folder_and_its_limit(monkeypatch):
    with pytest.raises(UnavailableError, match="leads outside"):
        files.unpack(archive({"../../file": "x"}), "a", files.Allowance("a"))
    monkeypatch.setattr(files, "MAX_BYTES", 1 << 20)
    with pytest.raises(UnavailableError, match="more than 1 MiB"):
        files.unpack(archive({"zeros": bytes(2 << 20)}), "a", files.Allowance("a"))


@pytest.mark.parametrize(
    "index",
    [
        "entries:\n  web:\n  - version: 1.10\n    urls:\n    - a.tgz\n  zoo:\n  - {version: 9.0.0, urls: [z]}\n",
        "entries:\n  web:\n  - {version: 1.0.0, urls: [z]}\n# newer\n  - {version: 1.10, urls: [a.tgz]}\n",
        "entries:\n  web:\n  - version: 1.10\n    urls:\n    - a.tgz",
        '{"entries": {"web": [{"version": "1.10", "urls": ["a.tgz"]}]}}',
    ],
)
def test_an_index_is_read_in_any_layout(index):
    assert repositories.url_in_index(index.encode(), "https://c.test/x", "web", ">1.9") == "https://c.test/x/a.tgz"


async def test_a_chart_is_fetched_once_from_a_mirror(tmp_path):
    pages = {
        "/index.yaml": {"entries": {"web": [{"version": "1.2.0", "urls": ["web.tgz"]}]}},
        "/web.tgz": lambda _: (302, {"Location": "/moved"}, ""),
        "/moved": archive(chart_files("web", "1.2.0")),
    }
    with web_server(pages) as (url, seen):
        async with offline_sources(tmp_path, {"https://charts.test": url}) as sources:
            assert version_of(await sources.chart("https://charts.test/", "web", "1.x")) == "1.2.0"
            assert version_of(await sources.chart("https://charts.test", "web", "1.2.0")) == "1.2.0"
            with pytest.raises(UnavailableError, match="not in its --source"):
                await sources.chart("https://charts.test", "web", "2.x")
            with pytest.raises(UnavailableError, match="offline"):
                await sources.chart("https://other.test", "web", "1.x")
    assert seen == [(path, None) for path in pages]


async def test_neither_a_redirect_nor_a_name_leads_to_a_local_server():
    with web_server({"/": "private"}) as (private, seen):
        by_name = private.replace("127.0.0.1", "localhost")
        with web_server({"/a": lambda _: (302, {"Location": by_name}, "")}) as (mirror, _):
            downloads = Downloads({"https://files.test": mirror})
            for url in ("https://files.test/a", private, by_name):
                with pytest.raises(UnavailableError, match="loopback"):
                    await downloads.file(url)
            await downloads.close()
    assert not seen


async def test_a_registry_is_read_with_an_anonymous_token(tmp_path):
    blob = archive(chart_files("web", "1.2.0+b"))
    layer = {"mediaType": "application/vnd.cncf.helm.chart.content.v1.tar+gzip"}
    layer["digest"] = f"sha256:{hashlib.sha256(blob).hexdigest()}"

    def tags(request):
        if request.headers["Authorization"] != "Bearer guest":
            return 401, {"WWW-Authenticate": f'Bearer realm="{url}/token",scope="repository:c/web:pull"'}, ""
        if "last" in request.path:
            return 200, {}, '{"tags": ["1.2.0_b"]}'
        return 200, {"Link": '</v2/c/web/tags/list?last=1.0.0>; rel="next"'}, '{"tags": ["1.0.0"]}'

    pages = {
        "/token": '{"token": "guest"}',
        "/v2/c/web/tags/list": tags,
        "/v2/c/web/manifests/1.2.0_b": json.dumps({"layers": [layer]}),
        "/v2/c/web/manifests/sha256:00": json.dumps({"layers": [layer]}),
        f"/v2/c/web/blobs/{layer['digest']}": lambda _: (307, {"Location": f"{storage}/blob"}, ""),
    }
    with web_server(pages) as (url, _), web_server({"/blob": blob}) as (storage, seen):
        async with offline_sources(tmp_path, {"oci://registry.test": url, "https://s.test": storage}) as sources:
            assert version_of(await sources.chart("oci://registry.test/c", "web", "1.x")) == "1.2.0+b"
            assert version_of(await sources.artifact("oci://registry.test/c/web", "*") / "chart") == "1.2.0+b"
            with pytest.raises(UnavailableError, match="does not match its digest"):
                await sources.chart("oci://registry.test/c", "web", "sha256:00")
    assert set(seen) == {("/blob", None)}


@pytest.mark.parametrize(
    "contents",
    [
        chart_files("web", dependencies=[{"name": "other", "repository": "file://../outside"}]),
        {**chart_files("web"), "files/link": Path("../../outside/Chart.yaml")},
        {**chart_files("web"), "charts/link": Path("../../outside")},
    ],
)
async def test_a_chart_takes_nothing_from_outside(tmp_path, contents):
    write_tree(tmp_path / "outside", chart_files("other"))
    tree = write_tree(tmp_path / "tree", contents)
    async with offline_sources(tmp_path) as sources:
        with pytest.raises(UnavailableError, match="leads outside"):
            await sources.local_chart(tree, tree)


@pytest.mark.parametrize("schema", ['{"items": [{"\\u0024ref": "other.json"}]}', '{"$schema": "https://a.test/s"}'])
def test_a_schema_that_names_another_document_is_removed(schema):
    own = b'{"$ref":"#/definitions/a"}'
    subchart = archive({**chart_files("sub"), "values.schema.json": schema})
    contents = {"values.schema.json": own, "charts/sub.tgz": subchart}
    assert charts.confine_schemas(contents, files.Allowance("a"))
    assert charts.unpacked(contents["charts/sub.tgz"], "a", files.Allowance("a"))["values.schema.json"] == b"{}"
    assert contents["values.schema.json"] == own


@pytest.mark.slow
async def test_a_commit_is_exported_whole(tmp_path):
    clone = commit(tmp_path / "clone", {"a": "1", "link": Path("a"), ".gitattributes": "a export-ignore"}, "v1.0.0")
    commit(clone, {"a": "2"}, "v2.0.0")
    async with offline_sources(tmp_path, {"https://git.test/app": clone}) as sources:
        assert (await sources.git("git@git.test:app.git") / "a").read_text() == "2"
        assert (await sources.git("https://git.test/app", semver="1.x") / "link").read_text() == "1"
        assert (await sources.export(clone, "HEAD~1") / "a").read_text() == "1"
        with pytest.raises(UnavailableError, match="no revision gone"):
            await sources.git("https://git.test/app", "gone")
        with pytest.raises(RenderError, match="not the name of a branch"):
            await sources.git("https://git.test/app", "--help")


@pytest.mark.slow
async def test_a_branch_of_another_repository_may_look_like_a_range(tmp_path):
    url = "https://git.test/app"
    clone = commit(tmp_path / "clone", {"a": "tag"}, "v1.0.0")
    commit(clone, {"a": "branch"})
    for name in ("1.x", "2.x"):
        git(clone, "update-ref", f"refs/remotes/origin/{name}", "HEAD")
    async with offline_sources(tmp_path, {url: clone}) as sources:
        assert (await sources.git(url, "1.x") / "a").read_text() == "branch"  # as kustomize asks
        repository = Repository(tmp_path, [], sources)
        for revision, expected in {"refs/heads/1.x": "branch", "2.x": "branch", "1.x": "tag", ">=1": "tag"}.items():
            assert (await repository.other_tree(url, revision) / "a").read_text() == expected


@pytest.mark.slow
async def test_git_fetches_without_the_users_credentials(tmp_path, monkeypatch):
    clone = commit(tmp_path / "clone", {"a": "1"}, "v1.0.0")
    home = {".netrc": "default login me password pw", ".gitconfig": "[http]\nextraHeader = Authorization: mine"}
    monkeypatch.setenv("HOME", str(write_tree(tmp_path / "home", home)))

    def upload_pack(request):
        body = request.rfile.read(int(request.headers["Content-Length"] or 0))
        command = ["git", "upload-pack", "--stateless-rpc", *([] if body else ["--advertise-refs"]), clone]
        env = {**os.environ, "GIT_PROTOCOL": "version=2"}
        answer = subprocess.run(command, input=body, env=env, capture_output=True, check=True).stdout
        return 200, {"Content-Type": f"application/x-git-upload-pack-{'result' if body else 'advertisement'}"}, answer

    pages = dict.fromkeys(["/app/info/refs", "/app/git-upload-pack"], upload_pack)
    pages["/private/info/refs"] = lambda _: (401, {"WWW-Authenticate": 'Basic realm="git"'}, "")
    with web_server(pages) as (url, seen):
        async with offline_sources(tmp_path, {"https://git.test": url.replace("127.0.0.1", "localhost")}) as sources:
            assert (await sources.git("https://git.test/app", semver="*") / "a").read_text() == "1"
            with pytest.raises(UnavailableError, match="cannot fetch"):
                await sources.git("https://git.test/private")
    assert {authorization for _, authorization in seen} == {None}


async def test_a_program_is_ended_at_its_limits(tmp_path, monkeypatch):
    monkeypatch.setattr(tools, "_MAX_OUTPUT_BYTES", 1 << 20)
    with pytest.raises(UnavailableError, match="printed more than 1 MiB"):
        await tools.Tools(tmp_path).run(sys.executable, ["-Sc", "while True: print('x' * 9999)"])
    monkeypatch.setattr(tools, "DEADLINE_SECONDS", 1)
    with pytest.raises(UnavailableError, match="did not finish"):
        await tools.Tools(tmp_path).run(sys.executable, ["-Sc", "import time; time.sleep(600)"])


def test_deep_nesting_is_refused():
    with pytest.raises(UnavailableError, match="nested more than"):
        files.mapping(b"a: " + b"[" * 900 + b"]" * 900, "values.yaml")


async def test_a_commit_cannot_bring_its_own_repository(tmp_path):
    checkout = write_tree(tmp_path / "checkout", {".git/HEAD": "", "inner/HEAD": "ref: refs/heads/main"})
    async with offline_sources(tmp_path, {"https://git.test/app": checkout}) as sources:
        with pytest.raises(UnavailableError, match="bare repository inside a checkout"):
            await sources.git("https://git.test/app/inner")


def test_a_directive_stays_with_its_document():
    text = b"%YAML 1.1\n# note\n---\na: 1\n...\n%YAML 1.1\n%TAG !e! tag:example.com,2000:\n---\nb: 2\n---\nc: 3\n"
    assert [value for _, value, _ in files.split_documents(text, "a.yaml") if value] == [{"a": 1}, {"b": 2}, {"c": 3}]
