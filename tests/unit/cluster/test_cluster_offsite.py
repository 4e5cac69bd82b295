"""Backups to a bucket and their encryption, through the commands, against a mock of S3."""

import contextlib
import json
import os
import random
import shutil
import signal
import ssl
import subprocess

import click
import pytest
from pyrage import x25519

from sextant._cluster.layout import Layout
from sextant._cluster.offsite import bucket
from sextant._cluster.offsite.locations import own_series
from sextant._cluster.supervision import backup_schedule
from sextant._cluster.supervision.backup_schedule import backup_metrics, backup_problem, read_schedule
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.consent import UnansweredError
from sextant._shared.foundation.errors import SextantError
from sextant._tools.cli.commands.backup import backup, restore
from tests.support.certificates import Authority
from tests.support.cli_runner import CliRunner
from tests.support.peers import peer
from tests.support.s3_servers import ACCESS_KEY, BUCKET, SECRET_KEY, mock_s3, s3_environment

pytestmark = pytest.mark.ci

FOLDER = f"s3://{BUCKET}/edge1"
ROWS = random.Random(1).randbytes(2_500_000)


@pytest.fixture
def s3(monkeypatch, tmp_path):
    with mock_s3() as server:
        monkeypatch.setattr(os, "environ", os.environ.copy())  # the commands export the cluster's proxy
        os.environ.update(s3_environment(server.url))
        monkeypatch.setattr(bucket, "PART_BYTES", 1 << 20)
        monkeypatch.setattr("sextant._cluster.supervision.backups.done_as_root", lambda *_: False)
        monkeypatch.chdir(tmp_path)
        yield server


@pytest.fixture
def key(tmp_path):
    identity = x25519.Identity.generate()
    (tmp_path / "key.txt").write_text(f"\ufeff# created today\r\n{identity}\r\n")
    return str(identity.to_public())


def site(root, rows=b"rows"):
    layout = Layout(root).create()
    layout.store.mkdir(exist_ok=True)
    (layout.store / "log").write_bytes(rows)
    return layout


def run(command, root, *words):
    if command is backup and not {"-r", "--verify"} & set(words) and not (root / "backup.yaml").exists():
        words = (*words, "--unencrypted")
    result = CliRunner().invoke(
        command, [*words, "--data-dir", str(root)], catch_exceptions=False, standalone_mode=False
    )
    return result.output


def numbers(s3):
    return sorted(int(name.split("-")[2]) for name in s3.objects)


def test_an_encrypted_backup_is_uploaded_in_parts_and_the_newest_restored_over_a_broken_link(s3, key, tmp_path):
    for rows in (b"older", ROWS):
        layout = site(tmp_path / "a", rows)
        assert f"uploaded: {FOLDER}/sextant-" in run(backup, layout.root, FOLDER, "-r", key)
    assert sum("partNumber" in target for target in s3.targets) == 1 + 3
    assert all(data.startswith(b"age-encryption.org/v1\n") for _, data in s3.objects.values())
    assert not list(tmp_path.glob("s3*")) + list(layout.run.glob("transfer/*"))
    with pytest.raises(SextantError, match=r"is encrypted: .* --identity"):
        run(restore, tmp_path / "b", FOLDER)
    s3.cuts = 2
    run(restore, tmp_path / "b", FOLDER, "-i", "key.txt")
    assert ((tmp_path / "b/store/log").read_bytes(), s3.cuts) == (ROWS, 0)
    with pytest.raises(SextantError, match="there is a cluster in"):
        run(restore, tmp_path / "b", FOLDER)


@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.long(but_every=2)
def test_an_upload_needs_no_local_room_and_is_aborted_if_the_backup_fails_late(s3, key, tmp_path, is_encrypted):
    def measure(_method, _query):
        with contextlib.suppress(FileNotFoundError):
            staged.extend(path.stat().st_size for path in layout.run.glob("transfer/backup*"))

    staged = []
    layout = site(tmp_path / "a", ROWS)
    s3.refused = measure
    words = (FOLDER, "--keep", "1", *("-r", key) * is_encrypted)
    run(backup, layout.root, *words)
    assert set(staged) == {0}
    (layout.store / "00000001.log").write_text("garbage")
    with pytest.raises(SextantError, match=r"the store in .* is damaged"):
        run(backup, layout.root, *words)
    assert (numbers(s3), s3.uploads) == ([1], {})
    assert "verified: " in run(backup, tmp_path / "elsewhere", "--verify", FOLDER, "-i", "key.txt")
    assert not (tmp_path / "elsewhere").exists()


def test_a_download_that_a_server_begins_anew_is_not_taken_for_resumed(s3, tmp_path):
    run(backup, site(tmp_path / "a", ROWS).root, f"{FOLDER}/b.tar")
    s3.cuts, s3.knows_ranges = 1, False
    with pytest.raises(SextantError, match="but the server sent"):
        run(restore, tmp_path / "b", FOLDER)


def test_a_bucket_gets_no_unencrypted_archive_unless_that_is_chosen(s3, key, tmp_path):
    layout = site(tmp_path / "a")
    for schedule in ({}, {"directory": FOLDER}, {"directory": "s3://another", "unencrypted": True}):
        (layout.root / "backup.yaml").write_text(json.dumps(schedule))
        with pytest.raises(SextantError, match=r"would get the cluster's keys unencrypted: .* --unencrypted"):
            run(backup, layout.root, FOLDER)
    (layout.root / "backup.yaml").write_text(json.dumps({"directory": FOLDER}))
    assert "set 'unencrypted: true'" in backup_problem(layout)
    assert not s3.objects
    for schedule in ({"directory": FOLDER, "unencrypted": True}, {"recipients": [key]}):
        (layout.root / "backup.yaml").write_text(json.dumps(schedule))
        run(backup, layout.root, FOLDER)
    assert [data.startswith(b"age-") for _, data in s3.objects.values()] == [False, True]


def test_a_named_archive_is_not_replaced_unasked(s3, tmp_path):
    url = f"S3://{BUCKET}/día 1/b.tar.gz"
    run(backup, site(tmp_path / "a", b"older").root, url)
    with pytest.raises(UnansweredError, match="may be replaced: add --yes"):
        run(backup, site(tmp_path / "a").root, url)
    run(backup, tmp_path / "a", url, "-y")
    assert list(s3.objects) == ["día 1/b.tar.gz"]
    run(restore, tmp_path / "b", f"s3://{BUCKET}/día 1/b.tar.gz")
    assert (tmp_path / "b/store/log").read_bytes() == b"rows"


def test_retention_deletes_only_this_clusters_backups_and_only_after_a_success(s3, tmp_path):
    layout = site(tmp_path / "a")
    s3.put("edge1/sextant-00000000-000099-20200101T000000Z.tar.gz", b"")
    for _ in range(3):
        run(backup, layout.root, FOLDER, "--keep", "2")
    assert numbers(s3) == [2, 3, 99]
    s3.refused = lambda method, _query: method == "PUT"
    with pytest.raises(SextantError, match=r"cannot upload .*AccessDenied"):
        run(backup, layout.root, FOLDER, "--keep", "1")
    assert (numbers(s3), s3.uploads) == ([2, 3, 99], {})
    s3.refused = lambda method, _query: method == "DELETE"
    assert "warning: cannot delete" in run(backup, layout.root, FOLDER, "--keep", "1")
    assert numbers(s3) == [2, 3, 4, 99]


def test_a_folder_that_has_lost_its_archives_is_named(s3, tmp_path):
    root = site(tmp_path / "a").root
    assert "vanished" not in run(backup, root, FOLDER)
    s3.objects.clear()
    assert f"written to {FOLDER}/ have vanished" in run(backup, root, FOLDER)


@pytest.mark.parametrize("name", ["last.tar.gz", "last.tar.gz.age"])
@pytest.mark.parametrize("has_target", [False, True])
def test_a_backup_replaces_the_target_of_a_link(key, tmp_path, name, has_target):
    link, target = tmp_path / name, tmp_path / "disk" / "archive"
    target.parent.mkdir()
    if has_target:
        target.write_bytes(b"old")
    link.symlink_to("disk/archive")
    is_encrypted = name.endswith(".age")
    run(backup, site(tmp_path / "a").root, str(link), "-y", *["-r", key] * is_encrypted)
    assert link.is_symlink()
    assert target.read_bytes().startswith(b"age-" if is_encrypted else b"\x1f\x8b")
    assert list(target.parent.iterdir()) == [target]


def test_a_link_to_an_absent_disk_fails_a_backup_and_stays(tmp_path):
    link = tmp_path / "last.tar.gz"
    link.symlink_to("absent/archive")
    with pytest.raises(SextantError, match="absent/archive cannot be written"):
        run(backup, site(tmp_path / "a").root, str(link))
    assert link.is_symlink()


def test_a_cloned_disk_begins_its_own_series_in_a_bucket(s3, tmp_path):
    root = site(tmp_path / "a").root
    run(backup, root, FOLDER)
    shutil.copytree(root, tmp_path / "clone")
    run(backup, root, FOLDER)
    originals = set(s3.objects)
    shutil.rmtree(root)
    (tmp_path / "clone").rename(root)
    assert "was not written from this data directory" in run(backup, root, FOLDER, "--keep", "1")
    assert "was not written" not in run(backup, root, FOLDER, "--keep", "1")
    assert (originals < set(s3.objects), len(s3.objects)) == (True, 3)


@pytest.mark.long
@pytest.mark.parametrize(("knows_conditions", "moment"), [(True, "POST"), (False, "PUT")])
def test_a_clones_archive_of_the_same_name_is_not_replaced(s3, tmp_path, knows_conditions, moment):
    def clone_finishes(method, query):
        if method == moment and "uploadId" in query and not s3.objects:
            s3.put(s3.uploads[query["uploadId"]][0], b"the clone's")

    root = site(tmp_path / "a").root
    s3.refused, s3.knows_conditions = clone_finishes, knows_conditions
    with pytest.raises(SextantError, match="exists already"):
        run(backup, root, FOLDER)
    run(backup, root, FOLDER, "--keep", "1")
    assert [data == b"the clone's" for _, data in s3.objects.values()] == [True, False]
    assert not s3.uploads


def test_a_clones_archive_of_the_same_number_is_not_deleted(s3, tmp_path):
    def clone_finishes(method, query):
        if method == "POST" and "uploadId" in query:
            s3.put(clones, b"the clone's")

    layout = site(tmp_path / "a")
    clones = f"edge1/{own_series(layout)}000001-20200101T000000Z.tar.gz"
    s3.refused = clone_finishes
    said = run(backup, layout.root, FOLDER, "--keep", "1")
    assert numbers(s3) == [1, 1]
    assert "was not written from this data directory" in said
    assert own_series(layout) not in clones


def test_a_terminated_upload_is_aborted_and_what_a_killed_one_left_is_cleaned_up(s3, key, tmp_path):
    def terminate(method, query):
        if query.get("partNumber") == "2":
            os.kill(os.getpid(), signal.SIGTERM)
        return method == "PUT" and query["partNumber"] != "1"

    layout = site(tmp_path / "a", ROWS)
    s3.refused = lambda method, _query: method in ("PUT", "DELETE")
    with pytest.raises(SextantError, match="AccessDenied"):
        run(backup, layout.root, FOLDER, "-r", key)
    assert len(s3.uploads) == 1
    s3.uploads["theirs"], s3.refused = ("edge1/sextant-00000000-000001-20200101T000000Z.tar.gz", []), terminate
    with pytest.raises(click.Abort):
        run(backup, layout.root, FOLDER, "-r", key)
    assert (list(s3.uploads), s3.objects, list(layout.run.glob("transfer/*"))) == (["theirs"], {}, [])


@pytest.mark.long
def test_the_newest_backup_is_a_successors_and_clusters_that_share_a_folder_must_be_told_apart(s3, tmp_path):
    first, second = site(tmp_path / "a", b"first"), site(tmp_path / "b", b"second")
    with pytest.raises(SextantError, match="there is no backup"):
        run(restore, tmp_path / "c", FOLDER)
    for layout in (first, first, second):
        run(backup, layout.root, FOLDER)
    assert "from another data directory" in run(restore, tmp_path / "c", FOLDER)
    assert (tmp_path / "c/store/log").read_bytes() == b"second"
    run(backup, first.root, FOLDER)
    with pytest.raises(SextantError, match="several clusters"):
        run(restore, tmp_path / "d", FOLDER)


@pytest.mark.parametrize("damage", ["cut", "cut at a chunk", "flipped", "other key"])
def test_a_damaged_encrypted_backup_restores_nothing(s3, key, tmp_path, damage):
    recipient = str(x25519.Identity.generate().to_public()) if damage == "other key" else key
    run(backup, site(tmp_path / "a", ROWS).root, "b.tar.age", "-r", recipient)
    data = (tmp_path / "b.tar.age").read_bytes()
    payload = data.index(b"\n", data.index(b"\n--- ") + 1) + 1 + 16
    cuts = {"cut": data[:-5], "cut at a chunk": data[: payload + 65552], "flipped": data[:-1] + bytes([data[-1] ^ 1])}
    (tmp_path / "b.tar.age").write_bytes(cuts.get(damage, data))
    with pytest.raises(SextantError, match="damaged, or was encrypted for another key"):
        run(restore, tmp_path / "b", "b.tar.age", "-i", "key.txt")
    assert not (tmp_path / "b/store/log").exists()


def test_the_standard_tool_opens_a_backup(s3, key, tmp_path):
    age = peer("age")
    run(backup, site(tmp_path / "a").root, "b.tar.gz.age", "-r", key)
    (tmp_path / "plain.txt").write_text((tmp_path / "key.txt").read_text().splitlines()[1])
    subprocess.run([age, "-d", "-i", "plain.txt", "-o", "b.tar.gz", "b.tar.gz.age"], check=True)
    assert subprocess.run(["tar", "xzOf", "b.tar.gz", "store/log"], check=True, capture_output=True).stdout == b"rows"


def test_an_ssh_key_encrypts_too(s3, tmp_path):
    from cryptography.hazmat.primitives import serialization as s
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    private = Ed25519PrivateKey.generate()
    (tmp_path / "id").write_bytes(private.private_bytes(s.Encoding.PEM, s.PrivateFormat.OpenSSH, s.NoEncryption()))
    public = private.public_key().public_bytes(s.Encoding.OpenSSH, s.PublicFormat.OpenSSH).decode()
    run(backup, site(tmp_path / "a").root, "b.age", "-r", f"{public} me@laptop")
    run(restore, tmp_path / "b", "b.age", "-i", "id")
    assert (tmp_path / "b/store/log").read_bytes() == b"rows"


@pytest.mark.parametrize(
    "url",
    [
        "gs://b/x",
        "https://u:hunter2@h/x",
        "s3:/b/x",
        "s3:b",
        "s3://",
        "s3://u:hunter2@b/x",
        "me@host:/x",
        "s3://b/x?y=1",
    ],
)
def test_other_urls_are_refused(s3, tmp_path, url):
    layout = site(tmp_path / "a")
    for command in (backup, restore):
        with pytest.raises(SextantError, match=r"cannot keep backups at|the key in") as refusal:
            run(command, layout.root, url)
        assert "hunter2" not in str(refusal.value)
    (layout.root / "backup.yaml").write_text(f"directory: '{url}'")
    with pytest.raises(ConfigError, match=r"cannot keep backups at|the key in"):
        read_schedule(layout)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("recipients: [AGE-SECRET-KEY-1HUNTER2]", "must be a public key"),
        ("s3: {region: x}", "needs a directory such as"),
        ("{directory: 's3://b', s3: {endpoint: 'minio:9000'}}", "the endpoint must be"),
        ("{directory: 's3://b', s3: {secret_key: HUNTER2}}", "given together"),
        ("directory: s3://b/x.tar", "names an archive"),
    ],
)
def test_an_invalid_schedule_is_reported_without_its_secrets(tmp_path, text, message):
    (tmp_path / "backup.yaml").write_text(text)
    assert message in (problem := backup_problem(Layout(tmp_path)))
    assert "HUNTER2" not in problem
    assert backup_metrics(Layout(tmp_path))[2:] == ["sextant_backup_last_attempt_failed 1"]


def test_missing_credentials_and_keys_are_named(s3, tmp_path):
    layout = site(tmp_path / "a")
    with pytest.raises(SextantError, match="needs a public key"):
        run(backup, layout.root, f"{FOLDER}/b.tar.gz.age")
    del os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
    with pytest.raises(SextantError, match=r"no credentials were found: set s3\.access_key"):
        run(backup, layout.root, FOLDER)


def test_a_server_is_trusted_only_with_its_ca(s3, tmp_path, monkeypatch):
    layout, tls = site(tmp_path / "a"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    Authority(layout.root)
    tls.load_cert_chain(layout.root / "server.pem", layout.root / "server.key")
    s3.socket = tls.wrap_socket(s3.socket, server_side=True)
    monkeypatch.setattr(bucket, "ATTEMPTS", 1)
    os.environ["AWS_ENDPOINT_URL"] = s3.url.replace("http:", "https:")
    with pytest.raises(SextantError, match="CERTIFICATE_VERIFY_FAILED"):
        run(backup, layout.root, FOLDER)
    (layout.root / "backup.yaml").write_text(f"{{directory: '{FOLDER}', unencrypted: true, s3: {{ca_file: ca.pem}}}}")
    run(backup, layout.root, FOLDER)
    assert numbers(s3) == [1]


def test_the_clusters_saved_proxy_is_used(s3, tmp_path):
    layout = site(tmp_path / "a")
    for name in ("HTTP_PROXY", "NO_PROXY", "http_proxy", "no_proxy"):
        os.environ.pop(name, None)
    (layout.root / "outbound.json").write_text(f'{{"version": 1, "variables": {{"HTTP_PROXY": "{s3.url}"}}}}')
    os.environ["AWS_ENDPOINT_URL"] = "http://s3.invalid"
    run(backup, layout.root, FOLDER)
    assert {target.partition(BUCKET)[0] for target in s3.targets} == {"http://s3.invalid/"}


@pytest.mark.parametrize("directory", [FOLDER, "backups"])
async def test_a_schedule_encrypts_keeps_and_measures(s3, key, tmp_path, monkeypatch, directory):
    async def in_this_process(layout, arguments, _floors):
        run(backup, layout.root, *arguments)

    layout = site(tmp_path / "a")
    assert backup_metrics(layout) == []
    monkeypatch.setattr(backup_schedule, "_run_backup", in_this_process)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 0)
    os.environ["AWS_ACCESS_KEY_ID"] = "another"
    login = f"s3: {{endpoint: '{s3.url}', access_key: {ACCESS_KEY}, secret_key: {SECRET_KEY}}}" * (directory == FOLDER)
    (layout.root / "backup.yaml").write_text(f"directory: {directory}\nkeep: 2\nrecipients: [{key}]\n{login}")
    for hours in (0, 23, 24, 48, 49):
        await backup_schedule.back_up_if_due(layout, read_schedule(layout), VirtualClock(hours * 3600))
    names = sorted([*s3.objects, *(file.name for file in layout.root.glob("backups/*"))])
    assert [(int(name.split("-")[2]), name[-4:]) for name in names] == [(2, ".age"), (3, ".age")]
    assert not (layout.root / "s3:").exists()
    assert [line for line in backup_metrics(layout) if not line.startswith("#")] == [
        "sextant_backup_last_attempt_failed 0",
        "sextant_backup_last_success_timestamp_seconds 172800",
        "sextant_backup_interval_seconds 86400",
    ]


def test_the_last_consistent_upload_stays(s3, tmp_path, monkeypatch):
    layout = site(tmp_path / "a")
    run(backup, layout.root, FOLDER, "--keep", "1")
    monkeypatch.setattr("sextant._cluster.offsite.retention.noted_inconsistency", lambda _layout: "pvc-1")
    for _ in range(2):
        run(backup, layout.root, FOLDER, "--keep", "1")
    assert numbers(s3) == [1, 3]
