# ufw as after "ufw enable": incoming and routed packets are denied.
apt_install ufw
sed -i 's/^ENABLED=no/ENABLED=yes/' /etc/ufw/ufw.conf
