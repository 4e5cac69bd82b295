"""The registry as a proxy for dependencies, with the real ``go`` and ``pip``."""

import contextlib
import json
import os
import shutil

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.programs import run_program
from sextant._shared.images.building.python import pip_command
from sextant._shared.images.registry.audit import verify_log
from sextant._shared.images.registry.dependencies.errors import ProxyError
from sextant._shared.images.registry.dependencies.python import parse_page
from sextant._shared.images.registry.dependencies.rules import Rules
from sextant._shared.images.registry.dependencies.sumdb import _tile_number
from sextant._shared.wire.http.client import HttpClient
from tests.support.package_indexes import DATABASE, PackageIndex, zipped
from tests.support.peers import peer
from tests.support.registries import serving

MODULE, PLACE = "example.com/Greet", "go/example.com/!greet/@v"


@pytest.fixture
def index(tmp_path):
    index = PackageIndex(tmp_path / "upstream")
    for version in ("1.0.0", "1.1.0"):
        index.add_module(MODULE, f"v{version}", "package greet\n")
        index.add_wheel("my_greet", version)
    return index


async def get(served, path):
    client = HttpClient(f"http://{served.address}")
    try:
        reply = await client.request("GET", f"/{path}")
    finally:
        await client.close()
    return reply.status, reply.body.decode(errors="replace")


def records(served, action):
    verify_log(served.directory / "audit.jsonl")
    lines = map(json.loads, (served.directory / "audit.jsonl").read_text().splitlines())
    return [line for line in lines if line["action"] == f"dependency-{action}"]


async def go_get(served, index, version):
    """Run ``go get`` in a new module with empty caches. It checks the database's proofs itself, through the proxy."""
    shutil.rmtree(home := served.root / "go", ignore_errors=True)
    (home / "m").mkdir(parents=True)
    (home / "m/go.mod").write_text("module m\n\ngo 1.21\n")
    env = {"GOPROXY": f"http://{served.address}/go", "GOSUMDB": index.sumdb, "GOPATH": str(home), "GOENV": "off"}
    env |= {"GOMODCACHE": "", "GOFLAGS": "-modcacherw", "GOTOOLCHAIN": "local", "GONOSUMDB": "", "GOPRIVATE": ""}
    done = await run_program(peer("go"), "-C", str(home / "m"), "get", f"{MODULE}@{version}", env=env)
    return done.code, done.err.decode()


async def pip_download(served, requirement):
    options = ["--isolated", "--no-cache-dir", "--retries=0", f"--index-url=http://{served.address}/pypi/simple"]
    shutil.rmtree(wheels := served.root / "wheels", ignore_errors=True)
    command = [*pip_command(), "download", *options, f"--dest={wheels}", requirement]
    done = await run_program(*command, env={"PIP_CONFIG_FILE": os.devnull})
    return [wheel.name for wheel in wheels.iterdir()], done.err.decode()


@pytest.mark.slow
async def test_go_needs_no_upstream_the_second_time_and_obeys_the_rules(tmp_path, index):
    with index.serving() as settings:
        async with serving(tmp_path, **settings, deny_dependency=("go:example.com/greet@v1.1.*",)) as served:
            assert await go_get(served, index, "latest") == (
                0,
                f"go: downloading {MODULE} v1.0.0\ngo: added {MODULE} v1.0.0\n",
            )
            code, text = await go_get(served, index, "v1.1.0")
            assert (code, "v1.1.0 is denied by the registry's rule 'go:example.com/greet@v1.1.*'" in text) == (1, True)
    async with serving(tmp_path, **settings) as served:
        assert (await go_get(served, index, "v1.0.0"))[0] == 0
        assert (await get(served, f"{PLACE}/v1.1.0.zip"))[0] == 502
    async with serving(tmp_path, **settings, allow_dependency=("go:golang.org/x",)) as served:
        assert (await get(served, f"{PLACE}/v1.0.0.zip"))[0] == 403
    fetched = {(one["file"], one["version"], one["verified_by"]) for one in records(served, "fetch")}
    assert fetched == {("mod", "v1.0.0", DATABASE), ("zip", "v1.0.0", DATABASE)}
    assert [one["package"] for one in records(served, "pull")] == [MODULE] * 2
    assert records(served, "denied")


@pytest.mark.slow
async def test_gos_probes_of_an_allowed_modules_parents_are_no_denials(tmp_path, index):
    with index.serving() as settings:
        async with serving(tmp_path, **settings, allow_dependency=(f"go:{MODULE}",)) as served:
            for version in ("v1.0.0", "latest"):
                assert (await go_get(served, index, version))[0] == 0
            for path in ("@v/list", "@v/v1.0.0.zip", "gre/@v/list"):
                assert (await get(served, f"go/example.com/{path}"))[0] == 403
    assert {one["package"] for one in records(served, "probe")} == {"example.com"}
    assert [one["package"] for one in records(served, "denied")] == ["example.com", "example.com/gre"]


@pytest.mark.ci
async def test_pip_needs_no_upstream_the_second_time_and_obeys_the_rules(tmp_path, index):
    older = ["my_greet-1.0.0-py3-none-any.whl"]
    with index.serving() as settings:
        settings["deny_dependency"] = ("pypi:My.Greet >=1.1", "pypi:evil*")
        async with serving(tmp_path, **settings) as served:
            assert (await pip_download(served, "my-greet"))[0] == older
            wheels, text = await pip_download(served, "my-greet==1.1.0")
            assert (wheels, "1.1.0+is+denied+by+the+registry" in text) == ([], True)
            assert [(await get(served, f"pypi/simple/{name}/"))[0] for name in ("Evil_Twin", "absent")] == [403, 404]
    async with serving(tmp_path, **settings) as served:
        assert (await pip_download(served, "my-greet"))[0] == older
    assert [one["file"] for one in records(served, "fetch")] == older


@pytest.mark.slow
async def test_what_does_not_match_its_checksum_is_neither_served_nor_cached(tmp_path, index):
    lookup = f"go/sumdb/{DATABASE}/lookup/example.com/!greet@v1.1.0"
    archive, wheel = f"{PLACE}/v1.1.0.zip", "my_greet-1.0.0-py3-none-any.whl"
    record = (index.root / lookup).read_text()
    with index.serving() as settings:
        async with serving(tmp_path, **settings) as served:
            for name, data, path, reason in [
                (lookup, record.replace("h1:", "h1:x"), archive, "does not contain the record"),
                (lookup, record.replace("\n302\n", "\n303\n"), archive, "not signed by its key"),
                (archive, zipped({"a": "b"}), archive, "checksum mismatch"),
                (archive, "junk", archive, "cannot be read"),
                (f"{PLACE}/v1.1.0.mod", "module other", f"{PLACE}/v1.1.0.mod", "checksum mismatch"),
                (f"files/{wheel}", "junk", f"pypi/simple/my-greet/{wheel}", "checksum mismatch"),
            ]:
                genuine = (index.root / name).read_bytes()
                index.write(name, data)
                status, text = await get(served, path)
                assert (status, reason in text) == (502, True), text
                index.write(name, genuine)
            assert [(await get(served, path))[0] for path in (archive, f"pypi/simple/my-greet/{wheel}")] == [200, 200]
            assert len(records(served, "rejected")) == 6
            index.write("go/example.com/own/@v/v1.0.0.mod", "module example.com/own")
            assert "see --go-private" in (await get(served, "go/example.com/own/@v/v1.0.0.mod"))[1]
            assert (await get(served, "go/a/../../simple/@v/list"))[0] == 307
            assert (await get(served, "simple/@v/list"))[0] == 404
        async with serving(tmp_path, **settings, go_private=("*.com/own",)) as served:
            assert await get(served, "go/example.com/own/@v/v1.0.0.mod") == (200, "module example.com/own")


async def test_a_link_to_another_local_server_is_not_followed(tmp_path, index):
    with index.serving() as settings, PackageIndex(index.root).serving() as other:
        link = other["go_upstream"].replace("/go", f"/files/x-1.zip#sha256={'0' * 64}")
        index.write("simple/x/index.html", f'<a href="{link}">x</a>')
        async with serving(tmp_path, **settings) as served:
            assert "egress policy denies" in (await get(served, "pypi/simple/x/x-1.zip"))[1]


def test_rules():
    rules = Rules(["go:github.com/*/lib", "go:golang.org/x/", "pypi:a<2"], ["go:golang.org/x/exp"])
    allowed = [
        name
        for name in ("github.com/a/lib/v2", "github.com/a/library", "golang.org/x/EXP")
        if not rules.refusal("go", name)
    ]
    assert allowed == ["github.com/a/lib/v2"]
    assert [bool(rules.refusal("pypi", *case)) for case in [("a",), ("a", "1.0rc1"), ("a", "2"), ("b",)]] == [
        False,
        False,
        True,
        True,
    ]
    for wrong in ("requests", "npm:a", "pypi:a=1", "pypi:a@1", "go:a@1.0.0"):
        with pytest.raises(ConfigError, match="the rule"):
            Rules([], [wrong])


PAGE = b'{"files": [{"filename": "a-1.zip", "url": "../f/a 1.zip#x", "hashes": {}, "yanked": "bad"}]}'
HTML = b'<base href="/i/"><a href="f/a-1.zip#sha256=00" data-yanked data-requires-python="&gt;3">a</a><![x]>'


def test_pages_in_json_and_html_and_the_paths_of_tiles():
    assert [(one.url, one.yanked) for one in parse_page(PAGE, "https://h/s/a/")] == [("https://h/s/f/a%201.zip", "bad")]
    (file,) = parse_page(HTML[:-6], "https://h/s/a/")
    assert (file.url, file.yanked, file.requires_python) == ("https://h/i/f/a-1.zip", True, ">3")
    assert [*map(_tile_number, (7, 1234067))] == ["007", "x001/x234/067"]


@pytest.mark.slow
@given(st.sampled_from([PAGE, HTML]), st.integers(0, 100), st.binary(max_size=4))
def test_a_damaged_page_is_read_or_refused(page, at, new):
    with contextlib.suppress(ProxyError):
        assert all(one.url.isascii() for one in parse_page(page[:at] + new + page[at + 2 :], "https://h/s/a/"))


async def test_the_record_of_another_version_is_not_cached_as_the_answer(tmp_path, index):
    lookup = index.root / f"go/sumdb/{DATABASE}/lookup/example.com/!greet@v1.0.0"
    right = lookup.read_bytes()
    lookup.write_bytes(lookup.with_name("!greet@v1.1.0").read_bytes())
    with index.serving() as settings:
        async with serving(tmp_path, **settings) as served:
            assert (await get(served, f"{PLACE}/v1.0.0.zip"))[0] == 502
            lookup.write_bytes(right)
            assert (await get(served, f"{PLACE}/v1.0.0.zip"))[0] == 200


async def test_rules_see_the_version_of_a_source_distribution_as_pip_does(tmp_path, index):
    files = {"old-2.0-1.tar.gz": 403, "old-2.1-beta.zip": 403, "old-1.0-3.tar.gz": 200, "Old-0.9.tar.bz2": 200}
    for file in files:
        index.add_distribution(file, b"sources")
    with index.serving() as settings:
        async with serving(tmp_path, **settings, deny_dependency=("pypi:old>=2",)) as served:
            assert {file: (await get(served, f"pypi/simple/old/{file}"))[0] for file in files} == files


@pytest.mark.slow
@pytest.mark.parametrize("loose", [{"go_sumdb": "off"}, {"go_private": ("example.com",)}], ids=["off", "private"])
async def test_what_was_cached_unverified_is_verified_before_it_is_served(tmp_path, index, loose):
    forged = {f"{PLACE}/v1.1.0.zip": zipped({"a": "b"}), f"{PLACE}/v1.1.0.mod": "module other"}
    genuine = {name: (index.root / name).read_bytes() for name in forged}
    paths = [f"{PLACE}/v1.0.0.zip", *forged]

    async def statuses():
        return [(await get(served, path))[0] for path in paths]

    with index.serving() as settings:
        for name, data in forged.items():
            index.write(name, data)
        async with serving(tmp_path, **settings | loose) as served:
            assert await statuses() == [200, 200, 200]
        for name, data in genuine.items():
            index.write(name, data)
        async with serving(tmp_path, **settings) as served:
            assert await statuses() == [200, 502, 502]
            assert await statuses() == [200, 200, 200]
            assert (await get(served, paths[2]))[1] == genuine[paths[2]].decode()
    assert ["the cache had" in one["reason"] for one in records(served, "rejected")] == [True, True]


async def test_a_package_that_is_no_module_is_still_missing_without_the_upstream(tmp_path, index):
    asked, other = (f"go/example.com/!greet/{package}/@v/v1.0.0.info" for package in ("cmd", "other"))
    with index.serving() as settings:
        async with serving(tmp_path, **settings) as served:
            assert (await get(served, asked))[0] == 404
    async with serving(tmp_path, **settings) as served:
        assert [(await get(served, path))[0] for path in (asked, other)] == [404, 502]
