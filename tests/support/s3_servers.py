"""S3 servers for tests: a mock in a thread of the test, and the real SeaweedFS in a network namespace."""

import base64
import contextlib
import hashlib
import json
import subprocess
import sys
import threading
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit

from tests.support.clusters import until
from tests.support.peers import peer

ACCESS_KEY, SECRET_KEY, BUCKET = "site", "not-a-real-secret", "site-backups"
ISOLATED = {
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": "/dev/null",
    "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
}
"""Keeps botocore from the machine's own credentials."""


def s3_environment(endpoint):
    return ISOLATED | {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
    }


class MockS3(ThreadingHTTPServer):
    """One bucket. ``refused(method, query)`` picks requests to deny, and ``cuts`` downloads break halfway."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.objects, self.uploads, self.targets = {}, {}, []
        self.refused, self.cuts, self.ticks = lambda _method, _query: False, 0, 0
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.knows_ranges = self.knows_conditions = True

    def put(self, key, data):
        self.ticks += 1
        self.objects[key] = (self.ticks, data)


def _each(tag, rows):
    return "".join(f"<{tag}>{''.join(f'<{k}>{v}</{k}>' for k, v in row.items())}</{tag}>" for row in rows)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        with contextlib.suppress(ConnectionError):  # tests interrupt their clients
            super().handle()

    def log_message(self, *_):
        pass

    def answer(self):
        url, server = urlsplit(self.path), self.server
        query = {name: values[0] for name, values in parse_qs(url.query, keep_blank_values=True).items()}
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        bucket, _, key = unquote(url.path)[1:].partition("/")
        server.targets.append(self.path)
        if f"Credential={ACCESS_KEY}/" not in self.headers.get("Authorization", ""):
            return self.fail(403, "InvalidAccessKeyId")
        if bucket != BUCKET or server.refused(self.command, query):
            return self.fail(403, "AccessDenied")
        if not key:
            return self.reply(f"<Result>{self.listing(query)}</Result>")
        if "uploads" in query or "uploadId" in query:
            return self.multipart(key, query, body)
        if key not in server.objects:
            return self.fail(404, "NoSuchKey")
        if self.command == "DELETE":
            del server.objects[key]
            return self.reply("", 204)
        data = server.objects[key][1][int(self.headers.get("Range", "bytes=0-")[6:-1]) * server.knows_ranges :]
        is_cut = self.command == "GET" and server.cuts > 0
        server.cuts -= is_cut
        return self.reply(data, is_cut=is_cut)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = answer  # noqa: N815

    def listing(self, query):
        prefix = query["prefix"]
        if "uploads" in query:
            rows = ({"Key": key, "UploadId": number} for number, (key, _) in self.server.uploads.items())
            return _each("Upload", (row for row in rows if row["Key"].startswith(prefix)))
        rows = (
            {"Key": key, "Size": len(data), "LastModified": datetime.fromtimestamp(time, UTC).isoformat()}
            for key, (time, data) in self.server.objects.items()
            if key.startswith(prefix) and "/" not in key.removeprefix(prefix)
        )
        return _each("Contents", rows)

    def multipart(self, key, query, body):
        uploads = self.server.uploads
        if "uploads" in query:
            uploads[number := str(len(self.server.targets))] = (key, [])
            return self.reply(f"<Result><UploadId>{number}</UploadId></Result>")
        if self.command == "PUT":
            if base64.b64decode(self.headers["Content-MD5"]) != hashlib.md5(body).digest():
                return self.fail(400, "BadDigest")
            uploads[query["uploadId"]][1].append(body)
            return self.reply("")
        if "If-None-Match" in self.headers and not self.server.knows_conditions:
            return self.fail(501, "NotImplemented")
        if "If-None-Match" in self.headers and key in self.server.objects:
            return self.fail(412, "PreconditionFailed")
        _, parts = uploads.pop(query["uploadId"])
        if self.command == "POST":
            self.server.put(key, b"".join(parts))
        return self.reply("<Result/>")

    def fail(self, status, code):
        self.reply(f"<Error><Code>{code}</Code><Message>refused</Message></Error>", status)

    def reply(self, body, status=200, *, is_cut=False):
        data = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.send_header("ETag", '"1"')
        self.end_headers()
        self.close_connection = is_cut
        if self.command != "HEAD":
            self.wfile.write(data[: len(data) // 2] if is_cut else data)


@contextlib.contextmanager
def mock_s3():
    with MockS3() as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


SEAWEEDFS_URL = "http://127.0.0.1:8333"
_CALL = """
import botocore.session, json, sys
client = botocore.session.Session().create_client("s3", "us-east-1")
print(json.dumps(getattr(client, sys.argv[1])(**json.loads(sys.argv[2])), default=str))
"""


def s3_call(cluster, method, **arguments):
    """Call SeaweedFS from the cluster's network; None if that fails."""
    command = [sys.executable, "-c", _CALL, method, json.dumps({"Bucket": BUCKET, **arguments})]
    result = cluster.run(command, env=s3_environment(SEAWEEDFS_URL), timeout=90)
    return None if result.code else result.json


@contextlib.contextmanager
def seaweedfs(cluster, directory):
    """Run SeaweedFS with one bucket on the loopback of a cluster's network namespace. It checks signatures."""
    directory.mkdir(exist_ok=True)
    user = {"name": "site", "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}], "actions": ["Admin"]}
    (config := directory / "s3.json").write_text(json.dumps({"identities": [user]}))
    flags = ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.volumeSizeLimitMB=64", "-master.telemetry=false"]
    command = [peer("weed"), "server", f"-dir={directory}", *flags, "-volume.max=20", "-s3", f"-s3.config={config}"]
    with (directory / "log").open("a") as log:
        server = subprocess.Popen([*cluster.prefix, *command], stdout=log, stderr=log, cwd=directory)
    try:
        until(lambda: s3_call(cluster, "create_bucket"), 120, f"SeaweedFS serves: see {log.name}")
        yield
    finally:
        server.kill()
        server.wait()
