"""The default seccomp profile in real containers, which run this machine's programs and have no network."""

import json
import pwd
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from sextant._systems.containers.runtime import probe
from sextant._systems.containers.runtime.spec import shared_folders
from sextant._systems.containers.runtime.spec.oci_spec import HostLimits, build_spec
from sextant._systems.containers.runtime.spec.users import User
from tests.support.runtimes import needs_containers

pytestmark = [*needs_containers, pytest.mark.timeout(300)]

POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=Path("/usr/bin/postgres"))
# Each script ends by printing 42.
PROGRAMS = {
    POSTGRES: f"""
        PATH={POSTGRES.parent}:$PATH
        initdb --no-sync db; pg_ctl -D db -o '-k /tmp' -l log -t 200 start
        psql -h 127.0.0.1 -At postgres -c 'create table t as select 42' -c checkpoint -c 'table t'
    """,
    Path("/usr/bin/node"): """node -e '
        const server = http.createServer((_, reply) => fs.createReadStream("answer").pipe(reply));
        new worker_threads.Worker(`require("child_process").execSync("echo 42 >answer")`, {eval: true})
            .on("exit", () => server.listen(8080, async () => {
                console.log(await (await fetch("http://127.0.0.1:8080")).text());
                process.exit();
            }));'
    """,
    Path("/usr/bin/java"): """
        echo 'class Main { public static void main(String[] arguments) throws Exception {
            java.nio.channels.Selector.open().selectNow();
            new java.net.Socket("127.0.0.1", new java.net.ServerSocket(0).getLocalPort()).close();
            System.gc();
            new ProcessBuilder("echo", "42").inheritIO().start().waitFor();
        } }' >Main.java
        java Main.java
    """,
    # Chromium's own sandbox needs user namespaces, which containerd's profile refuses too.
    Path("/usr/bin/chromium"): """
        chromium --headless --no-sandbox --dump-dom 'data:text/html,<script>document.write(6*7)</script>' | grep -o 42
    """,
}


def container_spec(bundle, script):
    given = probe._smoke_input(bundle, HostLimits(frozenset(), cgroup_version=0, oom_score_adj_minimum=0))
    (bundle / "tmp").mkdir()
    (bundle / "tmp").chmod(0o1777)
    given.config["mounts"] += [
        {"hostPath": "/etc", "containerPath": "/etc", "readonly": True},
        {"hostPath": str(bundle / "tmp"), "containerPath": "/tmp"},
        {"hostPath": str(bundle / "tmp"), "containerPath": "/dev/shm"},
    ]
    given.config["command"] = ["/bin/sh", "-ec", f"export HOME=/tmp; cd; {script}"]
    nobody = pwd.getpwnam("nobody")
    spec = build_spec(replace(given, user=User(nobody.pw_uid, nobody.pw_gid)))
    spec["linux"]["namespaces"] += [{"type": "network"}, {"type": "ipc"}]
    return spec


def output_of(bundle, spec):
    (bundle / "config.json").write_text(json.dumps(spec))
    name = f"{bundle.parent.name}-{bundle.name}"
    command = ["runc", "--root", bundle / "state", "run", "--bundle", bundle, name]
    done = subprocess.run(command, input="", capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.split()


def test_only_what_is_listed_is_allowed(tmp_path):
    commands = ["setarch linux32", "setarch --addr-no-randomize", "unshare --user"]
    script = "".join(f"{command} true && echo allowed || echo refused;" for command in commands)
    script += """perl -e 'print socket(S, $_, 1, 0) ? "allowed " : "errno=" . ($! + 0) . " " for 2, 38, 40'"""
    printed = output_of(tmp_path, container_spec(tmp_path, script))
    assert printed == ["allowed", "refused", "refused", "allowed", "errno=1", "errno=1"]


@pytest.mark.parametrize("is_unconfined", [False, True])
def test_the_profile_for_shared_folders_refuses_the_set_user_id_bit(tmp_path, is_unconfined):
    create = """perl -e 'sysopen F, "created", 0101, 04755'"""
    by_openat2 = """perl -e 'syscall 437, -100, $name = "opened", $how = pack("Q3", 0101, 04755, 0), 24'"""
    spec = container_spec(
        tmp_path, f"{create}; {by_openat2}; touch file; chmod 755 file; chmod u+s file || stat -c %a *"
    )
    if is_unconfined:
        del spec["linux"]["seccomp"]
    shared_folders.restrict(spec, has_seccomp=True, runtime_version="")
    assert output_of(tmp_path, spec) == ["755"]


@pytest.mark.long
@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.name)
def test_real_programs_work(program, tmp_path):
    if not program.exists():
        pytest.skip(f"{program.name} is not installed")
    printed = output_of(tmp_path, container_spec(tmp_path, f"grep Seccomp: /proc/self/status; {PROGRAMS[program]}"))
    assert printed[:2] == ["Seccomp:", "2"]
    assert printed[-1] == "42"
