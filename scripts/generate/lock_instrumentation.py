"""Rewrite the lock files of the OpenTelemetry distributions that pods are given. Needs pip and npm.

Change the versions below, run this, then run tests/e2e/test_e2e_instrumentation.py.
"""

import hashlib
import json
import subprocess
import sys
import tempfile
from pathlib import Path

from packaging.utils import parse_wheel_filename

from sextant._cluster.addons.instrumentation.downloads import MAVEN_CENTRAL, PURE_WHEELS

ASSETS = Path(__file__).resolve().parents[2] / "src/sextant/_cluster/addons/instrumentation/assets"

PYTHON_RELEASES = {
    "3.10": ("0.66b1", "exporter-otlp-json-http==0.66b1"),
    "3.8": ("0.54b1", "exporter-otlp-proto-http==1.33.1"),
}
"""By the oldest Python that they serve, the instrumentations' release and the exporter. The loader chooses one."""
PYTHON_INSTRUMENTATIONS = """aio-pika aiohttp-client aiohttp-server aiokafka asyncpg botocore celery confluent-kafka
    django falcon fastapi flask grpc httpx kafka-python logging mysql mysqlclient pika psycopg psycopg2 pymemcache
    pymongo pymysql pyramid redis requests sqlite3 starlette threading tornado urllib urllib3"""
NODE_RELEASE = "0.78.0"
"""The version of @opentelemetry/auto-instrumentations-node, of whose dependencies the following are taken."""
NODE_SDK_RELEASE = "2.9.0"
NODE_SDK = "api resources sdk-trace-node sdk-metrics exporter-trace-otlp-proto exporter-metrics-otlp-proto"
NODE_INSTRUMENTATIONS = """amqplib connect express graphql grpc hapi http ioredis kafkajs knex koa mongodb mysql mysql2
    nestjs-core pg redis restify tedious undici"""
JAVA_RELEASE = "2.31.0"


def lock_python(work: Path) -> list[str]:
    for python, (release, exporter) in PYTHON_RELEASES.items():
        names = [f"instrumentation-{name}=={release}" for name in PYTHON_INSTRUMENTATIONS.split()]
        requirements = [f"opentelemetry-{name}" for name in (exporter, "propagator-b3", *names)]
        options = ["-qd", str(work / python), f"--python-version={python}", *PURE_WHEELS]
        subprocess.run([sys.executable, "-m", "pip", "download", *options, *requirements], check=True)
    return [
        "{} {}=={} --hash=sha256:{}".format(wheel.parent.name, *parse_wheel_filename(wheel.name)[:2], sha256(wheel))
        for wheel in work.glob("*/*.whl")
    ]


def lock_nodejs(work: Path) -> list[str]:
    (work / "package.json").write_text("{}")
    shared = [f"@opentelemetry/{name}@{NODE_SDK_RELEASE}" for name in ("core", "resources")]  # else there are copies
    wanted = [f"@opentelemetry/auto-instrumentations-node@{NODE_RELEASE}", *shared]
    subprocess.run(["npm", "install", "--package-lock-only", "--ignore-scripts", *wanted], cwd=work, check=True)
    packages = json.loads((work / "package-lock.json").read_text())["packages"]
    names = [*NODE_SDK.split(), *(f"instrumentation-{name}" for name in NODE_INSTRUMENTATIONS.split())]
    pending, needed = [f"node_modules/@opentelemetry/{name}" for name in names], set()
    while pending:
        needed.add(path := pending.pop())
        for name in packages[path].get("dependencies", ()):
            parents = [path.rsplit("/node_modules/", up)[0] + "/" for up in range(path.count("node_modules/"))]
            nearest = next(one for parent in (*parents, "") if (one := f"{parent}node_modules/{name}") in packages)
            if nearest not in needed and not name.startswith("@types/"):
                pending.append(nearest)
    return [f"{path} {packages[path]['version']} {packages[path]['integrity']}" for path in needed]


def lock_java(work: Path) -> list[str]:
    path = (
        f"io/opentelemetry/javaagent/opentelemetry-javaagent/{JAVA_RELEASE}/opentelemetry-javaagent-{JAVA_RELEASE}.jar"
    )
    subprocess.run(["curl", "-fsSL", "-o", work / "agent.jar", f"{MAVEN_CENTRAL}/{path}"], check=True)
    return [f"{path} {sha256(work / 'agent.jar')}"]


def sha256(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def main() -> None:
    locks = {"python": lock_python, "nodejs": lock_nodejs, "java": lock_java}
    for language in sys.argv[1:] or locks:
        with tempfile.TemporaryDirectory() as work:
            (ASSETS / f"{language}.lock").write_text(
                "".join(f"{line}\n" for line in sorted(locks[language](Path(work))))
            )


if __name__ == "__main__":
    main()
