# Precedes each script of this folder. They run in a chroot on the host.
export PIP_CACHE_DIR=/run/cache/pip PIP_DISABLE_PIP_VERSION_CHECK=1

# Packages' own scripts run without the host's network, so that they cannot change its firewall.
apt_install() {
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends --download-only "$@"
  unshare --net apt-get install -y -qq --no-install-recommends -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-unsafe-io "$@"
  apt-get clean
}

# start_at_boot NAME AFTER: a unit that runs the script on standard input before the tests' first command.
start_at_boot() {
  install -m 755 /dev/stdin "/usr/local/sbin/start-$1"
  cat >"/etc/systemd/system/$1.service" <<END
[Unit]
After=$2
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -e /usr/local/sbin/start-$1
[Install]
WantedBy=multi-user.target
END
  systemctl enable "$1.service"
}
