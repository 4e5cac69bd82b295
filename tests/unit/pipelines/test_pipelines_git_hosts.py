"""Git hosts that redirect, or that have a company's certificate."""

import pytest

from sextant._cluster.addons.pipelines.git import GitError, GitRemote
from sextant._shared.wire.egress import EgressPolicy
from tests.support.certificates import Authority
from tests.support.git_servers import serving_git

pytestmark = pytest.mark.slow


def moved(repository, *also_trusted):
    url = f"{repository.scheme}://{repository.address}/moved"
    return GitRemote(url, EgressPolicy().trusting(repository.address, *also_trusted), "ci:sesame")


async def test_a_redirect_on_the_same_server_is_followed_with_the_login(tmp_path):
    with serving_git(tmp_path / "app.git") as repository:
        repository.password, commit = "sesame", repository.commit({"a": "text"})
        assert await moved(repository).references() == {"refs/heads/main": commit}
        repository.moved_to = "/app.git"
        assert await moved(repository).read("main", "a", 100) == (b"text", commit)
        repository.moved_to = "/moved"
        with pytest.raises(GitError, match="more than 3 redirects"):
            await moved(repository).references()
        repository.moved_to = "/sign-in?from="
        with pytest.raises(GitError, match="sign-in', which is not a repository"):
            await moved(repository).references()


async def test_another_server_must_be_permitted_and_gets_no_login(tmp_path):
    with serving_git(tmp_path / "old") as old, serving_git(tmp_path / "new") as new:
        old.moved_to, commit = new.url, new.commit({})
        with pytest.raises(GitError, match="which the egress policy denies"):
            await moved(old).references()
        assert new.requests == 0
        assert await moved(old, new.address).references() == {"refs/heads/main": commit}  # a password would be wrong


async def test_git_trusts_the_systems_roots_and_does_not_leave_tls(tmp_path, monkeypatch):
    authority = Authority(tmp_path, "issuing", parent=Authority(tmp_path, "root"))
    for name in ("GIT_SSL_CAINFO", "SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    with serving_git(tmp_path / "app.git", authority.server_tls().context()) as repository:
        remote, commit = GitRemote(repository.url, EgressPolicy().trusting(repository.address)), repository.commit({})
        with pytest.raises(GitError, match="certificate"):
            await remote.references()
        monkeypatch.setenv("SSL_CERT_FILE", authority.ca_file)
        assert await remote.references() == {"refs/heads/main": commit}
        repository.moved_to = repository.url.replace("https", "http")
        with pytest.raises(GitError, match="less secure"):
            await moved(repository).references()
