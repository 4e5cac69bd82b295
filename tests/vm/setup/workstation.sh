# A workstation in use: systemd-resolved, an uplink with a VPN's MTU, a container of Podman, and a company's network.
apt_install podman netavark iptables dnsmasq-base systemd-resolved
ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
printf '[Link]\nMTUBytes=1380\n' >>/etc/systemd/network/uplink.network

mkdir -p /srv/box/{bin,www} /srv/company
cp /bin/busybox /srv/box/bin/
echo 'Hello from Podman' >/srv/box/www/index.html
head -c 200000 /dev/zero >/srv/company/download

# podman0 gets 10.88.0.1/16.
start_at_boot podman-container 'network.target firewalld.service ufw.service' <<'END'
# firewalld flushes the rules after systemd counts it as started.
if command -v firewall-cmd; then until firewall-cmd --state; do sleep 1; done; fi
podman run --detach --replace --name box --ip 10.88.7.7 --rootfs /srv/box /bin/busybox httpd -f -h /www
END

# The company is a network namespace behind vpn0. Its end of the link has a larger MTU, and learns of ours by no ICMP.
start_at_boot company-network 'network.target systemd-resolved.service' <<'END'
ip netns add company
ip link add vpn0 mtu 1380 type veth peer name office mtu 1500 gso_max_segs 1 netns company
ip address add 192.168.77.2/24 dev vpn0
ip link set vpn0 up
ip -n company address add 192.168.77.1/24 dev office
ip -n company address add 10.96.5.5/32 dev lo
ip -n company link set lo up
ip -n company link set office up
ip route add 10.96.0.0/12 via 192.168.77.1
ip netns exec company busybox httpd -h /srv/company
ip netns exec company dnsmasq --no-resolv --no-hosts --local=/corp.example/ --host-record=files.corp.example,10.96.5.5
resolvectl dns vpn0 10.96.5.5
resolvectl domain vpn0 '~corp.example'
END
