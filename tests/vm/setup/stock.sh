# A bootable Debian with its own kernel, what the manual asks users to install, and an ordinary user.
printf '#!/bin/sh\nexit 101\n' | install -m 755 /dev/stdin /usr/sbin/policy-rc.d
mkdir -p /etc/initramfs-tools/conf.d
echo MODULES=list >/etc/initramfs-tools/conf.d/small
printf '%s\n' virtio_pci virtio_blk ext4 crc32c >/etc/initramfs-tools/modules
apt_install "linux-image-$(dpkg --print-architecture)" initramfs-tools zstd qemu-guest-agent \
  libpam-systemd procps ca-certificates curl busybox-static uidmap slirp4netns

useradd --create-home --shell /bin/bash user
echo guest >/etc/hostname
printf '127.0.0.1 localhost\n127.0.1.1 guest\n' >/etc/hosts
echo '/dev/vda / ext4 defaults 0 0' >/etc/fstab

# The addresses of QEMU's user network. Its gateway and name server pass nothing on.
echo 'nameserver 10.0.2.3' >/etc/resolv.conf
cat >/etc/systemd/network/uplink.network <<END
[Match]
Driver=virtio_net
[Network]
Address=10.0.2.15/24
Gateway=10.0.2.2
DNS=10.0.2.3
END
systemctl enable systemd-networkd.service
