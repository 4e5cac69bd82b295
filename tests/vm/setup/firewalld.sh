# firewalld as it comes: enabled, with every link in the zone "public".
apt_install firewalld
