# The kernel's NFS server, which exports a directory to this machine alone, and the client's programs.
apt_install nfs-kernel-server
install -d -m 777 /srv/share
echo '/srv/share 127.0.0.1(rw,no_subtree_check)' >/etc/exports
printf '[nfsd]\ngrace-time=10\nlease-time=10\n' >/etc/nfs.conf.d/quick.conf
