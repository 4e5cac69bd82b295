"""The parts of requests. ``@@`` stands for a sequence's prefix, and ``##`` for its number from 100 to 249."""

HOUR = 3600 * 10**9
SERVER = "trap 'exit 7' TERM USR1; httpd -p 8080 -h /opt; echo ready; sleep 1000 & wait"
JOBS = ["true", "echo out; echo err >&2; exit 3", "echo one; echo two; echo three", "echo x >>/tmp/runs; cat /tmp/runs"]


def host(**settings) -> dict:
    return {"HostConfig": settings}


def published(**binding) -> dict:
    return {"ExposedPorts": {"8080/tcp": {}}, **host(PortBindings={"8080/tcp": [binding]})}


def mount(kind: str, target: str, **more) -> dict:
    return host(Mounts=[{"Type": kind, "Target": target, **more}])


def endpoint(**settings) -> dict:
    return {**host(NetworkMode="@@-n0"), "NetworkingConfig": {"EndpointsConfig": {"@@-n0": settings}}}


ONE_PROBE = {"Test": ["CMD", "/bin/true"], "Interval": HOUR, "StartPeriod": HOUR, "StartInterval": 10**8}
OF_SERVERS = {
    "healthy": {"Healthcheck": ONE_PROBE},
    "no health check": {"Healthcheck": {"Test": ["NONE"]}},
    "restart always": host(RestartPolicy={"Name": "always"}),
    "restart unless stopped": host(RestartPolicy={"Name": "unless-stopped"}),
    "random port": published(),
    "loopback port": published(HostIp="127.0.0.1"),
    "fixed port": published(HostIp="0.0.0.0", HostPort="20##"),
    "all ports": {"ExposedPorts": {"8080/tcp": {}, "53/udp": {}}, **host(PublishAllPorts=True)},
    "stop signal": {"StopSignal": "SIGUSR1", "StopTimeout": 20},
}
OF_JOBS = {"restart on failure": host(RestartPolicy={"Name": "on-failure", "MaximumRetryCount": 1})}
NETWORKING = {
    "network": host(NetworkMode="@@-n0"),
    "other network": host(NetworkMode="@@-n1"),
    "alias": endpoint(Aliases=["alias"]),
    "no network": host(NetworkMode="none"),
}
CONTAINERS = {
    "variables": {"Env": ["A=1", "B=$(A) é", "EMPTY=", "UNSET", "a.b=c=d"]},
    "path": {"Env": ["PATH=/bin", "HOME=/elsewhere"]},
    "user": {"User": "postgres"},
    "numeric user": {"User": "1234"},
    "user and group": {"User": "nobody:users"},
    "groups": host(GroupAdd=["wheel", "77"]),
    "host name": {"Hostname": "Named", "Domainname": "example.test"},
    "working directory": {"WorkingDir": "/new/folder"},
    "entry point": {"Entrypoint": ["env", "E=1"]},
    "entry point as text": {"Entrypoint": "env"},
    "labels": {"Labels": {"a b/c": "é, or =", "empty": ""}},
    "terminal": {"Tty": True},
    "input": {"OpenStdin": True},
    "anonymous volume": {"Volumes": {"/mnt/anonymous": {}}},
    "volume": host(Binds=["@@-v0:/mnt/volume"]),
    "read-only volume": host(Binds=["@@-v1:/mnt/volume:ro"]),
    "filled volume": host(Binds=["@@-v1:/opt"]),
    "volume mount": mount("volume", "/mnt/mount", Source="@@-v0", VolumeOptions={"NoCopy": True}),
    "bind": host(Binds=["/run/@@:/mnt/bind"]),
    "file mount": mount("bind", "/mnt/file", Source="/run/resolv.test", ReadOnly=True),
    "tmpfs mount": mount("tmpfs", "/mnt/mount", TmpfsOptions={"SizeBytes": 1 << 20, "Mode": 0o770}),
    "tmpfs": host(Tmpfs={"/mnt/tmpfs": "size=2m,exec"}),
    "volumes from": host(VolumesFrom=["@@-c0:ro"]),
    "read-only root": host(ReadonlyRootfs=True),
    "memory": host(Memory=64 << 20),
    "cpus": host(NanoCpus=15 * 10**8, CpuShares=512),
    "processes": host(PidsLimit=100),
    "ulimits": host(Ulimits=[{"Name": "nofile", "Soft": 100, "Hard": 200}]),
    "shared memory": host(ShmSize=1 << 20),
    "capabilities": host(CapAdd=["NET_ADMIN"], CapDrop=["chown"]),
    "no capabilities": host(CapDrop=["ALL"]),
    "security": host(SecurityOpt=["no-new-privileges", "seccomp=unconfined"]),
    "device": host(Devices=[{"PathOnHost": "/dev/null", "PathInContainer": "/dev/extra", "CgroupPermissions": "rw"}]),
    "sysctl": host(Sysctls={"net.core.somaxconn": "77"}),
    "extra hosts": host(ExtraHosts=["extra.test:127.0.0.9"]),
    "name server": host(Dns=["192.0.2.1"], DnsSearch=["example.test"], DnsOptions=["attempts:1"]),
    "init": host(Init=True),
    "auto remove": host(AutoRemove=True),
    "log limits": host(LogConfig={"Type": "json-file", "Config": {"max-size": "1m"}}),
    "keys in lower case": {"attachstdout": True, "unknown": 1},
}
FAULTY_CONTAINERS = {
    "absent image": {"Image": "absent:1"},
    "image name": {"Image": "UPPER"},
    "absent program": {"Entrypoint": ["absent"]},
    "folder as program": {"Entrypoint": ["/etc"]},
    "absent user": {"User": "absent"},
    "relative directory": {"WorkingDir": "here"},
    "variable": {"Env": ["=1"]},
    "signal": {"StopSignal": "SIGNOTHING"},
    "health interval": {"Healthcheck": {"Test": ["CMD", "true"], "Interval": 5}},
    "restart policy": host(RestartPolicy={"Name": "sometimes"}),
    "retries": host(RestartPolicy={"Name": "always", "MaximumRetryCount": 1}),
    "restart and remove": host(RestartPolicy={"Name": "always"}, AutoRemove=True),
    "little memory": host(Memory=1000),
    "little swap": host(Memory=64 << 20, MemorySwap=8 << 20),
    "cpus and quota": host(NanoCpus=10**9, CpuQuota=5000),
    "capability": host(CapAdd=["FLY"]),
    "relative bind": host(Binds=["@@-v0:here"]),
    "bind mode": host(Binds=["@@-v0:/mnt/a:rx"]),
    "mount type": mount("magic", "/mnt/a"),
    "absent source": mount("bind", "/mnt/a", Source="/run/absent"),
    "mount on root": mount("volume", "/"),
    "port number": published(HostPort="70000"),
    "absent network": host(NetworkMode="absent"),
    "extra host": host(ExtraHosts=["name:no address"]),
    "negative shared memory": host(ShmSize=-1),
    "oom score": host(OomScoreAdj=5000),
    "ipc mode": host(IpcMode="magic"),
    "log driver": host(LogConfig={"Type": "absent"}),
}
UPDATES = {
    "memory": {"Memory": 128 << 20, "MemorySwap": 256 << 20},
    "shares": {"CpuShares": 256},
    "processes": {"PidsLimit": 200},
    "restart": {"RestartPolicy": {"Name": "no"}},
    "little memory": {"Memory": 1},
}
NETWORKS = {
    "plain": {},
    "bridge": {"Driver": "bridge", "Attachable": True},
    "internal": {"Internal": True},
    "subnet": {"IPAM": {"Config": [{"Subnet": "10.213.##.0/24", "Gateway": "10.213.##.254"}]}},
    "mtu": {"Options": {"com.docker.network.driver.mtu": "1400"}},
}
FAULTY_NETWORKS = {
    "bad subnet": {"IPAM": {"Config": [{"Subnet": "10.213/99"}]}},
    "far gateway": {"IPAM": {"Config": [{"Subnet": "10.213.##.0/24", "Gateway": "10.214.0.1"}]}},
    "predefined": {"Name": "host"},
}
ENDPOINTS = {
    "plain": None,
    "alias": {"Aliases": ["alias"]},
    "address": {"IPAMConfig": {"IPv4Address": "10.213.##.77"}},
}
VOLUMES = {
    "plain": {},
    "local": {"Driver": "local"},
    "bad name": {"Name": "@@/v"},
    "bad option": {"DriverOpts": {"colour": "red"}},
}
EXECS = {
    "plain": {},
    "user": {"User": "postgres"},
    "variable": {"Env": ["A=exec"]},
    "directory": {"WorkingDir": "/tmp"},
    "terminal": {"Tty": True},
    "no standard error": {"AttachStderr": False},
    "no command": {"Cmd": []},
    "writing": {"Cmd": ["sh", "-c", "echo new >/tmp/new; rmdir /home; echo shared >>/mnt/volume/file"]},
}
DOCKERFILES = {
    "settings": 'ENV B=built\nEXPOSE 81\nUSER nobody\nCMD ["true"]',
    "copy": "WORKDIR /app\nCOPY file .",
    "absent file": "COPY absent /",
    "unknown instruction": "FLY away",
}
VIEWS = {
    "variables": r"tr '\0' '\n' </proc/1/environ | sort",
    "exec variables": "env | sort",
    "user": "id; umask; pwd; grep -E '^(Uid|Gid|Groups)' /proc/1/status",
    "privileges": "grep -E '^(Cap|NoNewPrivs|Seccomp:)' /proc/1/status",
    "host name": "hostname; cat /etc/hostname /proc/sys/kernel/domainname",
    "hosts": "grep -v '^#' /etc/hosts | sort",
    "resolver": "grep '^[a-z]' /etc/resolv.conf",
    "mounts": "awk '{print $2, substr($4, 1, 2)}' /proc/mounts | sort",
    "tmpfs": r"grep -E ' /(dev/shm|mnt/\w+) tmpfs' /proc/mounts | cut -d' ' -f2,4 | sort",
    "files": "stat -c '%n %a %u:%g' / /.dockerenv . /mnt/* /mnt/*/* /opt/* /tmp/*",
    "devices": "ls /dev",
    "ulimits": "grep -E 'open files|processes|core' /proc/1/limits",
    "limits": "cd /sys/fs/cgroup; grep -s . memory.max cpu.max pids.max */memory.limit_in_bytes */pids.max"
    " cpu/cpu.cfs_quota_us cpu/cpu.shares",
    "sysctls": "cd /proc/sys/net; grep . core/somaxconn ipv4/ip_unprivileged_port_start ipv4/ping_group_range",
    "links": "cat /sys/class/net/eth*/mtu | sort; ip route | grep -c default",
    "neighbours": "for n in @@-c0 @@-c1 @@-c2 alias; do nc -w 5 $n 8080 -e true 2>/dev/null && echo $n; done",
}
"""What a process sees inside a container."""
